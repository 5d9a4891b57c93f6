//! CRC-32C (Castagnoli), the checksum of every section.
//!
//! A page is checksummed when it leaves and when it arrives, and a stop waits for the last of them. So the core's own
//! instruction is used where it has one: 64 bytes in fourteen instructions, where the table of the portable way costs
//! several instructions for each byte.

use crc::{CRC_32_ISCSI, Crc, Table};

pub use crate::deprecated::in_record_checksum::*;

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
        return by_instruction(crc, bytes);
    }
    let mut digest = PORTABLE.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    !digest.finalize()
}

/// Copies `from` to `to`, and carries a checksum over it.
///
/// # Safety
/// `to` is valid for as many bytes, and apart from them.
pub unsafe fn copy(to: *mut u8, from: &[u8], crc: u32) -> u32 {
    #[cfg(target_os = "none")]
    if has_crc_instructions() {
        // SAFETY: the caller's promise.
        return unsafe { copy_by_instruction(to, from, crc) };
    }
    // SAFETY: the caller's promise.
    unsafe { to.copy_from_nonoverlapping(from.as_ptr(), from.len()) };
    update(crc, from)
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

/// Goes on with `crc`, not inverted at either end, over `bytes`.
#[cfg(target_os = "none")]
fn by_instruction(crc: u32, bytes: &[u8]) -> u32 {
    const STEP: usize = 64;
    let mut crc = crc;
    let (steps, rest) = bytes.split_at(bytes.len() / STEP * STEP);
    if !steps.is_empty() {
        // SAFETY: the core has the instruction; 64 bytes at a time are read below the end. At EL2 pairs of registers
        // are loaded at any alignment.
        unsafe {
            core::arch::asm!(
                ".arch_extension crc",
                "2:", "ldp {a}, {b}, [{from}], #16", "ldp {c}, {d}, [{from}], #16",
                "crc32cx {crc:w}, {crc:w}, {a}", "crc32cx {crc:w}, {crc:w}, {b}",
                "crc32cx {crc:w}, {crc:w}, {c}", "crc32cx {crc:w}, {crc:w}, {d}",
                "ldp {a}, {b}, [{from}], #16", "ldp {c}, {d}, [{from}], #16",
                "crc32cx {crc:w}, {crc:w}, {a}", "crc32cx {crc:w}, {crc:w}, {b}",
                "crc32cx {crc:w}, {crc:w}, {c}", "crc32cx {crc:w}, {crc:w}, {d}",
                "cmp {from}, {end}", "b.ne 2b",
                from = inout(reg) steps.as_ptr() => _, end = in(reg) steps.as_ptr_range().end, crc = inout(reg) crc,
                a = out(reg) _, b = out(reg) _, c = out(reg) _, d = out(reg) _, options(nostack, readonly)
            );
        }
    }
    for &byte in rest {
        // SAFETY: as above.
        unsafe {
            core::arch::asm!(".arch_extension crc", "crc32cb {crc:w}, {crc:w}, {byte:w}", crc = inout(reg) crc, byte = in(reg) u32::from(byte),
                             options(pure, nomem, nostack, preserves_flags));
        }
    }
    crc
}

/// See [`copy`].
///
/// # Safety
/// `to` is valid for as many bytes, and the core has the CRC instructions.
#[cfg(target_os = "none")]
unsafe fn copy_by_instruction(to: *mut u8, from: &[u8], mut crc: u32) -> u32 {
    const STEP: usize = 32;
    let (mut source, mut target) = (from.as_ptr(), to);
    let end = source.wrapping_add(from.len() / STEP * STEP);
    // SAFETY: 32 bytes at a time below the end of both.
    unsafe {
        while source != end {
            core::arch::asm!(
                ".arch_extension crc",
                "ldp {a}, {b}, [{source}], #16", "ldp {c}, {d}, [{source}], #16",
                "crc32cx {crc:w}, {crc:w}, {a}", "crc32cx {crc:w}, {crc:w}, {b}",
                "crc32cx {crc:w}, {crc:w}, {c}", "crc32cx {crc:w}, {crc:w}, {d}",
                "stp {a}, {b}, [{target}], #16", "stp {c}, {d}, [{target}], #16",
                source = inout(reg) source, target = inout(reg) target, crc = inout(reg) crc,
                a = out(reg) _, b = out(reg) _, c = out(reg) _, d = out(reg) _,
                options(nostack, preserves_flags)
            );
        }
        for &byte in &from[from.len() / STEP * STEP..] {
            core::arch::asm!(".arch_extension crc", "crc32cb {crc:w}, {crc:w}, {byte:w}", crc = inout(reg) crc, byte = in(reg) u32::from(byte),
                 options(nomem, nostack, preserves_flags));
            target.write(byte);
            target = target.add(1);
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
