//! The files that guests start from. `content` recognises their formats, `image_store` fetches and unpacks disk images,
//! `boot` inspects them, and `uefi` finds firmware. Nothing here knows of `cluster.toml`.

pub mod boot;
pub mod content;
pub(crate) mod disk_image;
pub(crate) mod helper;
pub(crate) mod image_store;
pub mod uefi;
