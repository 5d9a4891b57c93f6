//! Keeps a board's [`VolumeReport`] current at a bounded cost.
//!
//! The report goes out with every heartbeat, and each guest in it costs a search of the disk's catalog. A board may
//! hold hundreds of stopped guests, so they take turns.

use crate::ids::{GuestId, GuestSet};
use crate::state::readiness::{Readiness, VolumeReport};

/// How many guests of the last report are looked up again for the next.
const LOOKUPS_PER_REPORT: usize = 8;

pub(super) struct ReadinessCache {
    report: VolumeReport,
    /// The guests that `report` covers.
    guests: GuestSet,
    /// Counts the reports.
    turn: u16,
}

impl ReadinessCache {
    pub(super) const EMPTY: Self = Self {
        report: VolumeReport::READY,
        guests: GuestSet::EMPTY,
        turn: 0,
    };

    /// The report on `guests`. Those that the last one did not cover are looked up at once.
    pub(super) fn report(
        &mut self,
        guests: GuestSet,
        look_up: &mut dyn FnMut(GuestId) -> Readiness,
    ) -> VolumeReport {
        let turns = guests.len().div_ceil(LOOKUPS_PER_REPORT);
        let mut report = VolumeReport::READY;
        for (at, guest) in guests.iter().enumerate() {
            let is_due = at % turns == usize::from(self.turn) % turns || !self.guests.has(guest);
            report.add(
                guest,
                if is_due {
                    look_up(guest)
                } else {
                    self.report.of(guest)
                },
            );
        }
        (self.report, self.guests, self.turn) = (report, guests, self.turn.wrapping_add(1));
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `count` guests the next report gives as `readiness`, if every lookup finds that.
    fn reported(cache: &mut ReadinessCache, count: u16, readiness: Readiness) -> usize {
        let guests: GuestSet = (0..count).map(GuestId).collect();
        let report = cache.report(guests, &mut |_| readiness);
        guests
            .iter()
            .filter(|it| report.of(*it) == readiness)
            .count()
    }

    #[test]
    fn new_guests_are_looked_up_at_once_and_known_ones_in_turns() {
        let mut cache = ReadinessCache::EMPTY;
        assert_eq!(reported(&mut cache, 0, Readiness::Missing), 0);
        assert_eq!(reported(&mut cache, 240, Readiness::Missing), 240);
        for turn in 1..=30 {
            assert_eq!(reported(&mut cache, 240, Readiness::Unused), 8 * turn);
        }
        assert_eq!(reported(&mut cache, 8, Readiness::Ready), 8);
    }
}
