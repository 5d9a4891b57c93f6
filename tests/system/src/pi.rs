//! A board that runs the drivers of a Raspberry Pi 4.
//!
//! QEMU has no GENET, and its Raspberry Pi a controller of SD cards that reads no memory. So the image runs on `virt`
//! under a device tree of this module's, which names what `aside` (`tests/guests/src/bin/aside.rs`) puts beside it: a
//! card whose registers are memory, behind which another core stands, that EL2 does not know of; and a controller of SD
//! cards on the PCI bus. For USB it names `virt`'s own PCIe controller, but not as coherent.

use std::fs;
use std::path::Path;

use vm_fdt::{Error, FdtWriter};

use crate::paths;

/// Where `aside` wants the image.
const IMAGE: u64 = 0x4400_0000;
/// What is its own: the beginning of memory, with the card's registers.
const ASIDE: [u64; 2] = [0x4000_0000, 0x20_0000];
/// Registers and interrupts: shared ones by their numbers, told by an edge (1) or a level (4).
const GENET: ([u64; 2], [u32; 3]) = ([0x4010_0000, 0x1_0000], [0, 200, 1]);
const CARD_HOST: ([u64; 2], [u32; 3]) = ([0x1000_0000, 0x100], [0, 4, 4]);
/// Where `virt` puts its first virtio device.
const VIRTIO: ([u64; 2], [u32; 3]) = ([0xa00_3e00, 0x200], [0, 47, 1]);
/// `virt`'s PCI configuration space and window, and where in that the image puts a controller's registers.
const ECAM: [u64; 2] = [0x3f00_0000, 0x100_0000];
const PCI_WINDOW: [u64; 2] = [0x1000_0000, 0x2000_0000];
const XHCI: u64 = PCI_WINDOW[0] + PCI_WINDOW[1] / 2;
const GIC: u32 = 1;
const PHY: u32 = 2;

/// What a board has of a Raspberry Pi.
#[derive(Clone, Copy)]
pub enum Device {
    /// Its network card.
    Genet,
    /// A controller of SD cards.
    CardHost,
    /// An xHCI controller as PCI device 1.
    Usb {
        /// How many bytes from the start of memory it reaches.
        reach: u64,
    },
}

impl Device {
    /// The address of its registers.
    pub fn base(self) -> u64 {
        match self {
            Self::Genet => GENET.0[0],
            Self::CardHost => CARD_HOST.0[0],
            Self::Usb { .. } => XHCI,
        }
    }
}

/// QEMU's arguments for a board with such a device, behind those of a `virt` with two cores and this version of the
/// GIC. `name` is the board's.
///
/// # Panics
/// If the tree cannot be written.
pub fn arguments(name: &str, device: Device, gic: u8) -> Vec<String> {
    arguments_with(name, &tree(device, gic, false).expect("a device tree"))
}

/// The same for a lab's board with a GICv3 and an SD card, whose drive is called `card`. One core is enough. Its random
/// seed is the same at each boot, so it must not be restarted.
///
/// # Panics
/// If the tree cannot be written.
pub fn lab_arguments(name: &str, card: &str) -> Vec<String> {
    let tree = tree(Device::CardHost, 3, true).expect("a device tree");
    let drive = format!(
        "if=none,id=card,format=raw,file={}",
        card.replace(',', ",,")
    );
    let devices = "-device sdhci-pci,sd-spec-version=3 -device sd-card,drive=card -drive";
    let mut arguments = arguments_with(name, &tree);
    arguments.extend(devices.split(' ').map(String::from).chain([drive]));
    arguments
}

fn arguments_with(name: &str, tree: &[u8]) -> Vec<String> {
    let file = paths::results().join(name).with_extension("dtb");
    fs::write(&file, tree).expect("the device tree written");
    let show = |path: &Path| path.display().to_string();
    let image = format!(
        "loader,addr={IMAGE:#x},force-raw=on,file={}",
        show(&paths::image())
    );
    let kernel = show(&paths::bare_metal("aside"));
    let words = [
        ("-machine", "highmem-ecam=off"),
        ("-kernel", &kernel),
        ("-device", &image),
        ("-dtb", &show(&file)),
    ];
    words
        .iter()
        .flat_map(|(option, value)| [option.to_string(), value.to_string()])
        .collect()
}

