//! CRC-32C (Castagnoli), the checksum of every section.
//!
//! A page is checksummed when it leaves and when it arrives, and a stop waits for the last of them. So the core's own
//! instruction is used where it has one: 16 bytes in three instructions, where the table of the portable way costs
//! several instructions for each byte.

use crc::{CRC_32_ISCSI, Crc, Table};

/// A small table on boards, whose cores have the instruction.
#[cfg(target_os = "none")]
type Lanes = Table<1>;
#[cfg(not(target_os = "none"))]
type Lanes = Table<16>;

static PORTABLE: Crc<u32, Lanes> = Crc::<u32, Lanes>::new(&CRC_32_ISCSI);

/// The checksum of `parts`, one after another.
pub fn checksum(parts: [&[u8]; 2]) -> u32 {
    !parts.into_iter().fold(u32::MAX, update)
}

/// Carries a checksum on over `bytes`; it begins with all ones, and its complement is the sum.
pub fn update(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_os = "none")]
    if has_crc_instructions() {
        // SAFETY: the core has the instructions, and nothing is copied.
        return unsafe { by_instruction::<false>(core::ptr::null_mut(), bytes, crc) };
    }
    let mut digest = PORTABLE.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    !digest.finalize()
}

/// Copies `from` to `to`, and continues a checksum over the bytes that were stored.
///
/// # Safety
/// `to` is valid for as many bytes, and apart from them.
pub unsafe fn copy(to: *mut u8, from: &[u8], crc: u32) -> u32 {
    #[cfg(target_os = "none")]
    if has_crc_instructions() {
        // SAFETY: the caller's promise.
        return unsafe { by_instruction::<true>(to, from, crc) };
    }
    // SAFETY: the caller's promise.
    let copied = unsafe {
        to.copy_from_nonoverlapping(from.as_ptr(), from.len());
        core::slice::from_raw_parts(to, from.len())
    };
    update(crc, copied)
}

/// Whether the core has CRC32C instructions (ID_AA64ISAR0_EL1.CRC32).
#[cfg(target_os = "none")]
fn has_crc_instructions() -> bool {
    let isar0: u64;
    // SAFETY: reading an ID register has no effect.
    unsafe {
        core::arch::asm!("mrs {}, id_aa64isar0_el1", out(reg) isar0, options(nomem, nostack, preserves_flags))
    };
    isar0 >> 16 & 15 != 0
}

/// The bytes that one pass of the unrolled loop covers: a sector.
#[cfg(target_os = "none")]
const LONG_STEP: usize = 512;
/// The bytes that one load covers: a pair of registers.
#[cfg(target_os = "none")]
const SHORT_STEP: usize = 16;

/// Continues `crc`, which is not inverted at either end, over `from`. With `COPIES` it also copies the bytes to `to`.
///
/// # Safety
/// The core has the CRC instructions. With `COPIES`, `to` is valid for as many bytes and does not overlap them.
#[cfg(target_os = "none")]
unsafe fn by_instruction<const COPIES: bool>(mut to: *mut u8, from: &[u8], mut crc: u32) -> u32 {
    let (long, rest) = from.as_chunks::<LONG_STEP>();
    let (short, rest) = rest.as_chunks::<SHORT_STEP>();
    // SAFETY: the caller's promise. `to` advances by the bytes that were copied.
    unsafe {
        crc = steps::<LONG_STEP, COPIES>(&mut to, long, crc);
        crc = steps::<SHORT_STEP, COPIES>(&mut to, short, crc);
        for (offset, &byte) in rest.iter().enumerate() {
            core::arch::asm!(
                ".arch_extension crc", "crc32cb {crc:w}, {crc:w}, {byte:w}",
                crc = inout(reg) crc, byte = in(reg) u32::from(byte), options(pure, nomem, nostack, preserves_flags)
            );
            if COPIES {
                to.add(offset).write(byte);
            }
        }
    }
    crc
}

/// Does the work of [`by_instruction`] for whole steps of `BYTES`.
///
/// # Safety
/// As for that function.
#[cfg(target_os = "none")]
#[inline(always)]
unsafe fn steps<const BYTES: usize, const COPIES: bool>(
    to: &mut *mut u8,
    from: &[[u8; BYTES]],
    mut crc: u32,
) -> u32 {
    for step in from {
        // SAFETY: it reads the step, and writes as much at `to`. At EL2 pairs of registers need no alignment.
        unsafe {
            core::arch::asm!(
                ".arch_extension crc",
                ".rept {pairs}",
                "ldp {a}, {b}, [{from}], #16",
                "crc32cx {crc:w}, {crc:w}, {a}",
                "crc32cx {crc:w}, {crc:w}, {b}",
                ".if {copies}",
                "stp {a}, {b}, [{to}], #16",
                ".endif",
                ".endr",
                pairs = const BYTES / SHORT_STEP, copies = const COPIES as u8,
                from = inout(reg) step.as_ptr() => _, to = inout(reg) *to, crc = inout(reg) crc,
                a = out(reg) _, b = out(reg) _, options(nostack, preserves_flags)
            );
        }
    }
    crc
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_crc_32c() {
        assert_eq!(checksum([b"1234", b"56789"]), 0xe306_9283);
        assert_eq!(checksum([b"", b""]), 0);
        let mut copied = [0; 9];
        // SAFETY: both are as long.
        let crc = unsafe { copy(copied.as_mut_ptr(), b"123456789", u32::MAX) };
        assert_eq!((!crc, &copied), (0xe306_9283, b"123456789"));
    }
}
