//! The interface between a guest's block device and the kernel, which sends requests to the disk or replicates them.

use crate::addr::Pa;
use crate::volume::Sector;

/// The most memory segments that one request can have.
pub const MAX_DMA_SEGMENTS: usize = 126;

/// The most sectors that one request discards: 64 MiB.
pub const MAX_DISCARD_SECTORS: u32 = 1 << 17;

/// Identifies a request among those that one device has in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub u32);

/// The direction of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// From the disk to memory.
    Read,
    /// From memory to the disk.
    Write,
}

/// A physically contiguous range of a guest's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DmaSegment {
    /// The physical address of its first byte.
    pub address: Pa,
    /// Its length, at least 1.
    pub bytes: u32,
}

/// The disk is broken or cannot execute the request. Retrying will not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;

/// The result of submitting a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flushed {
    /// The flush is in flight, and a completion will follow.
    Underway,
    /// The disk has no write cache. No completion will follow.
    Needless,
}

/// The capabilities of the board's disk. They do not change while devices use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most segments of one request, at least 2. No more than [`MAX_DMA_SEGMENTS`] are used.
    pub pieces: usize,
    /// Whether completed writes need a flush to survive a power cut.
    pub flush: bool,
}

/// The board's disk, which all guests' devices share.
pub trait BoardDisk {
    /// The number of requests that can be submitted now. The device checks it before it takes one from the guest.
    ///
    /// A broken disk reports free slots and then refuses, so that requests fail rather than hang.
    fn room(&mut self) -> usize;

    /// Submits a transfer that starts at sector `first`. The segments hold one or more whole sectors in total, and
    /// there are at most [`Limits::pieces`] of them.
    ///
    /// They lie in a guest's memory, which stays allocated until the completion and has no Rust references to it.
    ///
    /// # Errors
    /// [`Refused`]: no completion will follow.
    fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused>;

    /// Submits a flush, which makes all completed writes durable.
    ///
    /// # Errors
    /// [`Refused`]: no completion will follow.
    fn flush(&mut self, tag: Tag) -> Result<Flushed, Refused>;

    /// Submits a discard of 1 to [`MAX_DISCARD_SECTORS`] sectors. All of them must read as zeros afterwards, because
    /// write-zeroes requests are served in the same way.
    ///
    /// # Errors
    /// [`Refused`]: no completion will follow. The guest is told that the request is unsupported, and writes any zeros
    /// itself. That happens after it has moved from a disk with discards to one without.
    fn discard(&mut self, _tag: Tag, _first: Sector, _sectors: u32) -> Result<(), Refused> {
        Err(Refused)
    }
}

/// Refuses everything. It stands in for a broken disk, and for the one that an ephemeral device does not need.
pub struct NoDisk;

impl BoardDisk for NoDisk {
    fn room(&mut self) -> usize {
        0
    }
    fn submit(&mut self, _: Tag, _: Operation, _: Sector, _: &[DmaSegment]) -> Result<(), Refused> {
        Err(Refused)
    }
    fn flush(&mut self, _: Tag) -> Result<Flushed, Refused> {
        Err(Refused)
    }
}