/// `virt` with one core. QEMU adds its memory, the initrd, and how firmware is called.
fn tree(device: Device, gic: u8, is_in_lab: bool) -> Result<Vec<u8>, Error> {
    let mut fdt = FdtWriter::new()?;
    let root = fdt.begin_node("")?;
    fdt.property_u32("#address-cells", 2)?;
    fdt.property_u32("#size-cells", 2)?;
    fdt.property_u32("interrupt-parent", GIC)?;
    fdt.property_string("model", "virt with a Raspberry Pi's devices")?;
    node(&mut fdt, "chosen", |fdt| {
        if is_in_lab {
            fdt.property_array_u64("rng-seed", &[crate::seed(), 1, 2, 3])?;
        }
        fdt.property_string("stdout-path", "/pl011@9000000")
    })?;
    node(&mut fdt, "reserved-memory", |fdt| {
        fdt.property_u32("#address-cells", 2)?;
        fdt.property_u32("#size-cells", 2)?;
        fdt.property_null("ranges")?;
        node(fdt, "aside@40000000", |fdt| {
            fdt.property_array_u64("reg", &ASIDE)?;
            fdt.property_null("no-map")
        })
    })?;
    node(&mut fdt, "cpus", |fdt| {
        fdt.property_u32("#address-cells", 1)?;
        fdt.property_u32("#size-cells", 0)?;
        node(fdt, "cpu@0", |fdt| {
            fdt.property_string("device_type", "cpu")?;
            fdt.property_string("enable-method", "psci")?;
            fdt.property_u32("reg", 0)
        })
    })?;
    leaf(
        &mut fdt,
        "timer",
        "arm,armv8-timer",
        &[],
        &[1, 13, 4, 1, 14, 4, 1, 11, 4, 1, 10, 4],
        |_| Ok(()),
    )?;
    let (kind, frames) = match gic {
        2 => {
            let frames = [0x800_0000, 0x801_0000, 0x803_0000, 0x804_0000];
            ("arm,gic-400", frames.map(|it| [it, 0x1_0000]).concat())
        }
        _ => (
            "arm,gic-v3",
            vec![0x800_0000, 0x1_0000, 0x80a_0000, 0xf6_0000],
        ),
    };
    leaf(&mut fdt, "intc@8000000", kind, &frames, &[1, 9, 4], |fdt| {
        fdt.property_null("interrupt-controller")?;
        fdt.property_u32("#interrupt-cells", 3)?;
        fdt.property_u32("phandle", GIC)
    })?;
    leaf(
        &mut fdt,
        "pl011@9000000",
        "arm,pl011",
        &[0x900_0000, 0x1000],
        &[0, 1, 4],
        |_| Ok(()),
    )?;
    match device {
        Device::Genet => genet(&mut fdt)?,
        Device::Usb { reach } => pcie(&mut fdt, reach)?,
        Device::CardHost => {
            let (registers, interrupt) = CARD_HOST;
            let kind = "brcm,bcm2835-sdhci";
            leaf(
                &mut fdt,
                "mmc@10000000",
                kind,
                &registers,
                &interrupt,
                |_| Ok(()),
            )?;
        }
    }
    if is_in_lab {
        let (registers, interrupt) = VIRTIO;
        leaf(
            &mut fdt,
            "virtio_mmio@a003e00",
            "virtio,mmio",
            &registers,
            &interrupt,
            |fdt| fdt.property_null("dma-coherent"),
        )?;
    }
    fdt.end_node(root)?;
    fdt.finish()
}

fn pcie(fdt: &mut FdtWriter, reach: u64) -> Result<(), Error> {
    const MEMORY_SPACE: u32 = 0x200_0000;
    let identity = |[base, size]: [u64; 2]| {
        let numbers = [base, base, size].map(u64::to_be_bytes);
        [&MEMORY_SPACE.to_be_bytes(), numbers.as_flattened()].concat()
    };
    node(fdt, "pcie@3f000000", |fdt| {
        fdt.property_string("compatible", "pci-host-ecam-generic")?;
        fdt.property_array_u64("reg", &ECAM)?;
        fdt.property_u32("#address-cells", 3)?;
        fdt.property_u32("#size-cells", 2)?;
        fdt.property("ranges", &identity(PCI_WINDOW))?;
        fdt.property("dma-ranges", &identity([ASIDE[0], reach]))?;
        fdt.property_array_u32("interrupt-map", &[1 << 11, 0, 0, 1, GIC, 0, 4, 4])
    })
}

/// The network card and its PHY.
fn genet(fdt: &mut FdtWriter) -> Result<(), Error> {
    let (registers, interrupt) = GENET;
    let kind = "brcm,bcm2711-genet-v5";
    leaf(
        fdt,
        "ethernet@40100000",
        kind,
        &registers,
        &interrupt,
        |fdt| {
            fdt.property_u32("phy-handle", PHY)?;
            fdt.property_string("phy-mode", "rgmii-rxid")?;
            fdt.property("local-mac-address", &[2, 0, 0, 0, 0, 0xfd])?;
            node(fdt, "ethernet-phy", |fdt| {
                fdt.property_u32("reg", 1)?;
                fdt.property_u32("phandle", PHY)
            })
        },
    )
}

fn node(
    fdt: &mut FdtWriter,
    name: &str,
    inside: impl FnOnce(&mut FdtWriter) -> Result<(), Error>,
) -> Result<(), Error> {
    let node = fdt.begin_node(name)?;
    inside(fdt)?;
    fdt.end_node(node)
}

fn leaf(
    fdt: &mut FdtWriter,
    name: &str,
    compatible: &str,
    registers: &[u64],
    interrupts: &[u32],
    more: impl FnOnce(&mut FdtWriter) -> Result<(), Error>,
) -> Result<(), Error> {
    node(fdt, name, |fdt| {
        fdt.property_string("compatible", compatible)?;
        if !registers.is_empty() {
            fdt.property_array_u64("reg", registers)?;
        }
        fdt.property_array_u32("interrupts", interrupts)?;
        more(fdt)
    })
}
