//! A board's disk around its pool, for boards and the tool alike.
//!
//! - [`mbr`] and [`gpt`]: the two kinds of partition table. [`partition`]: finds the partition that holds the pool.
//! - [`slots`]: the partitions that a board boots from. [`log_file`]: the file in which it leaves its log.
//! - `growth`: a pool and its partition take the rest of their disk. `block_checksum`: how it sums its volumes' data.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

mod block_checksum;
pub mod gpt;
mod growth;
pub mod log_file;
pub mod mbr;
pub mod partition;
pub mod slots;

pub use block_checksum::{block_checksum, copy_and_sum};
pub use growth::DiskGrowth;

/// What every disk's pool is opened with.
pub const CHECKSUMS: storage::Checksums = storage::Checksums {
    metadata: checksum,
    data: block_checksum,
};

/// The checksum of all metadata on a disk: CRC-32C.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    !el2_hyp::record::checksum::update(u32::MAX, bytes)
}
