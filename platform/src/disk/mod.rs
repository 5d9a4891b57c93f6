//! The interface of the drivers for a board's physical disk.
//!
//! A request carries a tag that the caller chooses, and requests complete in any order. Data is given by physical
//! address, so the disk can read and write a guest's memory directly. Submitted requests may wait until [`Disk::kick`].
//!
//! To handle an interrupt, call [`Disk::acknowledge_interrupt`] and [`Disk::suppress`], then [`Disk::completions`]
//! until there are none, then [`Disk::listen`], which reports any that arrived in between.
//!
//! If a device's DMA is not cache-coherent, its driver cleans and invalidates a request's memory before the transfer,
//! and invalidates it again before it completes a read.
//!
//! The drivers are [`virtio`] for emulated boards, [`sd`] for SD cards, and `usb`. [`any`] holds any of them.

pub mod any;
pub mod sd;
mod segments;
#[cfg(test)]
mod tests;
#[cfg(feature = "usb")]
pub mod usb;
pub mod virtio;

use core::fmt;
use core::task::Poll;

pub use crate::virtio::Interrupts;
use crate::virtio::queue;

/// The size of a sector in bytes.
pub const SECTOR_BYTES: u64 = 512;
/// The most memory segments that a request can have. A disk may allow fewer: [`Disk::most_segments`].
pub const MAX_SEGMENTS: usize = 126;

/// Identifies a request to its submitter. The driver only passes it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(pub u64);

/// A sector's index, or a count of sectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sector(pub u64);

/// A physically contiguous range of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Its physical address.
    pub address: u64,
    /// Its length, at least 1.
    pub bytes: u32,
}

/// The direction of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// From the disk to memory.
    Read,
    /// From memory to the disk.
    Write,
}

/// Why a request was refused. No completion will follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubmitError {
    /// The queue is full. Try again after a completion.
    Full,
    /// There are no segments or too many, one is empty, or their total is not a whole number of sectors.
    Shape,
    /// The request extends past the end of the disk.
    Beyond,
    /// The disk cannot be written to.
    ReadOnly,
    /// The driver has given up on the disk.
    Broken(Fault),
}

/// Why a driver has given up on its disk. That lasts until [`Disk::reconnect`] succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The device has violated the virtqueue rules.
    Queue(queue::Fault),
    /// The disk no longer answers: it was removed or has died.
    Gone,
    /// The disk was reset, and may have lost completed writes that were not flushed.
    Reset,
}

impl From<queue::Fault> for Fault {
    fn from(fault: queue::Fault) -> Self {
        Self::Queue(fault)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue(fault) => write!(f, "{fault}"),
            Self::Gone => write!(f, "it does not answer any more"),
            Self::Reset => write!(f, "it was reset, and may have lost unflushed writes"),
        }
    }
}

/// Why a single request failed. The disk stays in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// An I/O error: the data could not be read or written.
    Medium,
    /// The disk does not support this kind of request.
    Unsupported,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Medium => "the disk failed",
            Self::Unsupported => "the disk does not know the request",
        })
    }
}

/// The result of submitting a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// The flush is in flight, and a completion will follow.
    Underway,
    /// The disk has no write cache, so completed writes are durable already. No completion will follow.
    Needless,
}

/// An asynchronous disk driver.
pub trait Disk {
    /// The capacity in sectors.
    fn sectors(&self) -> Sector;

    /// Returns true if the medium is write-protected.
    fn is_read_only(&self) -> bool;

    /// The most segments of one request, from 1 to [`MAX_SEGMENTS`].
    fn most_segments(&self) -> usize;

    /// The number of free slots in the queue.
    fn room(&self) -> usize;

    /// Queues a transfer that starts at sector `first`. It need not start before [`kick`](Self::kick).
    ///
    /// # Errors
    /// [`SubmitError`].
    ///
    /// # Safety
    /// The disk accesses `data` until the request completes or a [`Fault`] is reported. For that long the memory must
    /// stay allocated, and no Rust reference to it may conflict with the access.
    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError>;

    /// Queues a flush, which makes all completed writes durable.
    ///
    /// # Errors
    /// [`SubmitError`].
    fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError>;

    /// Returns true if the disk takes [`discard`](Self::discard).
    fn can_discard(&self) -> bool {
        false
    }

    /// Queues a hint that the contents of `count` sectors from `first` on are no longer needed. They read as anything
    /// afterwards, and must not be written until the request has completed.
    ///
    /// # Errors
    /// [`SubmitError`]. It is [`SubmitError::Shape`] if the disk cannot discard, or not that much at once.
    fn discard(&mut self, _tag: Tag, _first: Sector, _count: u32) -> Result<(), SubmitError> {
        Err(SubmitError::Shape)
    }

    /// Starts the queued requests. Call it once for a batch.
    fn kick(&mut self);

    /// Calls `done` for up to `budget` completed requests, and returns their number.
    ///
    /// # Errors
    /// [`Fault`]: the requests that are still in flight will never complete.
    fn completions(
        &mut self,
        budget: usize,
        done: impl FnMut(Tag, Result<(), Failure>),
    ) -> Result<usize, Fault>;

    /// Enables the completion interrupt, which is the initial state. Returns true if a completion is already waiting,
    /// in which case no interrupt may come for it.
    ///
    /// # Errors
    /// [`Fault`]: the driver has given up on the disk.
    fn listen(&mut self) -> Result<bool, Fault>;

    /// Takes a short step to find a disk again after a [`Fault`]. Call it every few milliseconds while it is pending.
    /// True means that a disk takes requests. It may be another one, and may have lost what was not flushed.
    fn reconnect(&mut self) -> Poll<bool> {
        Poll::Ready(self.listen().is_ok())
    }

    /// Disables the completion interrupt.
    fn suppress(&mut self);

    /// Acknowledges the interrupt and returns its causes. Call it before collecting the completions.
    fn acknowledge_interrupt(&self) -> Interrupts;
}
