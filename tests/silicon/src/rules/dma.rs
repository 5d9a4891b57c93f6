//! Rule 2: a buffer or descriptor is clean when a device gets it, no core writes to its lines while the device has it,
//! and what the device has written is invalidated before a core accesses it.
//!
//! The rule knows no device. A [decoder](crate::devices) tells it when a buffer changes hands.

use std::ops::Range;

use crate::cache::DataCache;
use crate::lines::{InFlight, Line, Lines};
use crate::machine::Core;
use crate::report::{Place, Report, Rule, Violation};

/// Memory that a device accesses past the caches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Buffer {
    /// Its physical addresses.
    pub range: Range<u64>,
    /// Whether the device writes to it.
    pub device_writes: bool,
}

/// A buffer changes hands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Handover {
    /// The driver rings the doorbell.
    ToDevice(Buffer),
    /// The driver learns that the device is done.
    ToDriver(Buffer),
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// Where the line was last handed to a device.
    doorbell: Place,
    /// How many of the device's buffers have a part in the line.
    owners: u16,
    /// The caches may hold older bytes than memory. A core can fetch a line speculatively at any time, so only an
    /// invalidation after the device is done ends that.
    is_stale: bool,
}

/// Who owns each line.
#[derive(Debug, Default)]
pub struct DmaRule {
    lines: Lines<State>,
    invalidating: InFlight,
}

fn violation(fault: &'static str, line: Line, places: [(&'static str, Place); 2]) -> Violation {
    Violation {
        rule: Rule::Dma,
        fault,
        subject: line.address(),
        places,
    }
}

impl DmaRule {
    /// The register access at `place` passes a buffer on.
    pub fn hand_over(
        &mut self,
        handover: Handover,
        place: Place,
        cache: &DataCache,
        report: &mut Report,
    ) {
        match handover {
            Handover::ToDevice(buffer) => {
                for line in Line::covering(buffer.range) {
                    report.count(Rule::Dma);
                    if let Some(writer) = cache.dirtied_by(line) {
                        let places = [("written", writer), ("handed to the device", place)];
                        report.add(violation(
                            "a line is not cleaned before the doorbell",
                            line,
                            places,
                        ));
                    }
                    let mut state = self.lines.get(line);
                    state.doorbell = place;
                    state.owners += 1;
                    state.is_stale |= buffer.device_writes;
                    if buffer.device_writes {
                        self.invalidating.cancel(line);
                    }
                    self.lines.set(line, state);
                }
            }
            Handover::ToDriver(buffer) => {
                for line in Line::covering(buffer.range) {
                    let mut state = self.lines.get(line);
                    state.owners -= 1;
                    self.lines.set(line, state);
                }
            }
        }
    }

    /// A core starts to invalidate a line, with or without cleaning it.
    pub fn invalidate(&mut self, core: Core, line: Line) {
        let state = self.lines.get(line);
        if state.is_stale && state.owners == 0 {
            self.invalidating.start(core, line);
        }
    }

    /// A barrier that reaches beyond the cores completes what this core has started.
    pub fn complete(&mut self, core: Core) {
        self.invalidating.complete(core, |line| {
            let mut state = self.lines.get(line);
            state.is_stale = false;
            self.lines.set(line, state);
        });
    }

    /// Checks that invalidating a line without cleaning it loses nothing.
    pub fn discard(&self, line: Line, place: Place, cache: &DataCache, report: &mut Report) {
        if let Some(writer) = cache.dirtied_by(line) {
            let places = [("written", writer), ("invalidated", place)];
            report.add(violation("a dirty line is invalidated", line, places));
        }
    }

    /// Checks a core's access with caches on.
    pub fn access(&self, line: Line, is_store: bool, place: Place, report: &mut Report) {
        let state = self.lines.get(line);
        if state.doorbell == Place::default() {
            return;
        }
        report.count(Rule::Dma);
        let fault = if is_store && state.owners > 0 {
            "a line is written while a device owns it"
        } else if state.is_stale {
            "a line that a device writes is not invalidated before it is accessed"
        } else {
            return;
        };
        let action = if is_store { "written" } else { "read" };
        let places = [("handed to the device", state.doorbell), (action, place)];
        report.add(violation(fault, line, places));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: Line = Line::of(0x1000);
    const PLACE: Place = Place::image(4);

    /// Whether these steps are sound: write, read, clean, barrier, another core's barrier, invalidate, give to the
    /// device, take back. The buffer is only a part of the line.
    fn is_sound(steps: &str, device_writes: bool) -> bool {
        let (mut rule, mut cache, mut report) = <(DmaRule, DataCache, Report)>::default();
        let buffer = || Buffer {
            range: 0x1008..0x1010,
            device_writes,
        };
        for step in steps.chars() {
            match step {
                'w' => {
                    rule.access(LINE, true, PLACE, &mut report);
                    cache.write(LINE, PLACE);
                }
                'r' => rule.access(LINE, false, PLACE, &mut report),
                'c' => cache.clean(0, LINE),
                'b' => {
                    cache.complete(0);
                    rule.complete(0);
                }
                'o' => rule.complete(1),
                'i' => {
                    rule.discard(LINE, PLACE, &cache, &mut report);
                    rule.invalidate(0, LINE);
                }
                'g' => rule.hand_over(Handover::ToDevice(buffer()), PLACE, &cache, &mut report),
                _ => rule.hand_over(Handover::ToDriver(buffer()), PLACE, &cache, &mut report),
            }
        }
        report.faults().is_empty()
    }

    #[test]
    fn a_buffer_is_cleaned_and_waited_for_before_the_doorbell() {
        for device_writes in [false, true] {
            assert!(is_sound("wcbg", device_writes));
            assert!(!is_sound("wbg", device_writes) && !is_sound("wcg", device_writes));
        }
    }

    #[test]
    fn a_line_is_not_written_until_every_buffer_in_it_is_back() {
        assert!(is_sound("grtw", false));
        assert!(!is_sound("gw", false) && !is_sound("ggtw", false));
    }

    #[test]
    fn only_an_invalidation_after_the_transfer_makes_its_bytes_readable() {
        assert!(is_sound("gtibrw", true));
        for steps in ["gr", "gtr", "gtw", "igtbr", "gitbr", "gtibrgtr"] {
            assert!(!is_sound(steps, true), "{steps}");
        }
    }

    #[test]
    fn an_invalidation_needs_a_barrier_on_its_own_core() {
        for steps in ["gtir", "gtbir", "gtior", "gtigtbr"] {
            assert!(!is_sound(steps, true), "{steps}");
        }
    }

    #[test]
    fn invalidating_a_dirty_line_loses_data() {
        assert!(!is_sound("wi", true));
    }
}
