//! Cache maintenance by address, for devices that go past the caches.
//!
//! A line is the unit: bytes that share one with a device's buffer are lost, or written over the device's. So a buffer
//! that a device writes to begins and ends on a multiple of [`LINE_BYTES`]. Who maintains
//! [waits](crate::dma::barrier::complete) once for many ranges.

/// No core that is supported has longer cache lines.
pub const LINE_BYTES: u64 = 128;

/// How long the shortest line of the cores' caches is, bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lines(u64);

impl Lines {
    /// This core's (CTR_EL0.DminLine). All cores that are used are of one kind.
    pub fn shortest() -> Self {
        #[cfg(target_arch = "aarch64")]
        {
            let ctr: u64;
            // SAFETY: reading an ID register has no effect.
            unsafe {
                core::arch::asm!("mrs {}, ctr_el0", out(reg) ctr, options(nomem, nostack, preserves_flags))
            };
            Self(4 << (ctr >> 16 & 15))
        }
        #[cfg(not(target_arch = "aarch64"))]
        Self(64)
    }

    /// Bytes of a line.
    pub const fn bytes(self) -> u64 {
        self.0
    }
}

/// Has each line that holds a part of a range maintained.
macro_rules! maintain {
    ($instruction:literal, $at:expr, $bytes:expr, $lines:expr) => {{
        let (at, step): (u64, u64) = ($at, $lines.0);
        let end = at + $bytes;
        let mut _line = at & !(step - 1);
        // Eight lines a turn: a page has 64.
        #[cfg(target_arch = "aarch64")]
        while _line + 7 * step < end {
            // SAFETY: as below.
            unsafe {
                core::arch::asm!(
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    concat!("dc ", $instruction, ", {a}"), "add {a}, {a}, {s}",
                    a = inout(reg) _line, s = in(reg) step, options(nostack, preserves_flags)
                );
            }
        }
        while _line < end {
            #[cfg(target_arch = "aarch64")]
            // SAFETY: maintenance by address of memory that is mapped, else this is a fault of the caller's; who
            // invalidates has promised that nothing is lost.
            unsafe {
                core::arch::asm!(concat!("dc ", $instruction, ", {}"), in(reg) _line, options(nostack, preserves_flags))
            };
            _line += step;
        }
    }};
}

/// Writes back the lines of a range that a core has changed.
#[inline(always)]
pub fn clean(at: u64, bytes: u64, lines: Lines) {
    maintain!("cvac", at, bytes, lines);
}

/// Forgets the lines of a range: a core may have read ahead while a device wrote there. The caller
/// [waits](crate::dma::barrier::complete) before it reads the range.
///
/// # Safety
/// The range is memory, no reference to it lives, and no core has written to its lines since they were
/// [cleaned](clean): that would be lost.
#[inline(always)]
pub unsafe fn invalidate(at: u64, bytes: u64, lines: Lines) {
    maintain!("ivac", at, bytes, lines);
}
