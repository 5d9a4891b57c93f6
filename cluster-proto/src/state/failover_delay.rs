//! Guests that wait for their fenced board, because they have a `failover_delay` (`docs/internals/outages.md`).
//!
//! Such a guest keeps its owner, whose copy stays frozen for lack of a lease. So its memory stays reserved, and all
//! that needs a stopped guest is refused. The wait ends when the board joins again, or when the guest is retired.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Origin, Phase, Reason};
use crate::ids::{BoardId, Epoch, GuestId, GuestSet};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// True if a guest is paused on a fenced board, and will resume there if the board returns in time.
    #[must_use]
    pub fn awaits_board(&self, id: GuestId) -> bool {
        self.guest(id)
            .is_some_and(|it| it.phase != Phase::Unowned && self.tenure(it.owner).0 == 0)
    }

    /// True if a guest should wait for its board, which is being fenced for `reason`.
    pub(super) fn may_await_board(&self, id: GuestId, reason: Reason) -> bool {
        matches!(reason, Reason::Silent | Reason::Leaseless)
            && self.failover_delay(id).0 > 0
            && self.is_live(id)
    }

    /// Ends the wait of the guests of `board`, which has just joined. They resume unless it has rebooted.
    pub(super) fn end_wait_for_board(&mut self, board: BoardId, has_rebooted: bool) {
        let tenure = self.tenure(board);
        let waiting: GuestSet = self.owned_by(board).map(|it| it.0).collect();
        for id in waiting.iter() {
            if has_rebooted {
                self.take_from_fenced_board(id, Reason::Rebooted);
                continue;
            }
            let slot = &mut self.guests[id.at()];
            let Some(guest) = &mut slot.guest else {
                continue;
            };
            guest.tenure = tenure;
            // A board reports all its starts before it joins. So any other guest has yet to start, in its own epoch.
            if guest.phase == Phase::Running {
                (slot.epoch, guest.origin) = (Epoch(slot.epoch.0 + 1), Origin::Kept {});
                self.record_event(EventKind::Resumed, Reason::None, board, Some(id));
            }
        }
    }
}
