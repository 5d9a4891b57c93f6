//! Workarounds that are a bit of CPUACTLR_EL1, on a Cortex-A57 or A72.
//!
//! They are firmware's job, but the Raspberry Pi's stock stub sets none. EL2 can always read the register. A write
//! traps to EL3 unless ACTLR_EL3 allows it, which EL2 cannot read, and such a trap may never return. So EL2 writes only
//! where it has [evidence](may_write) that it may.

use core::fmt;

use super::{CORTEX_A57, CORTEX_A72, part_of_arm, revision};

/// A bit of the register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workaround {
    /// Cortex-A72 erratum 859971: an instruction prefetch from execute-never memory can deadlock the core or corrupt
    /// data. The bit disables the prefetcher.
    InstructionPrefetch,
    /// Spectre v4. The bit keeps loads from passing earlier stores, at all exception levels.
    StoreBypass,
}

impl Workaround {
    /// Whether a core with this MIDR_EL1 has the problem and the bit.
    pub fn applies_to(self, midr: u64) -> bool {
        let part = part_of_arm(midr);
        match self {
            Self::InstructionPrefetch => part == Some(CORTEX_A72) && revision(midr) <= (0, 3),
            Self::StoreBypass => matches!(part, Some(CORTEX_A57 | CORTEX_A72)),
        }
    }

    /// Sets the bit if it is clear and writing is allowed. `read` and `write` access the register.
    pub fn apply(
        self,
        may_write: bool,
        read: impl Fn() -> u64,
        write: impl FnOnce(u64),
    ) -> Outcome {
        let bit = match self {
            Self::InstructionPrefetch => 1 << 32,
            Self::StoreBypass => 1 << 55,
        };
        if read() & bit != 0 {
            return Outcome::SetByFirmware;
        }
        if !may_write {
            return Outcome::NotAllowed;
        }
        write(read() | bit);
        match read() & bit {
            0 => Outcome::Ignored,
            _ => Outcome::Set,
        }
    }
}

/// What became of a [`Workaround`] on one core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The bit was set already.
    SetByFirmware,
    /// EL2 has set it.
    Set,
    /// It is clear, and a write might trap.
    NotAllowed,
    /// It is still clear after a write, as on an emulator.
    Ignored,
}

impl Outcome {
    /// Whether the bit is set.
    pub fn is_in_force(self) -> bool {
        matches!(self, Self::SetByFirmware | Self::Set)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SetByFirmware => "applied by the firmware",
            Self::Set => "applied",
            Self::NotAllowed => "not applied, since the firmware may trap writes to CPUACTLR_EL1",
            Self::Ignored => "not applied, since this core ignores CPUACTLR_EL1, as emulators do",
        })
    }
}

/// Whether EL2 may write the register, on a core with this ID_AA64PFR0_EL1. That is so if there is no EL3, or if
/// `stub`, the instructions that a Raspberry Pi has run there, sets bit 0 of ACTLR_EL3.
pub fn may_write(pfr0: u64, stub: &[u32]) -> bool {
    /// `movz x0, #1`, and the other bits of its immediate.
    const MOVE_ODD: u32 = 0xd280_0020;
    const HIGHER_BITS: u32 = 0xfffe << 5;
    /// `msr actlr_el3, x0`.
    const WRITE_ACTLR_EL3: u32 = 0xd51e_1020;
    let has_el3 = pfr0 >> 12 & 15 != 0;
    let grants = |pair: &[u32]| pair[0] & !HIGHER_BITS == MOVE_ODD && pair[1] == WRITE_ACTLR_EL3;
    !has_el3 || stub.windows(2).any(grants)
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;

    use super::*;
    use Workaround::{InstructionPrefetch, StoreBypass};

    #[test]
    fn each_applies_to_the_cores_that_have_it() {
        let cases = [
            (0x410f_d083, [true, true]),   // Cortex-A72 r0p3, a Raspberry Pi 4's
            (0x411f_d080, [false, true]),  // Cortex-A72 r1p0
            (0x411f_d070, [false, true]),  // Cortex-A57
            (0x410f_d034, [false, false]), // Cortex-A53
            (0x414f_d0b1, [false, false]), // Cortex-A76
        ];
        for (midr, expected) in cases {
            let found = [InstructionPrefetch, StoreBypass].map(|it| it.applies_to(midr));
            assert_eq!(found, expected, "{midr:x}");
        }
    }

    #[test]
    fn a_bit_is_written_only_if_it_is_clear_and_that_is_allowed() {
        let traps = |_| panic!("the write traps");
        let apply = |may_write, value| InstructionPrefetch.apply(may_write, || value, traps);
        assert_eq!(apply(false, 0), Outcome::NotAllowed);
        assert_eq!(apply(false, 1 << 32), Outcome::SetByFirmware);
        assert_eq!(apply(true, 1 << 32), Outcome::SetByFirmware);
        assert_eq!(StoreBypass.apply(true, || 0, |_| ()), Outcome::Ignored);
        let register = Cell::new(1 << 44);
        for it in [InstructionPrefetch, StoreBypass] {
            let outcome = it.apply(true, || register.get(), |value| register.set(value));
            assert_eq!(outcome, Outcome::Set);
        }
        assert_eq!(register.get(), 1 << 55 | 1 << 44 | 1 << 32);
    }

    #[test]
    fn writing_needs_a_core_without_el3_or_a_stub_that_allows_it() {
        const WITH_EL3: u64 = 0x2222;
        let stub = |value: u32| [0xd503_201f, 0xd280_0000 | value << 5, 0xd51e_1020];
        assert!(may_write(0x0222, &[]));
        assert!(!may_write(WITH_EL3, &[]));
        // The stock stub writes 0x73.
        assert!(may_write(WITH_EL3, &stub(0x73)));
        assert!(!may_write(WITH_EL3, &stub(0x72)));
        assert!(!may_write(WITH_EL3, &stub(0x73)[..2]));
    }
}
