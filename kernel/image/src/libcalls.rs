//! The calls by which the compiler copies and fills memory.
//!
//! Rust's own are weak symbols, which these take the place of: without vector registers and with strict alignment they
//! move a word or a byte a turn. As in [`copy`](el2_hyp::memory::copy) no access is aligned unless its addresses are,
//! so EL2's translation is on before one is called with others.

use core::arch::asm;
use core::ffi::c_void;

use el2_hyp::memory::copy::copy;

/// C's `memcpy` (C11, 7.24.2.1).
///
/// # Safety
/// `from` can be read and `to` written for `length` bytes, and they do not overlap.
// SAFETY: it does what the compiler wants of the function of that name.
#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(to: *mut c_void, from: *const c_void, length: usize) -> *mut c_void {
    // SAFETY: the caller's promise.
    unsafe { copy(to.cast(), from.cast(), length) };
    to
}

/// C's `memset` (C11, 7.24.6.1).
///
/// # Safety
/// `to` can be written for `length` bytes.
// SAFETY: it does what the compiler wants of the function of that name.
#[unsafe(no_mangle)]
unsafe extern "C" fn memset(to: *mut c_void, byte: i32, length: usize) -> *mut c_void {
    // The byte, eight times.
    let word = u64::from(byte as u8) * (u64::MAX / 0xff);
    // SAFETY: the loop writes 64 bytes while that many are left. What then is left is written by the bits of its
    // length: together exactly `length`.
    unsafe {
        asm!(
            "subs {left}, {left}, #64",
            "b.lo 3f",
            "2:",
            "stp {word}, {word}, [{to}]",
            "stp {word}, {word}, [{to}, #16]",
            "stp {word}, {word}, [{to}, #32]",
            "stp {word}, {word}, [{to}, #48]",
            "add {to}, {to}, #64",
            "subs {left}, {left}, #64",
            "b.hs 2b",
            "3:",
            "tbz {left}, #5, 4f",
            "stp {word}, {word}, [{to}], #16",
            "stp {word}, {word}, [{to}], #16",
            "4:",
            "tbz {left}, #4, 5f",
            "stp {word}, {word}, [{to}], #16",
            "5:",
            "tbz {left}, #3, 6f",
            "str {word}, [{to}], #8",
            "6:",
            "tbz {left}, #2, 7f",
            "str {word:w}, [{to}], #4",
            "7:",
            "tbz {left}, #1, 8f",
            "strh {word:w}, [{to}], #2",
            "8:",
            "tbz {left}, #0, 9f",
            "strb {word:w}, [{to}]",
            "9:",
            to = inout(reg) to => _,
            left = inout(reg) length => _,
            word = in(reg) word,
            options(nostack)
        );
    }
    to
}
