//! The nodes for the optional parts of the machine (Linux's bindings mtd/mtd-physmap.yaml,
//! firmware/qemu,fw-cfg-mmio.yaml and pci/host-generic-pci.yaml).

use alloc::format;
use alloc::vec::Vec;

use vm_fdt::{FdtWriter, FdtWriterResult as Written};

use super::{GIC, LEVEL_HIGH, SHARED, leaf};
use crate::device::pci::BusDevice;
use crate::machine::{
    FW_CFG_BASE, PCI_ECAM_BASE, PCI_ECAM_BYTES, PCI_IO_BASE, PCI_IO_BYTES, PCI_MEMORY_BASE,
    PCI_MEMORY_BYTES, VARIABLES_BASE, VARIABLES_BYTES,
};

/// Fields in the first cell of a PCI address.
const IO_SPACE: u32 = 1 << 24;
const MEMORY_SPACE: u32 = 2 << 24;
const DEVICE_SHIFT: u32 = 11;

const INTA: u32 = 1;

/// The region ends before the DMA register. If it covered that, EDK2 2026.08 would use DMA without looking at the
/// device's features, and wait for ever.
const FW_CFG_BYTES_WITHOUT_DMA: u64 = 0x10;

/// The variable bank and fw_cfg. The bank with the firmware takes no commands, so it is not listed.
pub fn firmware_devices(fdt: &mut FdtWriter) -> Written<()> {
    leaf(fdt, &format!("flash@{VARIABLES_BASE:x}"), |fdt| {
        fdt.property_string("compatible", "cfi-flash")?;
        fdt.property_array_u64("reg", &[VARIABLES_BASE, VARIABLES_BYTES])?;
        fdt.property_u32("bank-width", 4)
    })?;
    leaf(fdt, &format!("fw-cfg@{FW_CFG_BASE:x}"), |fdt| {
        fdt.property_string("compatible", "qemu,fw-cfg-mmio")?;
        fdt.property_array_u64("reg", &[FW_CFG_BASE, FW_CFG_BYTES_WITHOUT_DMA])
    })
}

/// EDK2 refuses a host bridge without `bus-range`, an I/O window or an identity-mapped 32-bit memory window.
pub fn pci_host(fdt: &mut FdtWriter, devices: &[BusDevice]) -> Written<()> {
    let window = |space, bus: u64, cpu: u64, bytes: u64| {
        [space, 0, bus as u32, 0, cpu as u32, 0, bytes as u32]
    };
    let ranges = [
        window(IO_SPACE, 0, PCI_IO_BASE, PCI_IO_BYTES),
        window(
            MEMORY_SPACE,
            PCI_MEMORY_BASE,
            PCI_MEMORY_BASE,
            PCI_MEMORY_BYTES,
        ),
    ];
    let mut routes = Vec::new();
    for device in devices {
        routes.extend([u32::from(device.pci_number) << DEVICE_SHIFT, 0, 0, INTA]);
        // The zeros are the GIC's two address cells.
        routes.extend([GIC, 0, 0, SHARED, device.spi(), LEVEL_HIGH]);
    }
    leaf(fdt, &format!("pcie@{PCI_ECAM_BASE:x}"), |fdt| {
        fdt.property_string("compatible", "pci-host-ecam-generic")?;
        fdt.property_string("device_type", "pci")?;
        fdt.property_array_u64("reg", &[PCI_ECAM_BASE, PCI_ECAM_BYTES])?;
        fdt.property_u32("#address-cells", 3)?;
        fdt.property_u32("#size-cells", 2)?;
        fdt.property_u32("#interrupt-cells", 1)?;
        fdt.property_u32("linux,pci-domain", 0)?;
        fdt.property_array_u32("bus-range", &[0, 0])?;
        fdt.property_array_u32("ranges", ranges.as_flattened())?;
        fdt.property_array_u32("interrupt-map-mask", &[0x1f << DEVICE_SHIFT, 0, 0, 7])?;
        fdt.property_array_u32("interrupt-map", &routes)?;
        fdt.property_null("dma-coherent")
    })
}
