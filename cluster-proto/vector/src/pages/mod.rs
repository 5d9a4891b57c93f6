//! Passes over whole pages and frames: copying, finding zeros, and finding the words that have changed.
//!
//! The memory may be a running guest's, so it is given by raw pointers, at any alignment. [`portable`] defines what the
//! functions compute.
//!
//! There is no copy with a checksum here. The CRC instructions take general registers, so vector loads would not help.

pub mod portable;

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
pub use crate::board::pages::{copy, copy_changes, is_zero};
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
pub use portable::{copy, copy_changes, is_zero};

/// The bytes that one vector load covers: four registers.
pub const LINE_BYTES: usize = 64;
/// The size of a [`Page`].
pub const PAGE_BYTES: usize = 4096;
/// The unit in which changes are found.
pub const WORD_BYTES: usize = 8;

/// The contents of a page.
pub type Page = [u8; PAGE_BYTES];
/// One bit for each word of a page. The lowest bit of the first byte stands for the first word.
pub type ChangedWords = [u8; PAGE_BYTES / LINE_BYTES];
