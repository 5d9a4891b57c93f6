//! The floating-point and SIMD registers, which stay in the machine like all of EL1's state.

/// The floating-point and SIMD registers. They are the guest's for as long as its vCPU is loaded: EL2 is compiled
/// without them, and the routines of [`vector`] restore those that they use.
#[derive(Clone, Debug)]
#[repr(C, align(16))]
pub struct FpRegisters {
    /// q0 to q31.
    pub q: [u128; 32],
    /// FPSR and FPCR.
    pub status: [u64; 2],
}

#[cfg(not(target_os = "none"))]
use super::model::{hearth_fp_restore, hearth_fp_save};
#[cfg(target_os = "none")]
// SAFETY: `fp.S` defines both with these signatures.
unsafe extern "C" {
    fn hearth_fp_save(to: *mut FpRegisters);
    fn hearth_fp_restore(from: *const FpRegisters);
}

#[cfg(target_os = "none")]
core::arch::global_asm!(include_str!("fp.S"));

impl FpRegisters {
    /// All zero.
    pub const fn reset() -> Self {
        Self {
            q: [0; 32],
            status: [0; 2],
        }
    }

    /// Copies the machine's registers here.
    pub fn save(&mut self) {
        // SAFETY: fp.S stores 32 quad words and two double words, the layout of this type.
        unsafe { hearth_fp_save(self) }
    }

    /// Copies these values to the machine's registers.
    ///
    /// # Safety
    /// No other vCPU's FP state is in the machine unsaved.
    pub unsafe fn restore(&self) {
        // SAFETY: fp.S reads the layout of this type; EL2 keeps nothing in these registers (softfloat).
        unsafe { hearth_fp_restore(self) }
    }
}
