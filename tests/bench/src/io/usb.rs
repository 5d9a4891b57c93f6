//! What a block costs EL2 on a USB disk, behind QEMU's xHCI controller.

use super::{Bus, Counter, DISK_MIB, Disk, VOLUME_MIB};
use crate::disk::{self, DISK_BYTES, VOLUME};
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

/// Counts `usb_block_instructions` on a filled volume in a pool. The counts on an extent show the driver's part.
///
/// # Panics
/// If a board does not do what it should.
pub fn blocks() -> Measured {
    let mut measured = Measured::from(Vec::new());
    let mut count = |key, disk: Disk| {
        let mut counter = Counter::with_volume(NAME, 1, &disk.behind(&DEVICES), Bus::Mmio);
        // Reads go first, so that no checkpoint of the writes falls into them.
        let [read, write] = ['r', 'w'].map(|order| counter.count(&[(0, order)]));
        counter.board.power_off();
        add_details(&mut measured, key, &[("read", read), ("write", write)]);
        read.max(write)
    };
    let in_pool = count("usb_pool", pool());
    count("usb_extent", Disk::new(NAME, DISK_MIB));
    measured.values.push(("usb_block_instructions", in_pool));
    measured
}

fn pool() -> Disk {
    let (disk, data) = (
        Disk::blank(NAME, DISK_BYTES >> 20),
        disk::filling(VOLUME_MIB),
    );
    disk.volume(&["init", "--format=pool"]);
    disk.volume(&[
        "create",
        VOLUME,
        &format!("--from={}", data.path().display()),
    ]);
    disk
}
