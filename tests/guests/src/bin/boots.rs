//! `boots`: counts its boots in the last block of each disk, and then idles. It is cheap enough to fill a board with.
//!
//! Output: `BOOTS` and each disk's count. It does not negotiate flushes, so a completed write is durable.
#![no_std]
#![no_main]

use guest::virtio::block::{Disk, Operation};
use guest::{Machine, exception, gic, println, timer, virtio};
use virtio_drivers::transport::DeviceType;

const MAX_DISKS: usize = 4;
/// How long it sleeps between polls of a disk.
const POLL_US: u64 = 100_000;

guest::entry!(main);

fn main(machine: &'static Machine) {
    exception::mask_interrupts();
    gic::enable(timer::VIRTUAL_PPI);
    let mut counts = [0; MAX_DISKS];
    let devices = virtio::devices(machine, DeviceType::Block);
    for (count, (_, device)) in counts.iter_mut().zip(devices) {
        let mut disk = Disk::open(device).expect("a disk");
        transfer(&mut disk, Operation::Read);
        *count = disk.data(0)[0] + 1;
        disk.data(0).fill(*count);
        transfer(&mut disk, Operation::Write);
        // Dropping it would reset the device.
        core::mem::forget(disk);
    }
    println!("BOOTS {counts:?}");
    loop {
        exception::park();
    }
}

fn transfer(disk: &mut Disk, operation: Operation) {
    disk.submit(0, operation, disk.blocks() - 1);
    disk.kick();
    loop {
        if let Some((_, has_succeeded)) = disk.complete() {
            return assert!(has_succeeded, "{operation:?} failed");
        }
        timer::arm_virtual(timer::now() + timer::micros(POLL_US));
        exception::park();
        timer::disarm_virtual();
    }
}
