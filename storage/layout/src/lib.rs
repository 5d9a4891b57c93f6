//! A board's disk around its pool, for boards and the tool alike.
//!
//! - [`mbr`] and [`gpt`]: the two kinds of partition table. [`partition`]: finds the partition that holds the pool.
//! - [`slots`]: the partitions that a board boots from. [`log_file`]: the file in which it leaves its log.
//! - `growth`: a pool and its partition take the rest of their disk.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod gpt;
mod growth;
pub mod log_file;
pub mod mbr;
pub mod partition;
pub mod slots;

pub use growth::DiskGrowth;

/// The [`storage::Checksum`] of every disk: CRC-32C.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    !el2_hyp::record::checksum::update(u32::MAX, bytes)
}
