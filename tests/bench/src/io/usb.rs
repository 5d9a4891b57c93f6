//! What a block costs EL2 on a USB disk, behind QEMU's xHCI controller.

use super::{Bus, Counter, DISK_MIB, Disk};
use crate::measure::{Measured, add_details};

const NAME: &str = "bench-usb";
const DEVICES: [&str; 6] = [
    "-device",
    "qemu-xhci",
    "-device",
    "usb-storage,drive=disk,serial=bench",
    "-append",
    "hearth.disk=usb:bench",
];

/// Counts `usb_block_instructions` on a filled volume.
///
/// # Panics
/// If a board does not do what it should.
pub fn blocks() -> Measured {
    let mut measured = Measured::from(Vec::new());
    let disk = Disk::new(NAME, DISK_MIB);
    let mut counter = Counter::with_volume(NAME, 1, &disk.behind(&DEVICES), Bus::Mmio);
    // Reads go first, so that no checkpoint of the writes falls into them.
    let [read, write] = ['r', 'w'].map(|order| counter.count(&[(0, order)]));
    counter.board.power_off();
    add_details(
        &mut measured,
        "usb_pool",
        &[("read", read), ("write", write)],
    );
    measured
        .values
        .push(("usb_block_instructions", read.max(write)));
    measured
}
