//! What a frame and a block request cost EL2 on PCI, beside the same guest on virtio-mmio.

use crate::io::{self, Bus};
use crate::measure::Value;

/// Counts both buses. A frame is the mean of one that is sent and one that is received.
pub fn all() -> Vec<Value> {
    let buses = [Bus::Mmio, Bus::Pci];
    let [mmio_frame, pci_frame] = buses
        .map(io::wire)
        .map(|wire| f64::midpoint(wire.sent, wire.received));
    let [mmio_block, pci_block] = buses.map(io::blocks_on_instant_disk);
    vec![
        ("mmio_frame_instructions", mmio_frame),
        ("pci_frame_instructions", pci_frame),
        ("pci_frame_ratio", pci_frame / mmio_frame),
        ("mmio_block_instructions", mmio_block),
        ("pci_block_instructions", pci_block),
        ("pci_block_ratio", pci_block / mmio_block),
    ]
}
