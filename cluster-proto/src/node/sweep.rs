//! Spreads the leader's searches for boards over several polls.
//!
//! One search looks at every guest on every board. A cluster that is short of boards can have a hundred guests for
//! which it finds nothing, and searching for them all at once would hold up the leader's heartbeats.

use crate::ids::{BoardSet, GuestId, GuestSet, Index};

/// How many guests a sweep considers in one poll.
pub(super) const SEARCHES_PER_POLL: usize = 8;

/// One pass over the guests that need a board for some purpose.
#[derive(Clone, Hash)]
pub(super) struct Sweep {
    /// The guests that have had their turn in this pass.
    tried: GuestSet,
    /// The searches of the current poll.
    searches: usize,
    /// True if the current poll has put a guest off.
    is_paused: bool,
}

impl Sweep {
    pub const NEW: Self = Self {
        tried: GuestSet::EMPTY,
        searches: 0,
        is_paused: false,
    };

    /// True if the caller may search a board for `guest` now, which uses up its turn in this pass.
    pub fn admit(&mut self, guest: GuestId) -> bool {
        if self.tried.has(guest) {
            return false;
        }
        self.is_paused = self.searches == SEARCHES_PER_POLL;
        if !self.is_paused {
            self.searches += 1;
            self.tried.set(guest, true);
        }
        !self.is_paused
    }

    /// True if the current poll has put a guest off, and will admit no other.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Ends a poll. The next one continues the pass if it was paused, and otherwise starts a new one.
    pub fn end_poll(&mut self) {
        if !self.is_paused {
            self.tried = GuestSet::EMPTY;
        }
        (self.searches, self.is_paused) = (0, false);
    }
}

/// How far the leader has got with the guests that wait for an owner.
#[derive(Clone, Hash)]
pub(super) struct PlacementPass {
    /// The index of the cluster state at the last poll.
    index: Index,
    pub sweep: Sweep,
    /// The guests for which there was no board at their turn.
    pub unplaceable: GuestSet,
    /// The boards on which a preemption is in progress.
    pub cleared: BoardSet,
}

impl PlacementPass {
    pub const NEW: Self = Self {
        index: Index(0),
        sweep: Sweep::NEW,
        unplaceable: GuestSet::EMPTY,
        cleared: BoardSet(0),
    };

    /// Takes the pass out for a poll at `index`, and leaves a new one.
    ///
    /// A log entry may be the fence or the end of the preemption for which a guest was put off, so such guests get
    /// another turn. The unplaceable ones do not, or a busy log would keep the pass from ever reaching its end.
    pub fn resume(&mut self, index: Index) -> Self {
        let mut pass = core::mem::replace(self, Self::NEW);
        pass.sweep.end_poll();
        if pass.index != index {
            (pass.index, pass.sweep.tried, pass.cleared) = (index, pass.unplaceable, BoardSet(0));
        }
        pass
    }
}

#[cfg(test)]
mod tests {
    use core::ops::Range;

    use super::*;

    #[track_caller]
    fn assert_admits(sweep: &mut Sweep, offered: Range<u16>, expected: Range<u16>) {
        assert!(offered.filter(|it| sweep.admit(GuestId(*it))).eq(expected));
        sweep.end_poll();
    }

    #[test]
    fn a_few_guests_are_all_admitted_in_every_poll() {
        let mut sweep = Sweep::NEW;
        assert_admits(&mut sweep, 0..8, 0..8);
        assert_admits(&mut sweep, 0..8, 0..8);
    }

    #[test]
    fn a_log_entry_gives_unplaceable_guests_no_second_turn() {
        let mut pass = PlacementPass::NEW;
        let tried = (0..20).map(GuestId).filter(|it| pass.sweep.admit(*it));
        pass.unplaceable = tried.filter(|it| it.0 < 6).collect();
        assert_admits(&mut pass.clone().resume(Index(0)).sweep, 0..20, 8..16);
        assert_admits(&mut pass.resume(Index(1)).sweep, 0..20, 6..14);
    }

    #[test]
    fn many_guests_take_turns() {
        let mut sweep = Sweep::NEW;
        for expected in [0..8, 8..16, 16..20, 0..8] {
            assert_admits(&mut sweep, 0..20, expected);
        }
    }
}
