//! Decides when to pause a protected guest for its next checkpoint.
//!
//! Frequent checkpoints release output sooner, and rare ones leave the guest more time to run. [`Demand`] gives the
//! interval for each situation. This module works out which situation the guest is in. In particular, a guest that has
//! sent something and then gone idle is probably waiting for the reply, so it is checkpointed early.

use cluster_proto::state::types::Protection;
use el2_hyp::checkpoint::cadence::Demand;

use crate::time::{AT_ONCE, Ticks, microseconds, ticks};

/// The shortest window over which idleness is measured.
const MIN_IDLE_WINDOW_US: u64 = 1_000;
/// A guest is idle if it is runnable for less than the window divided by this.
const IDLE_DIVISOR: u64 = 4;
/// A premature pause wastes about its duration divided by this. The rest goes to pages that are not written again, and
/// would have been copied anyway.
const WASTE_DIVISOR: u64 = 4;

/// The checkpoint timing of one guest.
pub(super) struct Schedule {
    kind: Protection,
    last_pause: Option<Pause>,
    /// The start of the current idleness window.
    window_start: Ticks,
    /// The guest's total runnable time at `window_start`.
    runnable_us: u64,
}

#[derive(Clone, Copy)]
struct Pause {
    start: Ticks,
    duration: Ticks,
}

impl Schedule {
    pub fn new(kind: Protection) -> Self {
        Self {
            kind,
            last_pause: None,
            window_start: Ticks(0),
            runnable_us: 0,
        }
    }

    /// False if the guest only gets periodic snapshots, and its output leaves at once.
    pub fn holds_output(&self) -> bool {
        self.kind == Protection::Memory
    }

    /// True once the first checkpoint has been captured.
    pub fn has_started(&self) -> bool {
        self.last_pause.is_some()
    }

    /// Notes a pause that ends `now`. The idleness window restarts, so that the pause does not count as idle time.
    pub fn note_pause(&mut self, start: Ticks, now: Ticks, runnable_us: u64) {
        self.last_pause = Some(Pause {
            start,
            duration: now.since(start),
        });
        (self.window_start, self.runnable_us) = (now, runnable_us);
    }

    /// Returns a time up to `now` if the guest should be paused, and otherwise when to ask again. `runnable_us` reads
    /// the total time for which its vCPUs have run or waited for a core.
    pub fn next_pause(
        &mut self,
        now: Ticks,
        is_output_waiting: bool,
        runnable_us: impl FnOnce() -> u64,
    ) -> Ticks {
        let Some(last) = self.last_pause else {
            return AT_ONCE;
        };
        let due = |demand: Demand| {
            last.start
                .after(ticks(demand.gap(microseconds(last.duration))))
        };
        if !self.holds_output() {
            return due(Demand::Snapshot);
        }
        if !is_output_waiting {
            return due(Demand::Quiet);
        }
        // Watching an idle guest should cost no more time than pausing a busy one too early.
        let window = ticks(MIN_IDLE_WINDOW_US).max(Ticks(last.duration.0 / WASTE_DIVISOR));
        let earliest = due(Demand::Idle);
        if now < earliest
            || now >= self.window_start.after(window) && self.was_idle(now, runnable_us())
        {
            return earliest;
        }
        due(Demand::Busy).min(self.window_start.after(window))
    }

    /// Returns whether the guest was idle in the current window, and starts the next one.
    fn was_idle(&mut self, now: Ticks, runnable_us: u64) -> bool {
        let window_us = microseconds(now.since(self.window_start));
        let busy_us = runnable_us.saturating_sub(self.runnable_us);
        (self.window_start, self.runnable_us) = (now, runnable_us);
        busy_us * IDLE_DIVISOR < window_us
    }
}

#[cfg(test)]
mod tests {
    use el2_hyp::checkpoint::cadence::{MAX_GAP, MIN_GAP, SNAPSHOT_GAP};

    use super::*;

    const PAUSE_US: u64 = 2_000;

    /// Follows the schedule after a pause at time zero, for a guest that computes until `busy_until_us`.
    fn next_pause_us(kind: Protection, is_output_waiting: bool, busy_until_us: u64) -> u64 {
        let (mut schedule, mut now) = (Schedule::new(kind), ticks(PAUSE_US));
        let runnable_us = |now| microseconds(now).min(busy_until_us);
        schedule.note_pause(Ticks(0), now, runnable_us(now));
        loop {
            let due = schedule.next_pause(now, is_output_waiting, || runnable_us(now));
            if due <= now {
                return microseconds(now);
            }
            now = due;
        }
    }

    #[test]
    fn checkpoints_are_rare_unless_output_waits() {
        assert_eq!(next_pause_us(Protection::Memory, false, 0), MAX_GAP);
        assert_eq!(next_pause_us(Protection::Snapshot, true, 0), SNAPSHOT_GAP);
    }

    #[test]
    fn a_busy_guest_runs_twelve_times_as_long_as_it_was_paused() {
        assert_eq!(
            next_pause_us(Protection::Memory, true, u64::MAX),
            13 * PAUSE_US
        );
    }

    #[test]
    fn a_guest_with_waiting_output_is_paused_soon_after_it_goes_idle() {
        assert_eq!(next_pause_us(Protection::Memory, true, 0), MIN_GAP);
        assert_eq!(
            next_pause_us(Protection::Memory, true, 8_000),
            8_000 + MIN_IDLE_WINDOW_US
        );
    }
}
