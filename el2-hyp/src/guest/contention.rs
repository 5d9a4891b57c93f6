//! Locks of a guest whose vCPUs share a core: which vCPU may hold one, and which spins for one.
//! [`sched::contention`](crate::sched) has what follows.
//!
//! Linux waits for a lock by WFE, which traps while vCPUs outnumber cores, and in other places by YIELD, which never
//! does. An emulator may trap neither. So a core that shares looks from time to time where its guest is, too.

use crate::addr::Ipa;
use crate::arch::regs;
use crate::guest::Guest;
use crate::host::Host;
use crate::vcpu::Context;

/// WFE and YIELD, as instructions.
const WAITS: [u32; 2] = [0xd503_205f, 0xd503_203f];
/// A loop around one of them has so many instructions before and behind it at most.
const REACH: u64 = 4;
/// Bytes of an instruction, and of the least page.
const INSTRUCTION: u64 = 4;
const PAGE: u64 = 4096;

/// SPSR_EL2.I, and M\[3:2\] for EL1.
const MASKED: u64 = 1 << 7;
const EL1: u64 = 1 << 2;

impl Guest {
    /// Whether the vCPU may hold a lock that others of its guest want: its kernel takes no interrupts.
    pub(super) fn may_hold_lock(&self, context: &Context) -> bool {
        self.vcpus.len() > 1 && context.frame.pstate & (MASKED | EL1) == MASKED | EL1
    }

    /// Whether the loaded vCPU, which was interrupted, waits for another one in a loop.
    pub(super) fn is_spinning<H: Host>(&self, host: &H, context: &Context) -> bool {
        if self.vcpus.len() == 1 || !host.is_shared() {
            return false;
        }
        let pc = context.frame.pc;
        regs::translate(pc).is_some_and(|at| self.waits_near(at))
    }

    /// Whether one of the instructions around `at`, in its page, is one of [`WAITS`].
    fn waits_near(&self, at: Ipa) -> bool {
        let page = at.0 & !(PAGE - 1);
        let from = at.0.saturating_sub(REACH * INSTRUCTION).max(page);
        let to = (at.0 + REACH * INSTRUCTION).min(page + PAGE - INSTRUCTION);
        (from..=to)
            .step_by(INSTRUCTION as usize)
            .any(|at| matches!(self.memory.load_u32(Ipa(at)), Ok(word) if WAITS.contains(&word)))
    }
}
