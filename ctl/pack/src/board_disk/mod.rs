//! A board's disk that is attached to this machine, and the ways in which it can keep volumes.

pub mod disk;
pub(crate) mod disk_format;
mod extents;
