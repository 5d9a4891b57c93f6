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
