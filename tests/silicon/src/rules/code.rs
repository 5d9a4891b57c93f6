//! Rule 3: a guest runs what EL2 has written only after the line was cleaned, and then invalidated in every
//! instruction cache.
//!
//! Either side may do that. When EL2 acts as a disk, it is the guest's duty, as after any DMA.

use crate::lines::{InFlight, Line, Lines};
use crate::machine::{Core, MAX_CORES};
use crate::report::{Place, Report, Rule, Violation};

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// Fetches see what EL2 wrote, if it wrote anything.
    #[default]
    Current,
    /// The new bytes are only in the data cache.
    Written(Place),
    /// It became clean when this many invalidations of whole instruction caches had been started.
    Cleaned(Place, u32),
}

/// What the instruction caches may hold.
#[derive(Debug, Default)]
pub struct CodeRule {
    lines: Lines<State>,
    cleaning: InFlight,
    invalidating: InFlight,
    /// Invalidations of whole instruction caches are numbered from 1. This is the last one that was started.
    started: u32,
    /// The last one that each core has started.
    started_by: [u32; MAX_CORES],
    /// The latest one that a barrier has completed.
    completed: u32,
}

impl CodeRule {
    /// EL2 stores to a line.
    pub fn write(&mut self, line: Line, writer: Place) {
        self.lines.set(line, State::Written(writer));
        self.cleaning.cancel(line);
        self.invalidating.cancel(line);
    }

    /// A core starts to clean a line, at least to the point of unification.
    pub fn clean(&mut self, core: Core, line: Line) {
        if let State::Written(_) = self.lines.get(line) {
            self.cleaning.start(core, line);
        }
    }

    /// A barrier completes what this core has started.
    pub fn complete(&mut self, core: Core) {
        self.cleaning.complete(core, |line| {
            if let State::Written(writer) = self.lines.get(line) {
                self.lines.set(line, State::Cleaned(writer, self.started));
            }
        });
        self.invalidating
            .complete(core, |line| self.lines.set(line, State::Current));
        self.completed = self.completed.max(self.started_by[core]);
    }

    /// A core starts to invalidate a line in every instruction cache.
    pub fn invalidate(&mut self, core: Core, line: Line) {
        if let State::Cleaned(..) = self.lines.get(line) {
            self.invalidating.start(core, line);
        }
    }

    /// A core starts to invalidate all lines of every instruction cache.
    pub fn invalidate_all(&mut self, core: Core) {
        self.started += 1;
        self.started_by[core] = self.started;
    }

    /// Checks that a guest may fetch from a line.
    pub fn fetch(&self, line: Line, place: Place, report: &mut Report) {
        report.count(Rule::Code);
        let (fault, writer) = match self.lines.get(line) {
            State::Written(writer) => ("a guest runs code that is still in the data cache", writer),
            State::Cleaned(writer, after) if after >= self.completed => (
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

    /// Whether a guest may run a line after these steps: write, clean, barrier, another core's barrier, invalidate
    /// the line or all.
    fn may_run(steps: &str) -> bool {
        let (mut rule, mut report) = (CodeRule::default(), Report::default());
        for step in steps.chars() {
            match step {
                'w' => rule.write(LINE, Place::image(4)),
                'c' => rule.clean(0, LINE),
                'b' => rule.complete(0),
                'o' => rule.complete(1),
                'l' => rule.invalidate(0, LINE),
                _ => rule.invalidate_all(0),
            }
        }
        rule.fetch(LINE, Place::guest(8), &mut report);
        report.faults().is_empty()
    }

    #[test]
    fn an_invalidation_needs_a_barrier_on_its_own_core() {
        for steps in ["wcba", "wcbl", "wcbao", "wcblo", "wcbawcb", "wcblwcb"] {
            assert!(!may_run(steps), "{steps}");
        }
    }

    #[test]
    fn code_is_cleaned_waited_for_and_invalidated_in_that_order() {
        for steps in ["", "wcbab", "wcblb", "wcbacb"] {
            assert!(may_run(steps), "{steps}");
        }
        for steps in ["w", "wa", "wcb", "wacb", "wcab", "wclb", "wcwbab", "wcbabw"] {
            assert!(!may_run(steps), "{steps}");
        }
    }
}
