//! Loads, stores and hashes little-endian words at any alignment.
//!
//! The board's target has strict alignment, so the compiler reads a frame's fields byte by byte. Once the MMU is on,
//! RAM allows unaligned accesses (Arm ARM DDI 0487, section B2.5); before that, these functions fault. They are a
//! crate of their own so that the protocol can forbid `unsafe`.
//!
//! `portable` defines loads and stores, and `board` does the same in assembly. The crate `vector` has a faster hash.

#![no_std]

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
mod board;
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
mod portable;

#[cfg(all(target_arch = "aarch64", target_os = "none"))]
pub use board::{load, store};
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
pub use portable::{load, store};

/// Two words.
pub type Pair = [u64; 2];
/// The size of a [`Pair`].
pub const PAIR_BYTES: usize = size_of::<Pair>();

/// The NH hash of `from`. Panics if the key is shorter.
#[inline]
pub fn nh(from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    let mut sum = 0_u128;
    for (bytes, [k, l]) in from.iter().zip(&key[..from.len()]) {
        let [a, b] = load(bytes);
        sum = sum.wrapping_add(u128::from(a.wrapping_add(*k)) * u128::from(b.wrapping_add(*l)));
    }
    sum
}

/// Like [`nh`], and copies `from` to the start of `to`. Panics if that is shorter.
#[inline]
pub fn copy_and_nh(to: &mut [u8], from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    to[..size_of_val(from)].copy_from_slice(from.as_flattened());
    nh(from, key)
}
