//! `pages`: reads all of its first disk, and says whether it is what it should be. Each block of 4 KiB begins with its
//! number and the disk's, eight bytes each.
//!
//! Output: `PAGES disk=D blocks=N`, and nothing more; or what is wrong with the disk, and `FAIL pages`.
#![no_std]
#![no_main]

use guest::virtio::block::{Disk, Operation};
use guest::{Machine, exception, println, report, virtio};
use virtio_drivers::transport::DeviceType;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let device = virtio::devices(machine, DeviceType::Block).next();
    let Some(mut disk) = device.and_then(|(_, device)| Disk::open(device)) else {
        return report::fail("pages", format_args!("no disk"));
    };
    let mut first = None;
    for block in 0..disk.blocks() {
        disk.submit(0, Operation::Read, block);
        disk.kick();
        let good = loop {
            if let Some((_, good)) = disk.complete() {
                break good;
            }
        };
        let (words, _) = disk.data(0).as_chunks::<8>();
        let [number, name] = [words[0], words[1]].map(u64::from_le_bytes);
        if !good || number != block || *first.get_or_insert(name) != name {
            return report::fail("pages", format_args!("block {block} is {number} of {name}"));
        }
    }
    println!("PAGES disk={} blocks={}", first.unwrap_or(0), disk.blocks());
    exception::park_until(|| false);
}
