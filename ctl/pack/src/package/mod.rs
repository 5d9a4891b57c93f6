//! Boot packages. `operations` has the entry points, `archive` writes a package and reads it back as a board would, and
//! `packed` reports what is in it.

pub(crate) mod archive;
pub(crate) mod balancing;
pub(crate) mod configuration;
pub(crate) mod devices;
pub(crate) mod operations;
pub(crate) mod packed;
