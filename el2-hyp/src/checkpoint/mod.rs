//! A copy of a running guest is kept up to date, by one [record](crate::record) after the other
//! (`docs/concepts/protection.md`). How the bytes get from one end to the other is not known here, nor who decides that
//! the copy becomes the guest.
//!
//! - [`primary`]: where the guest runs.
//! - [`cache`]: its pages as the other end has them.
//! - [`cadence`]: when it stops next.
//! - [`standby`]: where the copy is. - [`spool`]: sections that wait at either end.
//!
//! What the guest sends meanwhile waits at its [gate](crate::gate).

pub mod cache;
pub mod cadence;
pub mod primary;
pub mod spool;
pub mod standby;
#[cfg(test)]
mod tests;

/// Memory of the board, in a piece that is given back when it is dropped.
pub trait Buffer: AsRef<[u8]> + AsMut<[u8]> + Sized {
    /// The bytes of each: whole pages, and room for a section at least.
    const BYTES: usize;

    /// One more, with whatever bytes; none if the board has no memory to spare.
    fn take() -> Option<Self>;
}
