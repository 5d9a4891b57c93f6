//! The functions for a host.

use crate::{PAIR_BYTES, Pair};

/// The words at the start of `from`. Panics if it is too short.
#[inline]
pub fn load(from: &[u8]) -> Pair {
    let both = u128::from_le_bytes(*from.first_chunk().expect("a whole pair"));
    [both as u64, (both >> 64) as u64]
}

/// Stores words at the start of `to`. Panics if it is too short.
#[inline]
pub fn store(to: &mut [u8], [low, high]: Pair) {
    to[..PAIR_BYTES].copy_from_slice(&(u128::from(high) << 64 | u128::from(low)).to_le_bytes());
}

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
