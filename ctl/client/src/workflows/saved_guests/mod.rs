//! A running guest as a `file`: `save` writes one, and `restore` resumes the guest from it.

pub(crate) mod file;
pub mod restore;
pub mod save;
