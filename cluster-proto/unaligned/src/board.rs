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
