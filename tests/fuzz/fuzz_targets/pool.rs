//! A used storage pool with any bytes in its metadata, and a checksum that accepts them: it is refused, or every
//! operation on it ends without a panic.
#![no_main]
#![expect(
    dead_code,
    reason = "the modules are those of the pool's tests, which use the rest"
)]

#[path = "../../../storage/tests/pool/disk.rs"]
mod disk;
#[path = "../../../storage/tests/pool/forgery.rs"]
mod forgery;
#[path = "../../../storage/tests/pool/host.rs"]
mod host;
#[path = "../../../storage/tests/pool/model.rs"]
mod model;

use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use storage::BLOCK_BYTES;

#[derive(Arbitrary, Debug)]
struct Patch {
    /// Which of the blocks of metadata.
    block: u16,
    offset: u16,
    bytes: Vec<u8>,
}

thread_local! {
    static ORIGINAL: disk::Disk = forgery::original(1);
}

fuzz_target!(|patches: Vec<Patch>| {
    let mut disk = ORIGINAL.with(Clone::clone);
    let blocks = forgery::metadata(&disk);
    for patch in patches {
        let block = blocks[usize::from(patch.block) % blocks.len()];
        disk.corrupt(
            block + u64::from(patch.offset) % BLOCK_BYTES as u64,
            &patch.bytes,
        );
    }
    forgery::exercise(disk, 1);
});
