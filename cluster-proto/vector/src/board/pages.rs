//! The functions of [`crate::pages`] with NEON.
//!
//! Vector loads and stores have elements of one byte, so they need no alignment, even before the MMU is on.

use crate::pages::{ChangedWords, Page};

core::arch::global_asm!(include_str!("pages.S"), options(raw));

// SAFETY: `pages.S` defines them with these signatures.
unsafe extern "C" {
    fn hearth_is_zero(from: *const u8, lines: usize) -> bool;
    fn hearth_copy_changes(to: &mut Page, changed: &mut ChangedWords, from: *const u8);
}

/// See [`portable::copy`](crate::pages::portable::copy). It is inline, so that its callers need not save registers for
/// a call.
///
/// # Safety
/// As for that function.
#[inline(always)]
pub unsafe fn copy(to: *mut u8, from: *const u8, length: usize) {
    // SAFETY: the first 16 bytes and the last 64 lie within the ranges, which have at least 64. In between, the loop
    // moves 256 bytes while that many are left, and then 128 and 64 as the bits of the remainder say. The four vector
    // registers wait on the stack, and are restored with the stack pointer.
    unsafe {
        core::arch::asm!(
            ".arch_extension fp",
            ".arch_extension simd",
            "sub sp, sp, #64",
            "st1 {{v0.16b-v3.16b}}, [sp]",
            // A Cortex-A72 is slower at stores that cross a boundary of 16 bytes, so the rest is aligned.
            "ld1 {{v0.16b}}, [{from}]",
            "st1 {{v0.16b}}, [{to}]",
            "neg {skip}, {to}",
            "and {skip}, {skip}, #15",
            "add {from}, {from}, {skip}",
            "add {to}, {to}, {skip}",
            "sub {left}, {left}, {skip}",
            "subs {left}, {left}, #256",
            "b.lo 3f",
            "2:",
            ".rept 4",
            "ld1 {{v0.16b-v3.16b}}, [{from}], #64",
            "st1 {{v0.16b-v3.16b}}, [{to}], #64",
            ".endr",
            "subs {left}, {left}, #256",
            "b.hs 2b",
            // Subtracting 256 once too often has not changed the eight low bits.
            "3:",
            "tbz {left}, #7, 4f",
            ".rept 2",
            "ld1 {{v0.16b-v3.16b}}, [{from}], #64",
            "st1 {{v0.16b-v3.16b}}, [{to}], #64",
            ".endr",
            "4:",
            "tbz {left}, #6, 5f",
            "ld1 {{v0.16b-v3.16b}}, [{from}], #64",
            "st1 {{v0.16b-v3.16b}}, [{to}], #64",
            "5:",
            "ands {left}, {left}, #63",
            "b.eq 6f",
            "sub {left}, {left}, #64",
            "add {from}, {from}, {left}",
            "add {to}, {to}, {left}",
            "ld1 {{v0.16b-v3.16b}}, [{from}]",
            "st1 {{v0.16b-v3.16b}}, [{to}]",
            "6:",
            "ld1 {{v0.16b-v3.16b}}, [sp], #64",
            from = inout(reg) from => _,
            to = inout(reg) to => _,
            left = inout(reg) length => _,
            skip = out(reg) _,
        );
    }
}

/// See [`portable::is_zero`](crate::pages::portable::is_zero).
///
/// # Safety
/// As for that function.
#[inline]
pub unsafe fn is_zero(from: *const u8, lines: usize) -> bool {
    // SAFETY: the routine reads at most that many lines. It preserves all vector registers, and the others as the
    // procedure call standard requires.
    unsafe { hearth_is_zero(from, lines) }
}

/// See [`portable::copy_changes`](crate::pages::portable::copy_changes).
///
/// # Safety
/// As for that function.
#[inline]
pub unsafe fn copy_changes(to: &mut Page, changed: &mut ChangedWords, from: *const u8) {
    // SAFETY: the routine reads a page at `from`, and writes only within `to` and `changed`. It preserves registers
    // like the one above.
    unsafe { hearth_copy_changes(to, changed, from) }
}
