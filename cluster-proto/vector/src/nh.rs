//! The NH hash, which stands for a chunk in the tag of a stream's clear frame. [`unaligned`] has its definition.

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
pub use crate::board::nh::{copy_and_nh, nh};
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
pub use unaligned::{copy_and_nh, nh};
