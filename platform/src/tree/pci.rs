//! PCI host bridges.
//!
//! Sources: the PCI Bus Binding to IEEE 1275; Devicetree Specification 0.4, section 2.4.3; Linux' bindings
//! pci/host-generic-pci.yaml and pci/brcm,stb-pcie.yaml.

use super::blob::{Blob, word};
use super::node::{Cells, Node, Nodes, decode_interrupt, dma_through, translate};
use super::{DmaWindow, Fault, Interrupt, Region, soc};

/// The devices on one bus.
const DEVICES: usize = 32;
/// INTA to INTD.
const PINS: usize = 4;

/// How a host bridge is programmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PciKind {
    /// The firmware has set it up, and its configuration space is mapped as the standard says.
    Ecam,
    /// The Broadcom controller of a Raspberry Pi 4.
    Bcm2711,
}

/// A PCI host bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PciHost {
    /// How it is programmed.
    pub kind: PciKind,
    /// Its registers, or its configuration space.
    pub registers: Region,
    /// Its first and last bus number.
    pub buses: [u8; 2],
    /// Where the cores reach the devices' registers, and the 32-bit PCI address of that region.
    pub outbound: DmaWindow,
    /// The memory that the devices reach.
    pub inbound: DmaWindow,
    /// Whether their DMA goes through the cores' caches.
    pub coherent: bool,
    /// The interrupt of each device of the first bus, for each of its pins.
    pub interrupts: [[Option<Interrupt>; PINS]; DEVICES],
}

impl PciHost {
    /// The enabled host bridges of a known kind in a flattened tree, or what is wrong with their nodes.
    pub fn read(bytes: &[u8]) -> impl Iterator<Item = Result<Self, Fault>> {
        Blob::new(bytes).into_iter().flat_map(|blob| {
            Nodes::new(blob).filter_map(move |node| {
                let kinds = [
                    ("pci-host-ecam-generic", PciKind::Ecam),
                    ("brcm,bcm2711-pcie", PciKind::Bcm2711),
                ];
                let (_, kind) = kinds.into_iter().find(|it| node.is_compatible(&[it.0]))?;
                node.is_usable().then(|| Self::from_node(blob, &node, kind))
            })
        })
    }

    fn from_node(blob: Blob<'_>, node: &Node<'_>, kind: PciKind) -> Result<Self, Fault> {
        let parent = node.parent().ok_or(Fault::NoParent)?;
        let bus = |at| u8::try_from(word(node.property("bus-range")?, at)?).ok();
        // A bridge forwards non-prefetchable memory only below 4 GiB.
        let is_low = |it: &DmaWindow| it.bus(it.memory.base(), it.memory.size()).is_some();
        let outbound = memory_windows(node, &parent, "ranges").find(is_low);
        let mut outbound = outbound.ok_or(Fault::NoRanges)?;
        outbound.memory = translate(parent, outbound.memory.base(), outbound.memory.size())?;
        let inbound = match node.property("dma-ranges") {
            None | Some([]) => Some(DmaWindow::IDENTITY),
            // Smaller windows lead to registers, such as those of an MSI controller.
            _ => memory_windows(node, &parent, "dma-ranges").max_by_key(|it| it.memory.size()),
        };
        let inbound = inbound.and_then(|it| dma_through(parent, it));
        Ok(Self {
            kind,
            registers: node.region()?,
            buses: [bus(0).unwrap_or(0), bus(4).unwrap_or(u8::MAX)],
            outbound,
            inbound: inbound.ok_or(Fault::OutsideRanges)?,
            coherent: node.is_coherent(),
            interrupts: interrupts(blob, node, bus(0).unwrap_or(0)).ok_or(Fault::NoInterrupt)?,
        })
    }
}

/// The entries of `ranges` or `dma-ranges` that map memory space, with the addresses of the parent's bus.
fn memory_windows<'a>(
    node: &Node<'a>,
    parent: &Node<'a>,
    property: &str,
) -> impl Iterator<Item = DmaWindow> {
    /// Set in the first of an address' three cells for both 32-bit and 64-bit memory space.
    const MEMORY_SPACE: u64 = 1 << 25;
    let mut cells = Cells(node.property(property).unwrap_or_default());
    let counts = [1, 2, parent.child_cells().0, node.child_cells().1];
    let entries = core::iter::from_fn(move || cells.entry(counts));
    entries.filter_map(|[space, bus, base, size]| {
        let memory = Region::new(base, size).filter(|_| space & MEMORY_SPACE != 0 && size > 0)?;
        Some(DmaWindow { memory, bus })
    })
}

/// Expands `interrupt-map`, up to the first entry that does not lead to the GIC.
fn interrupts(
    blob: Blob<'_>,
    node: &Node<'_>,
    bus: u8,
) -> Option<[[Option<Interrupt>; PINS]; DEVICES]> {
    let gic = Nodes::new(blob).find(|it| soc::is_gic(it) && it.is_usable())?;
    let gic_address_cells = gic.cell("#address-cells").unwrap_or(0) as usize;
    let mut mask = Cells(node.property("interrupt-map-mask").unwrap_or_default());
    let [address_mask, _, pin_mask] = mask.entry([1, 2, 1]).unwrap_or([!0; 3]);
    let mut map = Cells(node.property("interrupt-map")?);
    let mut table = [[None; PINS]; DEVICES];
    while let Some([address, _, pin, handle, _, kind, number, flags]) =
        map.entry([1, 2, 1, 1, gic_address_cells, 1, 1, 1])
        && gic.cell("phandle") == Some(handle as u32)
    {
        for (index, place) in table.as_flattened_mut().iter_mut().enumerate() {
            let own_address = u64::from(bus) << 16 | ((index / PINS) as u64) << 11;
            let own_pin = (index % PINS) as u64 + 1;
            if (own_address ^ address) & address_mask == 0 && (own_pin ^ pin) & pin_mask == 0 {
                *place = place.or(decode_interrupt(kind as u32, number as u32, flags as u32));
            }
        }
    }
    Some(table)
}
