//! The generic timer as EL2 sees it (Arm ARM D12): the counter, EL1's virtual timer, EL2's own timer.

use crate::clock;

/// The physical counter, in ticks.
pub fn now() -> u64 {
    // SAFETY: reading the counter has no effect; the barrier keeps it from being read early.
    unsafe {
        instruction!("isb");
        mrs!("cntpct_el0")
    }
}

/// Ticks per second.
pub fn frequency() -> u64 {
    // SAFETY: reading CNTFRQ_EL0 has no effect.
    unsafe { mrs!("cntfrq_el0") }
}

/// So many microseconds in ticks.
pub fn ticks(microseconds: u64) -> u64 {
    clock::ticks(microseconds, hertz())
}

/// So many ticks in microseconds.
pub fn microseconds(ticks: u64) -> u64 {
    clock::microseconds(ticks, hertz())
}

/// [`frequency`], in the 32 bits that the architecture has for it.
fn hertz() -> u32 {
    frequency() as u32
}

/// CNTx_CTL.ENABLE and IMASK: the timer is on, its interrupt is masked.
pub const ENABLE: u64 = 1 << 0;
/// See [`ENABLE`].
pub const MASKED: u64 = 1 << 1;
/// CNTx_CTL.ISTATUS: the timer is due.
const MET: u64 = 1 << 2;

/// EL1's virtual timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VirtualTimer {
    /// CNTV_CTL_EL0, without ISTATUS.
    pub control: u64,
    /// CNTV_CVAL_EL0, in ticks of the guest's virtual counter.
    pub compare: u64,
}

impl VirtualTimer {
    /// Off.
    pub const fn reset() -> Self {
        Self {
            control: 0,
            compare: 0,
        }
    }

    /// Takes the timer out of the machine: reads it and turns it off.
    pub fn unload() -> Self {
        let current = Self::current();
        // SAFETY: the virtual timer is the guest's alone.
        unsafe {
            msr!("cntv_ctl_el0", 0);
            instruction!("isb");
        }
        current
    }

    /// The timer as it is in the machine.
    pub fn current() -> Self {
        // SAFETY: reading the virtual timer has no effect.
        let (control, compare) = unsafe { (mrs!("cntv_ctl_el0"), mrs!("cntv_cval_el0")) };
        Self {
            control: control & (ENABLE | MASKED),
            compare,
        }
    }

    /// Whether the timer in the machine asserts its interrupt: it is on, not masked, and its condition is met
    /// (ISTATUS).
    #[inline(always)]
    pub fn line() -> bool {
        // SAFETY: reading the virtual timer has no effect.
        let control = unsafe { mrs!("cntv_ctl_el0") };
        control & (ENABLE | MASKED | MET) == ENABLE | MET
    }

    /// Puts the timer into the machine, with the guest's offset from the physical counter.
    pub fn load(self, offset: u64) {
        // SAFETY: the virtual timer is the guest's alone. The value is compared before the timer is on.
        unsafe {
            msr!("cntvoff_el2", offset);
            msr!("cntv_cval_el0", self.compare);
            instruction!("isb");
            msr!("cntv_ctl_el0", self.control);
        }
    }

    /// Whether this machine's timer misses its time while the virtual counter is ahead of the physical one. QEMU's does
    /// since 8.1.4: it takes the sum of that time and the offset for an overflow. No guest's timer is in the machine.
    pub fn misses_when_ahead() -> bool {
        const AHEAD: u64 = 1 << 40;
        let mut span = ticks(10).max(1);
        let due = loop {
            let due = now() + span;
            let probe = Self {
                control: ENABLE | MASKED,
                compare: due + AHEAD,
            };
            probe.load(AHEAD.wrapping_neg());
            // A time that has passed when it is set is never missed.
            if now() < due {
                break due;
            }
            span *= 2;
        };
        while now() <= due {}
        // SAFETY: reading the virtual timer has no effect.
        let is_met = unsafe { mrs!("cntv_ctl_el0") } & MET != 0;
        Self::reset().load(0);
        !is_met
    }

    /// Has such a machine look whether the timer in it is due. When it will interrupt, by the physical counter, if that
    /// is yet to come.
    pub fn prod() -> Option<u64> {
        let current = Self::current();
        // SAFETY: the timer gets the value that it has, and reading the offset has no effect.
        let offset = unsafe {
            msr!("cntv_cval_el0", current.compare);
            mrs!("cntvoff_el2")
        };
        let now = clock::Reading::new(now(), offset);
        let due = current.due().filter(|due| *due > now.virtual_count())?;
        Some(now.physical(due))
    }

    /// When the timer will interrupt, on the virtual counter; `None` if it will not.
    pub const fn due(self) -> Option<u64> {
        if self.control & (ENABLE | MASKED) == ENABLE {
            Some(self.compare)
        } else {
            None
        }
    }
}

/// Sets EL2's own timer to interrupt at `deadline` (physical counter), or not at all.
pub fn arm_el2(deadline: Option<u64>) {
    // SAFETY: EL2's timer is ours.
    unsafe {
        match deadline {
            Some(at) => {
                msr!("cnthp_cval_el2", at);
                msr!("cnthp_ctl_el2", ENABLE);
            }
            None => msr!("cnthp_ctl_el2", 0),
        }
    }
}

/// Makes EL2's timer fire by `deadline`, and keeps an earlier one.
pub fn arm_el2_by(deadline: u64) {
    // SAFETY: reading EL2's timer has no effect.
    let (control, armed) = unsafe { (mrs!("cnthp_ctl_el2"), mrs!("cnthp_cval_el2")) };
    if control & ENABLE == 0 || deadline < armed {
        arm_el2(Some(deadline));
    }
}
