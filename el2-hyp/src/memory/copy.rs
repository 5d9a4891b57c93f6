//! Copying bytes, fast where the compiler's own routine is not.
//!
//! EL2 is compiled without vector registers and with strict alignment, where the compiler's `memcpy` moves a word or a
//! byte a turn. Memory at EL2 is Normal and SCTLR_EL2.A is clear, so pairs of registers move 16 bytes at any alignment
//! (Arm ARM DDI 0487, section B2.5). Long copies go through [`vector::pages`]. The board's image has its `memcpy` from
//! here.

use vector::pages::{self, LINE_BYTES};

/// The shortest copy that is worth saving and restoring vector registers for.
#[cfg(all(target_arch = "aarch64", target_os = "none"))]
const LONG_COPY: usize = 512;

/// Copies `length` bytes. If the ranges overlap, or a guest writes to one of them meanwhile, what arrives is
/// unspecified, and nothing else is touched.
///
/// # Safety
/// `from` can be read and `to` written for `length` bytes, and no reference covers any of what a guest can reach.
#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
#[inline]
pub unsafe fn copy(to: *mut u8, from: *const u8, length: usize) {
    // SAFETY: the caller's.
    unsafe { core::ptr::copy(from, to, length) }
}

/// Copies `length` bytes. If the ranges overlap, or a guest writes to one of them meanwhile, what arrives is
/// unspecified, and nothing else is touched.
///
/// # Safety
/// `from` can be read and `to` written for `length` bytes, and no reference covers any of what a guest can reach.
#[cfg(all(target_arch = "aarch64", target_os = "none"))]
#[inline]
pub unsafe fn copy(to: *mut u8, from: *const u8, length: usize) {
    if length >= LONG_COPY {
        // SAFETY: the caller's, and that is more than a line.
        return unsafe { pages::copy(to, from, length) };
    }
    // SAFETY: the loop moves 128 bytes while that many are left. What then is left is moved by the bits of its length,
    // in steps of 64, 32, 16, 8, 4, 2 and 1 bytes: together exactly `length`.
    unsafe {
        core::arch::asm!(
            "subs {left}, {left}, #128",
            "b.lo 3f",
            "2:",
            "ldp {a}, {b}, [{from}], #128",
            "ldp {c}, {d}, [{from}, #-112]",
            "stp {a}, {b}, [{to}], #128",
            "stp {c}, {d}, [{to}, #-112]",
            "ldp {a}, {b}, [{from}, #-96]",
            "ldp {c}, {d}, [{from}, #-80]",
            "stp {a}, {b}, [{to}, #-96]",
            "stp {c}, {d}, [{to}, #-80]",
            "ldp {a}, {b}, [{from}, #-64]",
            "ldp {c}, {d}, [{from}, #-48]",
            "stp {a}, {b}, [{to}, #-64]",
            "stp {c}, {d}, [{to}, #-48]",
            "ldp {a}, {b}, [{from}, #-32]",
            "ldp {c}, {d}, [{from}, #-16]",
            "subs {left}, {left}, #128",
            "stp {a}, {b}, [{to}, #-32]",
            "stp {c}, {d}, [{to}, #-16]",
            "b.hs 2b",
            // The seven low bits of what is left are unchanged by the 128 that was taken too often.
            "3:",
            "tbz {left}, #6, 20f",
            "ldp {a}, {b}, [{from}], #16",
            "ldp {c}, {d}, [{from}], #16",
            "stp {a}, {b}, [{to}], #16",
            "stp {c}, {d}, [{to}], #16",
            "ldp {a}, {b}, [{from}], #16",
            "ldp {c}, {d}, [{from}], #16",
            "stp {a}, {b}, [{to}], #16",
            "stp {c}, {d}, [{to}], #16",
            "20:",
            "tbz {left}, #5, 4f",
            "ldp {a}, {b}, [{from}], #16",
            "ldp {c}, {d}, [{from}], #16",
            "stp {a}, {b}, [{to}], #16",
            "stp {c}, {d}, [{to}], #16",
            "4:",
            "tbz {left}, #4, 5f",
            "ldp {a}, {b}, [{from}], #16",
            "stp {a}, {b}, [{to}], #16",
            "5:",
            "tbz {left}, #3, 6f",
            "ldr {a}, [{from}], #8",
            "str {a}, [{to}], #8",
            "6:",
            "tbz {left}, #2, 7f",
            "ldr {a:w}, [{from}], #4",
            "str {a:w}, [{to}], #4",
            "7:",
            "tbz {left}, #1, 8f",
            "ldrh {a:w}, [{from}], #2",
            "strh {a:w}, [{to}], #2",
            "8:",
            "tbz {left}, #0, 9f",
            "ldrb {a:w}, [{from}]",
            "strb {a:w}, [{to}]",
            "9:",
            from = inout(reg) from => _,
            to = inout(reg) to => _,
            left = inout(reg) length => _,
            a = out(reg) _,
            b = out(reg) _,
            c = out(reg) _,
            d = out(reg) _,
            options(nostack)
        );
    }
}

/// Whether all of a slice is zero.
#[inline]
pub fn is_slice_zero(bytes: &[u8]) -> bool {
    let (lines, rest) = bytes.as_chunks::<LINE_BYTES>();
    // SAFETY: the slice has these lines.
    unsafe { pages::is_zero(bytes.as_ptr(), lines.len()) && rest.iter().all(|byte| *byte == 0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_is_not_zero() {
        for length in [0, 1, 63, 64, 65, 4096] {
            let mut bytes = std::vec![0; length + 1];
            assert!(is_slice_zero(&bytes[1..]));
            for at in 1..=length {
                bytes[at] = 0x80;
                assert!(!is_slice_zero(&bytes[1..]), "{at} of {length}");
                bytes[at] = 0;
            }
        }
    }

    #[test]
    fn bytes_arrive_whole_and_nothing_beside_it() {
        for length in (0..200).chain([1500, 4096]) {
            let from: std::vec::Vec<u8> = (0..length).map(|n| n as u8 ^ 0x5a).collect();
            let mut to = std::vec![0xee; length + 2];
            // SAFETY: both have so many bytes there.
            unsafe { copy(to.as_mut_ptr().add(1), from.as_ptr(), length) };
            assert_eq!(to[1..=length], from);
            assert_eq!((to[0], to[length + 1]), (0xee, 0xee));
        }
    }
}
