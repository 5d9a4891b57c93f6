//! A board's disk that is attached to this machine.

pub mod disk;
pub(crate) mod extents;
