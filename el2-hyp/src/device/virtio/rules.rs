//! What a driver has to keep to in its queues, and how it can fail to.

use crate::memory::OutOfRange;

/// Descriptors of a queue, at most.
pub const MAX_QUEUE_SIZE: u16 = 256;
const _: () = assert!(MAX_QUEUE_SIZE.is_power_of_two());

/// Which rule a driver broke (docs/internals/virtio.md has them all).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueError {
    /// A ring or table lies outside RAM.
    RingOutside,
    /// A buffer lies outside RAM.
    BufferOutside,
    /// More was made available than the queue has room for.
    IndexJump,
    /// A descriptor is named that the queue, or the indirect table, does not have.
    NoSuchDescriptor,
    /// A chain has more segments, descriptors or bytes than are allowed, or is a loop.
    ChainTooLong,
    /// A buffer for reading follows one for writing.
    ReadableAfterWritable,
    /// An indirect table within another, or one that the driver did not negotiate, or that has a successor.
    BadIndirect,
    /// The length of an indirect table is zero, no multiple of a descriptor's, or too large.
    BadIndirectLength,
}

impl From<OutOfRange> for QueueError {
    fn from(_: OutOfRange) -> Self {
        Self::RingOutside
    }
}
