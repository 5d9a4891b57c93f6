//! The functions for a board.

use core::arch::asm;

use crate::{PAIR_BYTES, Pair};

/// The words at the start of `from`. Panics if it is too short.
#[inline(always)]
pub fn load(from: &[u8]) -> Pair {
    let from = from[..PAIR_BYTES].as_ptr();
    let (low, high);
    // SAFETY: the slice has these bytes.
    unsafe {
        asm!(
            "ldp {}, {}, [{}]",
            out(reg) low, out(reg) high, in(reg) from, options(pure, readonly, nostack, preserves_flags)
        );
    }
    [low, high]
}

/// Stores words at the start of `to`. Panics if it is too short.
#[inline(always)]
pub fn store(to: &mut [u8], [low, high]: Pair) {
    let to = to[..PAIR_BYTES].as_mut_ptr();
    // SAFETY: the slice has these bytes.
    unsafe {
        asm!("stp {}, {}, [{}]", in(reg) low, in(reg) high, in(reg) to, options(nostack, preserves_flags))
    };
}

/// The NH hash of `from`. Panics if the key is shorter.
#[inline(never)]
pub fn nh(from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    hash::<false>(&mut [], from, key)
}

/// Like [`nh`], and copies `from` to the start of `to`. Panics if that is shorter.
#[inline(never)]
pub fn copy_and_nh(to: &mut [u8], from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    hash::<true>(to, from, key)
}

/// Its callers are not inlined, because the compiler underestimates the size of this code when it places branches.
#[inline(always)]
fn hash<const COPIES: bool>(to: &mut [u8], from: &[[u8; PAIR_BYTES]], key: &[Pair]) -> u128 {
    assert!(key.len() >= from.len() && (!COPIES || to.len() >= size_of_val(from)));
    let (mut low, mut high) = (0_u64, 0_u64);
    // SAFETY: each of the three loops takes its number of pairs while that many are left, so `from.len()` in all. The
    // assertion shows that the key has as many, and `to` as well if it is written.
    unsafe {
        asm!(
            ".irp pairs, 40, 8, 1",
            "subs {left}, {left}, #\\pairs",
            "b.lo 3f",
            "2:",
            ".rept \\pairs",
            "ldp {a}, {b}, [{from}], #16",
            "ldp {k}, {l}, [{key}], #16",
            ".if {copies}",
            "stp {a}, {b}, [{to}], #16",
            ".endif",
            "add {a}, {a}, {k}",
            "add {b}, {b}, {l}",
            "mul {k}, {a}, {b}",
            "umulh {l}, {a}, {b}",
            "adds {low}, {low}, {k}",
            "adc {high}, {high}, {l}",
            ".endr",
            "subs {left}, {left}, #\\pairs",
            "b.hs 2b",
            "3:",
            "add {left}, {left}, #\\pairs",
            ".endr",
            copies = const COPIES as u8, left = inout(reg) from.len() => _,
            from = inout(reg) from.as_ptr() => _, key = inout(reg) key.as_ptr() => _,
            to = inout(reg) to.as_mut_ptr() => _, low = inout(reg) low, high = inout(reg) high,
            a = out(reg) _, b = out(reg) _, k = out(reg) _, l = out(reg) _, options(nostack)
        );
    }
    u128::from(high) << 64 | u128::from(low)
}
