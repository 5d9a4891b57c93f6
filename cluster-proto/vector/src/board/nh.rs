//! The functions of [`crate::nh`] with NEON.

use unaligned::{PAIR_BYTES, Pair};

core::arch::global_asm!(include_str!("nh.S"), options(raw));

// SAFETY: `nh.S` defines them with these signatures.
unsafe extern "C" {
    fn hearth_nh(unused: usize, from: *const u8, key: *const Pair, pairs: usize) -> u128;
    fn hearth_copy_and_nh(to: *mut u8, from: *const u8, key: *const Pair, pairs: usize) -> u128;
}

/// See [`unaligned::nh`].
#[inline(always)]
pub fn nh(from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    assert!(key.len() >= from.len());
    // SAFETY: the routine reads that many pairs of both slices, which have them. It preserves all vector registers,
    // and the others as the procedure call standard requires.
    unsafe { hearth_nh(0, from.as_ptr().cast(), key.as_ptr(), from.len()) }
}

/// See [`unaligned::copy_and_nh`].
#[inline(always)]
pub fn copy_and_nh(to: &mut [u8], from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    assert!(key.len() >= from.len() && to.len() >= size_of_val(from));
    // SAFETY: as above, and it writes as many pairs, for which `to` has room.
    unsafe {
        hearth_copy_and_nh(
            to.as_mut_ptr(),
            from.as_ptr().cast(),
            key.as_ptr(),
            from.len(),
        )
    }
}
