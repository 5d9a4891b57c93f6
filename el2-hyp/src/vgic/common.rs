//! Registers of GICv3's CPU interface that both groups of interrupts share. A core without ICH_HCR_EL2.TDIR can trap
//! writes of ICC_DIR_EL1 only together with these (ICH_HCR_EL2.TC; IHI 0069, 12.4), so they are then answered from what
//! the hardware's virtual interface holds.

/// One of them, besides those that always trap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Common {
    /// ICC_PMR_EL1
    PriorityMask,
    /// ICC_CTLR_EL1
    Control,
    /// ICC_RPR_EL1
    RunningPriority,
}

/// ICH_VMCR_EL2: VPMR, VEOIM, VCBPR.
const VPMR: u32 = 24;
const VEOIM: u32 = 9;
const VCBPR: u32 = 4;

/// ICC_RPR_EL1 with nothing active.
const IDLE: u64 = 0xff;

/// What the guest reads: from ICH_VMCR_EL2, ICH_VTR_EL2 and the active priorities of both groups, four registers each.
pub fn read(register: Common, vmcr: u64, vtr: u64, active: &[u64; 8]) -> u64 {
    match register {
        Common::PriorityMask => vmcr >> VPMR & 0xff,
        // CBPR, EOImode, PRIbits, IDbits, SEIS, A3V.
        Common::Control => {
            vmcr >> VCBPR & 1
                | (vmcr >> VEOIM & 1) << 1
                | (vtr >> 29 & 7) << 8
                | (vtr >> 23 & 7) << 11
                | (vtr >> 22 & 1) << 14
                | (vtr >> 21 & 1) << 15
        }
        Common::RunningPriority => {
            let unused = 7 - (vtr >> 26 & 7);
            let highest = (0..4).find_map(|at| {
                let levels = active[at] | active[at + 4];
                (levels != 0).then(|| at as u64 * 32 + u64::from(levels.trailing_zeros()))
            });
            highest.map_or(IDLE, |level| level << unused)
        }
    }
}

/// ICH_VMCR_EL2 after the guest has written `value`.
pub const fn write(register: Common, vmcr: u64, value: u64) -> u64 {
    match register {
        Common::PriorityMask => vmcr & !(0xff << VPMR) | (value & 0xff) << VPMR,
        Common::Control => {
            vmcr & !(1 << VCBPR | 1 << VEOIM) | (value & 1) << VCBPR | (value >> 1 & 1) << VEOIM
        }
        Common::RunningPriority => vmcr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Five bits of priority, all of which preempt; 16 bits of identifiers; A3V.
    const VTR: u64 = 4 << 29 | 4 << 26 | 1 << 21 | 1 << 19 | 3;

    #[test]
    fn the_highest_active_priority_of_both_groups_runs() {
        let read = |active: [u64; 8]| read(Common::RunningPriority, 0, VTR, &active);
        assert_eq!(read([0; 8]), 0xff);
        assert_eq!(read([1 << 20, 0, 0, 0, 0, 0, 0, 0]), 0xa0);
        assert_eq!(read([1 << 20, 0, 0, 0, 1 << 4, 0, 0, 0]), 0x20);
    }

    #[test]
    fn control_tells_what_the_hardware_has() {
        let vmcr = write(Common::Control, 0, 0b10);
        let read = read(Common::Control, vmcr, VTR, &[0; 8]);
        assert_eq!(read, 0b10 | 4 << 8 | 1 << 15);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_and_nothing_else_changes(vmcr: u32, mask: u8, control in 0_u64..4) {
            let vmcr = u64::from(vmcr);
            let masked = write(Common::PriorityMask, vmcr, mask.into());
            prop_assert_eq!(read(Common::PriorityMask, masked, VTR, &[0; 8]), u64::from(mask));
            prop_assert_eq!(read(Common::Control, masked, VTR, &[0; 8]), read(Common::Control, vmcr, VTR, &[0; 8]));
            let controlled = write(Common::Control, masked, control);
            prop_assert_eq!(read(Common::Control, controlled, VTR, &[0; 8]) & 3, control);
            prop_assert_eq!(read(Common::PriorityMask, controlled, VTR, &[0; 8]), u64::from(mask));
            prop_assert_eq!(write(Common::RunningPriority, vmcr, mask.into()), vmcr);
        }
    }
}
