//! Sampling what kind of code a guest runs, which helps to tell a dead guest from a quiet one.
//!
//! No trap path does anything for this. A loaded vCPU is sampled when its core is asked to reschedule, and any other
//! by its saved registers.

use core::sync::atomic::{AtomicBool, Ordering};

use crate::arch::enter::Frame;
use crate::guest::Guest;
use crate::psci::VcpuPower;

/// The bit of SPSR_EL2.M that is set for EL1, and clear for EL0 in either execution state.
const EL1: u64 = 1 << 2;

/// The kinds of code in which a guest's vCPUs were found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CodeSeen {
    /// EL1 in the lower half of the address space: UEFI and boot loaders, which are identity-mapped.
    pub firmware: bool,
    /// EL1 in the upper half.
    pub kernel: bool,
    /// EL0.
    pub user: bool,
}

/// A [`CodeSeen`] that all cores add to.
#[derive(Default)]
pub(super) struct CodeSampler {
    firmware: AtomicBool,
    kernel: AtomicBool,
    user: AtomicBool,
}

impl CodeSampler {
    #[inline]
    pub fn record(&self, frame: &Frame) {
        let seen = match (frame.pstate & EL1 != 0, frame.pc.cast_signed() < 0) {
            (false, _) => &self.user,
            (true, true) => &self.kernel,
            (true, false) => &self.firmware,
        };
        seen.store(true, Ordering::Relaxed);
    }

    fn take(&self) -> CodeSeen {
        CodeSeen {
            firmware: self.firmware.swap(false, Ordering::Relaxed),
            kernel: self.kernel.swap(false, Ordering::Relaxed),
            user: self.user.swap(false, Ordering::Relaxed),
        }
    }
}

impl Guest {
    /// Where its vCPUs were found since the last call. One that keeps its core is found only if that has rescheduled.
    #[cold]
    pub fn sample_code(&self) -> CodeSeen {
        for (index, vcpu) in self.vcpus.iter().enumerate() {
            if let Some(context) = vcpu.context.try_lock()
                && self.power(index) == VcpuPower::On
            {
                self.sampler.record(&context.frame);
            }
        }
        self.sampler.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exception_level_and_address_tell_the_kind_of_code() {
        let sampler = CodeSampler::default();
        for (pstate, pc, expected) in [
            (0x3c5, 0x4780_0000, [true, false, false]),
            (0x5, 0xffff_8000_0801_0000, [false, true, false]),
            (0x0, 0x40_0000, [false, false, true]),
            (0x10, 0x8000, [false, false, true]),
        ] {
            sampler.record(&Frame {
                x: [0; 31],
                pc,
                pstate,
            });
            let seen = sampler.take();
            assert_eq!([seen.firmware, seen.kernel, seen.user], expected);
        }
    }
}
