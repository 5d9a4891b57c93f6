//! Incremental checkpoints, which keep a standby copy of a running guest up to date (`docs/concepts/protection.md`).
//!
//! Each checkpoint is one [record](crate::record): a sequence of checksummed sections with pages and device state. This
//! module captures and applies them. It does not know how they are transported, or who decides on a failover.
//!
//! In reading order:
//! - [`primary`]: captures and encodes checkpoints where the guest runs.
//! - [`cache`]: recently written pages, so that only their changed words are sent.
//! - [`spool`]: a queue of encoded sections, used at both ends.
//! - [`standby`]: stages checkpoints and applies them to the copy.
//! - [`cadence`]: the interval between checkpoints.
//!
//! The guest's [gate](crate::gate) holds its output until the standby has the checkpoint that produced it.

pub mod cache;
pub mod cadence;
pub mod primary;
pub mod spool;
pub mod standby;
#[cfg(test)]
mod tests;

/// A block of the board's memory, which is freed when it is dropped.
pub trait Buffer: AsRef<[u8]> + AsMut<[u8]> + Sized {
    /// The size of a buffer: a multiple of the page size, and at least one section.
    const BYTES: usize;

    /// Allocates a buffer with arbitrary contents. Returns `None` if the board is out of memory.
    fn take() -> Option<Self>;
}
