//! Damage that a board has found on its disk since it booted, and what became of it.
//!
//! The board keeps a [`DamageLog`], and tools ask for it a [`DamagePage`] at a time. None of it is cluster state.

#[cfg(test)]
mod tests;

use core::ops::Range;

use heapless::Vec;

use crate::ids::{Micros, Span};
use crate::state::records::Name;
use crate::wire::codec::{choice, record};

/// The most findings that a board keeps.
pub const MAX_FINDINGS: usize = 60;
/// The most findings in one page.
pub const PAGE_FINDINGS: usize = 12;
/// The most bytes of an encoded page.
pub const MAX_BYTES: usize = 4 * 8 + 1 + 2 + PAGE_FINDINGS * FINDING_BYTES;
const FINDING_BYTES: usize = 4 + 1 + 2 + crate::manifest::Name::MAX_BYTES + 8 + 8 + 1 + 8;
/// Neighbouring blocks that are repaired within this time make one finding.
const MERGE_WINDOW: Span = Span::millis(60_000);

choice! {
    /// What was damaged.
    Subject {
        /// Consecutive 4 KiB blocks of a volume.
        Blocks = 0,
        /// One of the two copies of the volume table.
        TableCopy = 1,
        /// Both copies of the volume table.
        Table = 2,
        /// The journal.
        Journal = 3,
    }
}

choice! {
    /// What became of damage.
    Outcome {
        /// It is still there.
        Unrepaired = 0,
        /// The right bytes were written from another copy.
        Repaired = 1,
        /// It no longer matters: the blocks were overwritten, or their volume was removed.
        Superseded = 2,
    }
}

record! {
    /// One piece of damage.
    Finding {
        /// Unique within one boot of the board. A later finding has a higher number.
        number: u32,
        /// What was damaged.
        subject: Subject,
        /// The volume; empty unless the subject is [`Subject::Blocks`].
        volume: Name,
        /// The first block, counted from the start of the volume.
        first: u64,
        /// The number of blocks; 1 for other subjects.
        count: u64,
        /// What became of it.
        outcome: Outcome,
        /// When it came to that outcome, by the board's clock.
        at: Micros,
    }
}

record! {
    /// Totals since the board booted. A block, a table copy and the journal count as one each.
    #[derive(Copy, Default)]
    DamageTotals {
        /// All damage that was found.
        found: u64,
        /// The part of it that was repaired.
        repaired: u64,
        /// Reports of unrepaired damage that found the log full. They stand until the board reboots.
        unlisted: u64,
    }
}

record! {
    /// A part of a board's log.
    DamagePage {
        /// The board's clock when it answered.
        now: Micros,
        /// The totals.
        totals: DamageTotals,
        /// Whether there are findings after these.
        has_more: bool,
        /// The findings from the requested number on, in the order of their numbers.
        findings: Vec<Finding, PAGE_FINDINGS>,
    }
}

impl Finding {
    /// Its blocks.
    #[must_use]
    pub fn blocks(&self) -> Range<u64> {
        self.first..self.first.saturating_add(self.count)
    }

    fn is(&self, subject: Subject, volume: &str, outcome: Outcome) -> bool {
        (self.subject, self.outcome) == (subject, outcome) && self.volume == volume
    }
}

/// The damage of one board. When it is full, the oldest finding that needs no attention makes way.
#[derive(Clone, Debug, Default)]
pub struct DamageLog {
    /// In the order of their numbers.
    findings: Vec<Finding, MAX_FINDINGS>,
    totals: DamageTotals,
    next_number: u32,
}

