//! The files that guests start from. `content` recognises their formats, `image_store` fetches and unpacks disk images,
//! `boot` inspects them, and `uefi` finds firmware. Nothing here knows of `cluster.toml`.
//! `oci` makes a disk of a container image. Debian's files come from a package's `bundle`, or `debian` fetches them.

pub(crate) mod board_image;
pub mod boot;
pub mod bundle;
pub(crate) mod compose_engine;
pub mod container_runtime;
pub mod content;
mod debian;
pub(crate) mod disk_image;
pub(crate) mod helper;
pub(crate) mod image_store;
pub mod oci;
mod tar_reader;
pub mod uefi;
