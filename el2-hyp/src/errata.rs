//! Faults of cores that EL2 works around only where a core has them. What costs nearly nothing is done on every core,
//! and stands where it is done; `docs/internals/hypervisor.md` has a table of both.
//!
//! [`spectre`] has those by which one program learns of another's memory, and against which a board's firmware may have
//! a call. [`auxiliary`] has those that a bit of the core's auxiliary control register cures. [`rules`] are no faults:
//! what the manuals ask of EL2 on some cores.

pub mod auxiliary;
pub mod rules;
pub mod spectre;

/// What a core with a fault needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cure {
    /// An invalidation of translations is done twice, each with its barrier: the first may be over before another
    /// core's use of what it invalidates is.
    RepeatInvalidation,
}

/// A revision of a core: its `r` and `p`, in this order.
type Revision = (u8, u8);

/// A fault of some cores.
#[derive(Clone, Copy, Debug)]
pub struct Erratum {
    /// Its number in Arm's errata notice of the core.
    pub number: u32,
    /// MIDR_EL1.PartNum of the core, which is one of Arm's.
    part: u16,
    /// The first revision and the last one that have it.
    revisions: (Revision, Revision),
    /// What is done.
    cure: Cure,
}

/// All revisions of a core.
const ALL: (Revision, Revision) = ((0, 0), (15, 15));

/// The faults that are asked for.
pub const ERRATA: [Erratum; 3] = [
    Erratum {
        number: 2_441_007,
        part: 0xd05, // Cortex-A55
        revisions: ALL,
        cure: Cure::RepeatInvalidation,
    },
    Erratum {
        number: 1_286_807,
        part: 0xd0b, // Cortex-A76
        revisions: ((0, 0), (3, 0)),
        cure: Cure::RepeatInvalidation,
    },
    Erratum {
        number: 2_441_009,
        part: 0xd46, // Cortex-A510
        revisions: ((0, 0), (1, 1)),
        cure: Cure::RepeatInvalidation,
    },
];

impl Erratum {
    /// Whether a core with this MIDR_EL1 has it.
    fn concerns(&self, midr: u64) -> bool {
        let (first, last) = self.revisions;
        part_of_arm(midr) == Some(self.part) && (first..=last).contains(&revision(midr))
    }
}

/// MIDR_EL1.PartNum of the cores that have their workarounds in common.
const CORTEX_A57: u16 = 0xd07;
const CORTEX_A72: u16 = 0xd08;

/// MIDR_EL1.Variant and Revision.
fn revision(midr: u64) -> Revision {
    ((midr >> 20 & 15) as u8, (midr & 15) as u8)
}

/// MIDR_EL1.PartNum of a core that is one of Arm's.
fn part_of_arm(midr: u64) -> Option<u16> {
    /// MIDR_EL1.Implementer.
    const ARM: u64 = 0x41;
    (midr >> 24 & 0xff == ARM).then_some((midr >> 4 & 0xfff) as u16)
}

/// Whether a core with this MIDR_EL1 needs that.
#[must_use]
pub fn needs(midr: u64, cure: Cure) -> bool {
    let mut errata = ERRATA.iter().filter(|erratum| erratum.cure == cure);
    errata.any(|erratum| erratum.concerns(midr))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MIDR_EL1 of a revision of one of Arm's cores.
    fn midr(part: u64, (r, p): (u64, u64)) -> u64 {
        0x41 << 24 | r << 20 | 15 << 16 | part << 4 | p
    }

    #[test]
    fn each_applies_to_the_revisions_that_have_it() {
        let cases = [
            (0xd05, (0, 0), true), // Cortex-A55
            (0xd05, (2, 0), true),
            (0xd0b, (0, 0), true), // Cortex-A76
            (0xd0b, (3, 0), true),
            (0xd0b, (3, 1), false),
            (0xd0b, (4, 1), false), // a Raspberry Pi 5's
            (0xd46, (1, 1), true),  // Cortex-A510
            (0xd46, (1, 2), false),
            (0xd08, (0, 3), false), // Cortex-A72, a Raspberry Pi 4's
        ];
        for (part, revision, expected) in cases {
            let found = needs(midr(part, revision), Cure::RepeatInvalidation);
            assert_eq!(found, expected, "{part:x} {revision:?}");
        }
        let other = midr(0xd05, (0, 0)) & !(0xff << 24) | 0x51 << 24;
        assert!(!needs(other, Cure::RepeatInvalidation), "not one of Arm's");
    }
}
