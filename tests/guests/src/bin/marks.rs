//! `marks`: keeps writing one text to its memory and another to its disk, for an eavesdropper to find, and echoes its
//! console. It makes the texts at run time, so that its image does not have them.
//!
//! Output: `MARKS ready`.
#![no_std]
#![no_main]

use core::hint::black_box;

use guest::virtio::block::{BLOCK, Disk, Operation};
use guest::{Machine, console, exception, gic, println, timer, virtio};
use virtio_drivers::transport::DeviceType;

const INTERVAL_US: u64 = 50_000;

guest::entry!(main);

/// Fills `page` with `text` in capitals. Each round moves it by a byte, since checkpoints send only what has changed.
fn plant(page: &mut [u8], text: &str, round: usize) {
    let letters = black_box(text).bytes().cycle().skip(round % text.len());
    for (byte, letter) in page.iter_mut().zip(letters) {
        *byte = letter.to_ascii_uppercase();
    }
    black_box(page);
}

fn main(machine: &'static Machine) {
    exception::mask_interrupts();
    gic::enable(timer::VIRTUAL_PPI);
    let mut disks = virtio::devices(machine, DeviceType::Block);
    let mut disk = disks.next().and_then(|(_, device)| Disk::open(device));
    let (mut page, mut is_writing) = ([0; BLOCK], false);
    println!("MARKS ready");
    for round in 0..=usize::MAX {
        plant(&mut page, "mark-in-memory ", round);
        if let Some(disk) = &mut disk {
            is_writing &= disk.complete().is_none();
            if !is_writing {
                plant(disk.data(0), "mark-on-volume ", round);
                disk.submit(0, Operation::Write, 0);
                disk.kick();
                is_writing = true;
            }
        }
        while let Some(typed) = console::get() {
            console::put(typed);
        }
        timer::arm_virtual(timer::now() + timer::micros(INTERVAL_US));
        exception::park();
        timer::disarm_virtual();
    }
}
