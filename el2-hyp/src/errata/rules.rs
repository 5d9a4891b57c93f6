//! What a core's registers say that EL2 has to do, or leave, on that core. Each rule has its source, and says whom it
//! concerns.
//!
//! | rule | concerns |
//! |---|---|
//! | [`traps_deactivation_alone`] | GICv3: all cores without ICH_HCR_EL2.TDIR |
//! | [`owns_memory_partitions`] | cores with MPAM, below firmware |
//! | [`has_left_error`] | every core that comes up |
//! | [`is_same_kind`] | boards with cores of two kinds |
//!
//! Those that a board's device tree decides stand where it is read, in `platform::tree`: counters that err, a GICv2
//! whose tree names one page, a maintenance interrupt that it does not name.

/// Whether a guest's writes of ICC_DIR_EL1 can trap alone (ICH_HCR_EL2.TDIR), by ICH_VTR_EL2.TDS; else they trap with
/// the other registers of both groups (TC).
///
/// Source: IHI 0069, 12.4.
pub const fn traps_deactivation_alone(vtr: u64) -> bool {
    vtr & 1 << 19 != 0
}

/// Whether MPAM2_EL2 is EL2's to write, by ID_AA64PFR0_EL1. Firmware that does not know the feature leaves
/// MPAM3_EL3.TRAPLOWER as the reset has it: then an access would end in EL3, where nobody expects it. So it is left
/// alone where there is an EL3; a guest could then mislabel its own memory traffic.
///
/// Source: DDI 0598, MPAM3_EL3.
pub const fn owns_memory_partitions(pfr0: u64) -> bool {
    let (mpam, el3) = (pfr0 >> 40 & 15, pfr0 >> 12 & 15);
    mpam != 0 && el3 == 0
}

/// Whether a physical SError waits that nobody here has caused, by ISR_EL1.A of a core that has just come up: it would
/// end the first guest there.
///
/// Source: DDI 0487, ISR_EL1.
pub const fn has_left_error(isr: u64) -> bool {
    isr & 1 << 8 != 0
}

/// Whether a core is of the boot core's kind, by MIDR_EL1 of both. Guests have been told of that one's features, cache
/// lines and faults, and would stumble on a core that differs.
pub const fn is_same_kind(boot: u64, other: u64) -> bool {
    boot == other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deactivation_traps_alone_where_the_core_says_so() {
        // Four list registers, and five bits each of priority and preemption.
        const VTR: u64 = 3 | 4 << 26 | 4 << 29;
        const TDS: u64 = 1 << 19;
        assert!(traps_deactivation_alone(VTR | TDS));
        assert!(!traps_deactivation_alone(VTR | !TDS & 0xffff_ffff));
    }

    #[test]
    fn memory_partitions_are_left_to_firmware() {
        const MPAM: u64 = 1 << 40;
        const EL3: u64 = 1 << 12;
        let cases = [(0, false), (EL3, false), (MPAM, true), (MPAM | EL3, false)];
        for (pfr0, expected) in cases {
            assert_eq!(owns_memory_partitions(pfr0), expected, "{pfr0:x}");
        }
    }

    #[test]
    fn an_error_that_waits_is_told_from_interrupts() {
        // ISR_EL1: A; I and F.
        assert!(has_left_error(1 << 8));
        assert!(!has_left_error(0b11 << 6));
    }

    #[test]
    fn a_little_core_is_another_kind_than_a_big_one() {
        const A53: u64 = 0x410f_d034;
        const A72: u64 = 0x410f_d083;
        assert!(is_same_kind(A53, A53));
        assert!(!is_same_kind(A53, A72) && !is_same_kind(A72, A53));
    }
}
