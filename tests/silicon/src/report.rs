//! What was checked, and what was found.

use std::fmt;

/// Distinct violations that are described for each fault, by the image and by guests. Further ones are only counted.
const DESCRIBED: usize = 16;

/// A rule, in the order of its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// 1: nobody whose caches are off accesses memory that EL2 has left dirty.
    Uncached,
    /// 2: buffers pass between the cores and a device with cache maintenance.
    Dma,
    /// 3: code that EL2 has written reaches the instruction cache before a guest runs it.
    Code,
    /// 4: stage 2 changes by break-before-make, and with its invalidation.
    Stage2,
    /// 5: EL2 uses only instructions that a Raspberry Pi 4 has.
    Instructions,
}

const RULE_NAMES: [&str; 5] = ["uncached", "dma", "code", "stage2", "instructions"];

/// The address of an instruction: in the image, or in a guest. It fits the one word that QEMU passes to a callback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place(pub u64);

impl Place {
    /// Instructions are aligned, so the lowest bit is free.
    const IN_IMAGE: u64 = 1;

    /// At this distance from the image's first byte.
    pub const fn image(offset: u64) -> Self {
        Self(offset | Self::IN_IMAGE)
    }

    /// At this virtual address of a guest.
    pub const fn guest(address: u64) -> Self {
        Self(address & !Self::IN_IMAGE)
    }

    /// Whether it is EL2's.
    pub const fn is_image(self) -> bool {
        self.0 & Self::IN_IMAGE != 0
    }
}

impl fmt::Display for Place {
    /// Places in the image have the form that `hearth symbolize` resolves.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let space = if self.is_image() { "image+" } else { "guest " };
        write!(f, "{space}{:#x}", self.0 & !Self::IN_IMAGE)
    }
}

/// Two instructions that break a rule together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// What is wrong.
    pub fault: &'static str,
    /// The physical address concerned; for rule 4 the IPA, and for rule 5 the instruction word.
    pub subject: u64,
    /// What each instruction did, and where it is. The earlier one comes first.
    pub places: [(&'static str, Place); 2],
}

#[derive(Debug, Default)]
struct Tally {
    checked: u64,
    violations: u64,
    described: Vec<Violation>,
}

/// The result of a run so far.
#[derive(Debug, Default)]
pub struct Report([Tally; RULE_NAMES.len()]);

impl Report {
    /// Counts one access that a rule has checked.
    pub fn count(&mut self, rule: Rule) {
        self.0[rule as usize].checked += 1;
    }

    /// Records a violation.
    pub fn add(&mut self, violation: Violation) {
        let tally = &mut self.0[violation.rule as usize];
        tally.violations += 1;
        let is_known = |it: &Violation| it.places == violation.places;
        let kind = |it: &Violation| (it.fault, it.places[1].1.is_image());
        let alike = tally
            .described
            .iter()
            .filter(|it| kind(it) == kind(&violation));
        if !tally.described.iter().any(is_known) && alike.count() < DESCRIBED {
            tally.described.push(violation);
        }
    }

    /// The violations that are described.
    pub fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.0.iter().flat_map(|tally| &tally.described)
    }

    /// How many they are.
    pub fn described(&self) -> usize {
        self.0.iter().map(|tally| tally.described.len()).sum()
    }

    /// What is wrong in each of them.
    #[cfg(test)]
    pub fn faults(&self) -> Vec<&'static str> {
        self.violations().map(|it| it.fault).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, tally) in RULE_NAMES.iter().zip(&self.0) {
            let (checked, violations) = (tally.checked, tally.violations);
            writeln!(f, "rule {name}: {checked} checked, {violations} violations")?;
            for violation in &tally.described {
                writeln!(f, "  {} ({:#x})", violation.fault, violation.subject)?;
                for (action, place) in violation.places {
                    writeln!(f, "    {action} at {place}")?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_violation_is_described_once_with_both_places() {
        let mut report = Report::default();
        for subject in [0x40, 0x80] {
            report.count(Rule::Uncached);
            report.add(Violation {
                rule: Rule::Uncached,
                fault: "it is dirty",
                subject,
                places: [("written", Place::image(0x1a4)), ("read", Place::guest(8))],
            });
        }
        let expected = "rule uncached: 2 checked, 2 violations\n  it is dirty (0x40)\n    \
                        written at image+0x1a4\n    read at guest 0x8\nrule dma: 0 checked, 0 violations\n";
        assert!(report.to_string().starts_with(expected), "{report}");
    }
}
