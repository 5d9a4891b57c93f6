//! Rule 3: a guest runs what EL2 has written only after the line was cleaned, and then invalidated in every
//! instruction cache.
//!
//! Either side may do that. When EL2 acts as a disk, it is the guest's duty, as after any DMA.

use crate::lines::{Line, Lines};
use crate::machine::{Core, MAX_CORES};
use crate::report::{Place, Report, Rule, Violation};

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// Fetches see what EL2 wrote, if it wrote anything.
    #[default]
    Current,
    /// The new bytes are only in the data cache.
    Written(Place),
    /// A core has started to clean the line, and has not waited for that yet.
    Cleaning(Place),
    /// It was clean after this many invalidations of whole instruction caches.
    Cleaned(Place, u32),
}

/// What the instruction caches may hold.
#[derive(Debug, Default)]
pub struct CodeRule {
    lines: Lines<State>,
    cleaning: [Vec<Line>; MAX_CORES],
    invalidations: u32,
}

impl CodeRule {
    /// EL2 stores to a line.
    pub fn write(&mut self, line: Line, writer: Place) {
        self.lines.set(line, State::Written(writer));
    }

    /// A core starts to clean a line, at least to the point of unification.
    pub fn clean(&mut self, core: Core, line: Line) {
        if let State::Written(writer) | State::Cleaning(writer) = self.lines.get(line) {
            self.lines.set(line, State::Cleaning(writer));
            self.cleaning[core].push(line);
        }
    }

    /// A barrier completes what this core has started.
    pub fn complete(&mut self, core: Core) {
        for line in self.cleaning[core].drain(..) {
            if let State::Cleaning(writer) = self.lines.get(line) {
                self.lines
                    .set(line, State::Cleaned(writer, self.invalidations));
            }
        }
    }

    /// Every instruction cache drops a line.
    pub fn invalidate(&mut self, line: Line) {
        if let State::Cleaned(..) = self.lines.get(line) {
            self.lines.set(line, State::Current);
        }
    }

    /// Every instruction cache drops all its lines.
    pub fn invalidate_all(&mut self) {
        self.invalidations += 1;
    }

    /// Checks that a guest may fetch from a line.
    pub fn fetch(&self, line: Line, place: Place, report: &mut Report) {
        report.count(Rule::Code);
        let (fault, writer) = match self.lines.get(line) {
            State::Written(writer) | State::Cleaning(writer) => {
                ("a guest runs code that is still in the data cache", writer)
            }
            State::Cleaned(writer, after) if after == self.invalidations => (
                "a guest runs code whose line may be stale in an instruction cache",
                writer,
            ),
            State::Cleaned(..) | State::Current => return,
        };
        report.add(Violation {
            rule: Rule::Code,
            fault,
            subject: line.address(),
            places: [("written", writer), ("run", place)],
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: Line = Line::of(0x1000);

    /// Whether a guest may run a line after these steps: write, clean, barrier, invalidate the line or all.
    fn may_run(steps: &str) -> bool {
        let (mut rule, mut report) = (CodeRule::default(), Report::default());
        for step in steps.chars() {
            match step {
                'w' => rule.write(LINE, Place::image(4)),
                'c' => rule.clean(0, LINE),
                'b' => rule.complete(0),
                'l' => rule.invalidate(LINE),
                _ => rule.invalidate_all(),
            }
        }
        rule.fetch(LINE, Place::guest(8), &mut report);
        report.faults().is_empty()
    }

    #[test]
    fn code_is_cleaned_waited_for_and_invalidated_in_that_order() {
        for steps in ["", "wcba", "wcbl", "wcbacb"] {
            assert!(may_run(steps), "{steps}");
        }
        for steps in ["w", "wa", "wcb", "wacb", "wcab", "wclb", "wcwba", "wcbaw"] {
            assert!(!may_run(steps), "{steps}");
        }
    }
}
