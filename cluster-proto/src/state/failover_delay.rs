//! Guests that wait for their fenced board, because they have a `failover_delay` or no other board can run them
//! (`docs/internals/outages.md`).
//!
//! Such a guest keeps its owner, whose copy stays frozen for lack of a lease. So its memory stays reserved, and all
//! that needs a stopped guest is refused. The wait ends when the board joins again, when the guest is retired, or
//! with an operator's command that gives up the guest's memory.

use super::ClusterState;
use super::definition::Definition;
use super::events::EventKind;
use super::guest::PendingChange;
use super::operation::Operation;
use super::records::{Origin, Phase, Reason, Wanted};
use crate::ids::{BoardId, BoardSet, Epoch, GuestId, GuestSet};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// True if a guest is paused on a fenced board, and will resume there if the board returns in time.
    #[must_use]
    pub fn awaits_board(&self, id: GuestId) -> bool {
        self.guest(id)
            .is_some_and(|it| it.phase != Phase::Unowned && self.tenure(it.owner).0 == 0)
    }

    /// True if a guest should run, and has no owner or only a fenced one.
    #[must_use]
    pub fn needs_board(&self, id: GuestId) -> bool {
        let guest = self.guest(id);
        guest.is_some_and(|it| (it.phase, it.wanted) == (Phase::Unowned, Wanted::Running))
            || self.awaits_board(id)
    }

    /// True if a guest has memory that it could resume from on its board, which is being fenced for `reason`.
    pub(super) fn may_await_board(&self, id: GuestId, reason: Reason) -> bool {
        matches!(reason, Reason::Silent | Reason::Leaseless) && self.is_live(id)
    }

    /// The pending change that takes effect if a waiting guest leaves its board for `board`.
    fn change_on_leaving(
        &self,
        id: GuestId,
        board: BoardId,
    ) -> Option<((PendingChange, BoardSet), &Definition)> {
        if self.guest(id)?.owner == board || !self.awaits_board(id) {
            return None;
        }
        self.ready_change(id).zip(self.pending(id))
    }

    /// The definition by which placement judges a guest on `board`. A waiting guest would boot there with its pending
    /// one.
    pub(crate) fn definition_on(&self, id: GuestId, board: BoardId) -> &Definition {
        match self.guest(id).is_some_and(|it| it.pending.is_some()) {
            true if let Some((_, next)) = self.change_on_leaving(id, board) => next,
            _ => self.definition(id),
        }
    }

    /// Like [`has_data_on`](Self::has_data_on), for [that definition](Self::definition_on).
    pub(crate) fn would_have_data_on(&self, id: GuestId, board: BoardId) -> bool {
        match self.change_on_leaving(id, board) {
            Some(((change, provided), next)) => {
                let set = self.inherited_set(id, next, change.replicas, provided);
                self.set_has_data_on(&set, board)
            }
            None => self.has_data_on(id, board),
        }
    }

    /// True if a waiting guest keeps the cluster from replacing the replica on its board, which needs a keeper.
    pub(crate) fn holds_up_rebuild(&self, id: GuestId) -> bool {
        self.replicas(id).is_some()
            && !self.in_sync(id).is_empty()
            && self.boards().any(|it| self.may_volunteer(id, it.0))
    }

    /// True if a waiting guest keeps the cluster from resyncing a replica whose board could then run it. That needs a
    /// keeper too.
    #[must_use]
    pub fn holds_up_resync(&self, id: GuestId) -> bool {
        let (Some(guest), Some(set)) = (self.guest(id), self.replicas(id)) else {
            return false;
        };
        let intact = self.in_sync(id);
        let could_run = |board| {
            self.obstacle(id, board).is_none()
                && guest.settings.allows(board)
                && self.board(board).is_some_and(|it| !it.drained)
        };
        let behind = (set.boards & self.joined_boards()) - intact;
        !intact.is_empty() && behind.iter().any(could_run)
    }

    /// Ends the wait of the guest that `operation` deletes or forces, unless it will be refused for another reason.
    pub(super) fn end_wait_for_operation(&mut self, operation: &Operation) {
        let (guest, is_valid) = match *operation {
            Operation::DeleteGuest { guest } => (guest, true),
            Operation::Force { guest, board } => (
                guest,
                self.replicas(guest).is_some_and(|it| it.boards.has(board)),
            ),
            Operation::ForceFormer {
                guest,
                board,
                instead_of,
            } => {
                let is_staying = self
                    .replicas(guest)
                    .is_some_and(|it| it.staying().has(instead_of));
                (guest, is_staying && self.may_force_former(guest, board))
            }
            _ => return,
        };
        if is_valid && self.awaits_board(guest) {
            self.take_from_fenced_board(guest, Reason::Operator);
        }
    }

    /// Ends the wait of the guests of `board`, which is being removed.
    pub(super) fn end_wait_for_removed_board(&mut self, board: BoardId) {
        let waiting: GuestSet = self.owned_by(board).map(|it| it.0).collect();
        for id in waiting.iter() {
            self.take_from_fenced_board(id, Reason::Silent);
        }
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
