//! Loads, stores and hashes little-endian words at any alignment.
//!
//! The board's target has strict alignment, so the compiler reads a frame's fields byte by byte. Once the MMU is on,
//! RAM allows unaligned accesses (Arm ARM DDI 0487, section B2.5); before that, these functions fault. They are a
//! crate of their own so that the protocol can forbid `unsafe`.
//!
//! `portable` defines what they compute, and `board` does the same in assembly.

#![no_std]

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
mod board;
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
mod portable;

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
pub use board::{copy_and_nh, load, nh, store};
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
pub use portable::{copy_and_nh, load, nh, store};

/// Two words.
pub type Pair = [u64; 2];
/// The size of a [`Pair`].
pub const PAIR_BYTES: usize = size_of::<Pair>();
