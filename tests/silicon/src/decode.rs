//! The instructions that maintain caches and TLBs, or change who sees them (Arm ARM DDI 0487, C5 and C6).

use crate::machine::Register;
use crate::rules::stage2::Invalidation;

/// What an instruction does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Cleans a data line to the point of unification.
    CleanToUnification,
    /// Cleans a data line to the point of coherency.
    Clean,
    /// Cleans and invalidates a data line.
    CleanAndInvalidate,
    /// Invalidates a data line.
    Invalidate,
    /// Zeroes a data line. QEMU reports no store for that.
    Zero,
    /// Invalidates a line in every core's instruction cache.
    InvalidateCodeLine,
    /// Invalidates this core's instruction cache.
    InvalidateLocalCode,
    /// Invalidates every core's instruction cache.
    InvalidateAllCode,
    /// Invalidates entries in every core's TLB.
    InvalidateTlb(Invalidation),
    /// Waits until this core's stores are visible to all cores.
    StoreBarrier,
    /// Waits until this core's accesses and maintenance are complete on all cores.
    InnerBarrier,
    /// Waits until they are also complete for devices, and for accesses that bypass the caches.
    OuterBarrier,
    /// Writes SCTLR_EL1.
    SetGuestControl,
    /// Writes SCTLR_EL2.
    SetControl,
    /// Returns from an exception.
    Return,
    /// Waits for an interrupt.
    Wait,
}

/// The field of an instruction that names its operand's register.
const OPERAND: u32 = 31;

/// Each instruction's name, its word with register 0 as the operand, and what it does. Barriers and TLB invalidations
/// that reach only one core are absent, since a vCPU may run on any.
const KNOWN: [(&str, u32, Operation); 22] = {
    use Operation::*;
    [
        ("dc-cvau", 0xd50b_7b20, CleanToUnification),
        ("dc-cvac", 0xd50b_7a20, Clean),
        ("dc-civac", 0xd50b_7e20, CleanAndInvalidate),
        ("dc-ivac", 0xd508_7620, Invalidate),
        ("dc-zva", 0xd50b_7420, Zero),
        ("ic-ivau", 0xd50b_7520, InvalidateCodeLine),
        ("ic-iallu", 0xd508_7500, InvalidateLocalCode),
        ("ic-ialluis", 0xd508_7100, InvalidateAllCode),
        (
            "tlbi-ipas2e1is",
            0xd50c_8020,
            InvalidateTlb(Invalidation::Address),
        ),
        (
            "tlbi-ipas2le1is",
            0xd50c_80a0,
            InvalidateTlb(Invalidation::Address),
        ),
        (
            "tlbi-vmalle1is",
            0xd508_8300,
            InvalidateTlb(Invalidation::Combined),
        ),
        (
            "tlbi-vmalls12e1is",
            0xd50c_83c0,
            InvalidateTlb(Invalidation::Guest),
        ),
        ("dsb-oshst", 0xd503_3280, StoreBarrier),
        ("dsb-ishst", 0xd503_3a80, StoreBarrier),
        ("dsb-st", 0xd503_3e80, StoreBarrier),
        ("dsb-osh", 0xd503_3380, OuterBarrier),
        ("dsb-ish", 0xd503_3b80, InnerBarrier),
        ("dsb-sy", 0xd503_3f80, OuterBarrier),
        ("msr-sctlr_el1", 0xd518_1000, SetGuestControl),
        ("msr-sctlr_el2", 0xd51c_1000, SetControl),
        ("eret", 0xd69f_03e0, Return),
        ("wfi", 0xd503_2060, Wait),
    ]
};

/// An instruction that matters to a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instruction {
    /// Its mnemonic, as the option `ignore` takes it.
    pub name: &'static str,
    /// What it does.
    pub operation: Operation,
    /// The register that holds its operand, if it has one.
    pub operand: Register,
}

impl Instruction {
    /// Decodes an instruction word.
    pub fn decode(word: u32) -> Option<Self> {
        let &(name, _, operation) = KNOWN.iter().find(|it| it.1 == word & !OPERAND)?;
        let operand = Register::X((word & OPERAND) as u8);
        Some(Self {
            name,
            operation,
            operand,
        })
    }

    /// The instruction of that name, with register 0 as its operand.
    pub fn named(name: &str) -> Option<Self> {
        Self::decode(KNOWN.iter().find(|it| it.0 == name)?.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_from_an_assembler_are_decoded() {
        let name = |word| Instruction::decode(word).map(|it| (it.name, it.operand));
        assert_eq!(name(0xd50b_7e29), Some(("dc-civac", Register::X(9))));
        assert_eq!(name(0xd50c_8028), Some(("tlbi-ipas2e1is", Register::X(8))));
        assert_eq!(name(0xd503_3f9f), Some(("dsb-sy", Register::X(31))));
        // `dsb nsh`, `dmb sy` and `tlbi ipas2e1, x8` complete nothing on other cores.
        assert_eq!([0xd503_379f, 0xd503_3fbf, 0xd50c_8428].map(name), [None; 3]);
    }
}