impl DamageLog {
    /// An empty log.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            findings: Vec::new(),
            totals: DamageTotals {
                found: 0,
                repaired: 0,
                unlisted: 0,
            },
            next_number: 0,
        }
    }

    /// Records that a block is damaged. Returns false if that was known.
    pub fn block_damaged(&mut self, now: Micros, volume: &str, block: u64) -> bool {
        self.damaged(now, Subject::Blocks, volume, block)
    }

    /// Records that a block was repaired. Returns false if it was reported as damaged before.
    pub fn block_repaired(&mut self, now: Micros, volume: &str, block: u64) -> bool {
        let found = self.totals.found;
        self.repaired(now, Subject::Blocks, volume, block);
        self.totals.found > found
    }

    /// Records damage to the table or the journal, and whether it was repaired.
    pub fn metadata_damaged(&mut self, now: Micros, subject: Subject, is_repaired: bool) {
        match is_repaired {
            true => self.repaired(now, subject, "", 0),
            false => _ = self.damaged(now, subject, "", 0),
        }
    }

    /// Records that these blocks hold the right bytes now, or are gone.
    pub fn supersede(&mut self, now: Micros, volume: &str, blocks: Range<u64>) {
        while let Some(cleared) = self.clear(Subject::Blocks, volume, &blocks) {
            self.add(now, Subject::Blocks, volume, cleared, Outcome::Superseded);
        }
    }

    /// Follows an exchange of volumes: `name` is called `kept` now, and `other` is called `name`.
    pub fn exchange(&mut self, name: &str, other: &str, kept: &str) {
        for finding in &mut self.findings {
            let renamed = match finding.volume.as_str() {
                volume if volume == name => kept,
                volume if volume == other => name,
                _ => continue,
            };
            finding.volume = renamed.try_into().unwrap_or_default();
        }
    }

    /// Whether any block of a volume is listed as unrepaired.
    #[must_use]
    pub fn has_damaged_blocks(&self) -> bool {
        let mut findings = self.findings.iter();
        findings.any(|it| (it.subject, it.outcome) == (Subject::Blocks, Outcome::Unrepaired))
    }

    /// The findings whose number is at least `from`, as many as fit.
    #[must_use]
    pub fn page(&self, now: Micros, from: u32) -> DamagePage {
        let mut rest = self.findings.iter().filter(|it| it.number >= from);
        DamagePage {
            now,
            totals: self.totals,
            findings: rest.by_ref().take(PAGE_FINDINGS).cloned().collect(),
            has_more: rest.next().is_some(),
        }
    }

    fn is_damaged(&self, subject: Subject, volume: &str, block: u64) -> bool {
        let mut findings = self.findings.iter();
        findings
            .any(|it| it.is(subject, volume, Outcome::Unrepaired) && it.blocks().contains(&block))
    }

    fn damaged(&mut self, now: Micros, subject: Subject, volume: &str, block: u64) -> bool {
        if self.is_damaged(subject, volume, block) {
            return false;
        }
        self.totals.found += 1;
        let blocks = block..block.saturating_add(1);
        if !self.add(now, subject, volume, blocks, Outcome::Unrepaired) {
            self.totals.unlisted += 1;
        }
        true
    }

    fn repaired(&mut self, now: Micros, subject: Subject, volume: &str, block: u64) {
        self.totals.found += u64::from(!self.is_damaged(subject, volume, block));
        self.totals.repaired += 1;
        let blocks = block..block.saturating_add(1);
        self.clear(subject, volume, &blocks);
        self.add(now, subject, volume, blocks, Outcome::Repaired);
    }

    /// Takes `blocks` out of the first unrepaired finding that has some of them, and returns those.
    ///
    /// A finding that would have to be split while the log is full stays whole: too much is reported, never too little.
    fn clear(&mut self, subject: Subject, volume: &str, blocks: &Range<u64>) -> Option<Range<u64>> {
        let at = self.findings.iter().position(|it| {
            let its = it.blocks();
            it.is(subject, volume, Outcome::Unrepaired)
                && its.start.max(blocks.start) < its.end.min(blocks.end)
        })?;
        let finding = self.findings[at].clone();
        let its = finding.blocks();
        let cleared = its.start.max(blocks.start)..its.end.min(blocks.end);
        let (before, after) = (its.start..cleared.start, cleared.end..its.end);
        let kept = match (before.is_empty(), after.is_empty()) {
            (true, true) => {
                self.findings.remove(at);
                return Some(cleared);
            }
            (false, true) => before,
            (true, false) => after,
            (false, false) => {
                let tail = Finding {
                    first: after.start,
                    count: after.end - after.start,
                    ..finding
                };
                self.push(tail).then_some(before)?
            }
        };
        // Making room for the tail may have moved it.
        let mut findings = self.findings.iter_mut();
        let head = findings.find(|it| it.number == finding.number)?;
        (head.first, head.count) = (kept.start, kept.end - kept.start);
        Some(cleared)
    }

    /// Extends a neighbouring finding, or adds one. Returns false if there is no room.
    fn add(
        &mut self,
        now: Micros,
        subject: Subject,
        volume: &str,
        blocks: Range<u64>,
        outcome: Outcome,
    ) -> bool {
        let count = blocks.end - blocks.start;
        let neighbour = self.findings.iter_mut().find(|it| {
            it.is(subject, volume, outcome)
                && (it.blocks().end == blocks.start || it.first == blocks.end)
                && (outcome == Outcome::Unrepaired || now.since(it.at) < MERGE_WINDOW)
        });
        if let Some(neighbour) = neighbour {
            neighbour.first = neighbour.first.min(blocks.start);
            neighbour.count += count;
            return true;
        }
        self.push(Finding {
            number: 0,
            subject,
            volume: volume.try_into().unwrap_or_default(),
            first: blocks.start,
            count,
            outcome,
            at: now,
        })
    }

    /// Appends a finding under the next number. Returns false if the log is full of unrepaired ones.
    fn push(&mut self, finding: Finding) -> bool {
        let is_closed = |it: &Finding| it.outcome != Outcome::Unrepaired;
        if self.findings.is_full()
            && let Some(oldest) = self.findings.iter().position(is_closed)
        {
            self.findings.remove(oldest);
        }
        let number = self.next_number;
        self.next_number = number.saturating_add(1);
        self.findings.push(Finding { number, ..finding }).is_ok()
    }
}
