//! Into a guest and back.

use super::regs;
use crate::exit;
use crate::inject::{MODE_AARCH32, STEP};

#[cfg(target_os = "none")]
core::arch::global_asm!(include_str!("enter.S"));

/// The registers that every exit stores and every entry loads. `enter.S` knows the layout.
#[derive(Clone, Debug)]
#[repr(C)]
pub struct Frame {
    /// x0 to x30.
    pub x: [u64; 31],
    /// Where the guest goes on.
    pub pc: u64,
    /// The guest's PSTATE, in the form of SPSR_EL2.
    pub pstate: u64,
}

impl Frame {
    /// Goes past the instruction at which the guest stands, and for which it came. A guest may stand at the very end of
    /// its address space. One that steps has done its step.
    #[inline(always)]
    pub fn skip(&mut self) {
        // Bit by bit: each is one instruction.
        if self.pstate & MODE_AARCH32 == 0 && self.pstate & STEP == 0 {
            self.pc = self.pc.wrapping_add(4);
        } else {
            self.skip_rarely();
        }
    }

    #[cold]
    fn skip_rarely(&mut self) {
        self.pstate &= !STEP;
        if self.pstate & MODE_AARCH32 == 0 {
            self.pc = self.pc.wrapping_add(4);
        } else {
            (self.pc, self.pstate) = exit::past_aarch32(regs::syndrome(), self.pc, self.pstate);
        }
    }
}

const _: () = assert!(core::mem::offset_of!(Frame, pc) == 31 * 8);
const _: () = assert!(core::mem::offset_of!(Frame, pstate) == 32 * 8);

/// By which vector the guest came back. `enter.S` knows the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Vector {
    /// A synchronous exception: ESR_EL2 says which.
    Synchronous = 0,
    /// An interrupt waits at the physical GIC, unacknowledged. Group 0 of a GIC without security comes as an FIQ.
    Interrupt = 1,
    /// A physical SError.
    SystemError = 2,
}

#[cfg(not(target_os = "none"))]
use super::model::{hearth_enter, hearth_take_error};
#[cfg(target_os = "none")]
// SAFETY: `enter.S` defines them with these signatures, and returns only the numbers of the three variants.
unsafe extern "C" {
    fn hearth_enter(frame: *mut Frame) -> Vector;
    fn hearth_take_error();
}

/// Runs the loaded vCPU until its next exit.
///
/// # Safety
/// This core's EL1 and stage 2 registers hold the state of the vCPU whose frame this is, and `frame.pstate` names EL1
/// or EL0, never EL2.
pub unsafe fn enter(frame: &mut Frame) -> Vector {
    // SAFETY: hearth_enter keeps to the procedure call standard and touches nothing but the frame and its own stack;
    // that the guest's state is loaded is the caller's promise.
    unsafe { hearth_enter(frame) }
}

/// Waits for this core's accesses to complete. If an SError is pending then, takes it and returns its syndrome.
///
/// An SError is asynchronous and EL2 masks it, so it would otherwise hit whichever guest is entered next. This is
/// called where the core passes from a guest's work to the board's. The last exit must have been handled, since its
/// syndrome is lost.
#[inline]
pub fn take_error() -> Option<u64> {
    // SAFETY: two barriers. Without the second, the core could read ISR_EL1 before the first has completed.
    unsafe {
        instruction!("dsb sy");
        instruction!("isb");
    }
    take_pending_error()
}

/// Like [`take_error`], but does not wait for accesses that are in flight.
#[inline]
pub fn take_pending_error() -> Option<u64> {
    regs::error_waits().then(|| {
        // SAFETY: the function changes only EL2's exception registers, which every entry loads from the frame.
        unsafe { hearth_take_error() };
        regs::syndrome()
    })
}
