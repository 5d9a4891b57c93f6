//! Applies a fence, the log entry that ends a board's tenure and takes its guests away.

use cluster_proto::ids::{BoardId, GuestId, Tenure};

use super::ClusterState;
use super::events::EventKind;
use super::records::{Phase, Reason};

impl ClusterState {
    /// Fences `board`, unless `tenure` is stale.
    ///
    /// Each of its guests fails over to its standby if one is ready. Otherwise it
    /// waits if it has a failover delay, or becomes unowned, for the leader to place. The board
    /// also loses its service addresses, the standbys that it holds, and the migrations to it.
    pub(super) fn fence(&mut self, board: BoardId, tenure: Tenure, reason: Reason) {
        let index = self.index;
        let Some(Some(entry)) = self.boards.get_mut(board.at()) else {
            return;
        };
        if tenure.0 == 0 || entry.tenure != tenure {
            return;
        }
        entry.tenure = Tenure(0);
        entry.fenced_at = index;
        self.announcements.retain(|it| it.board != board);
        self.record_event(EventKind::Fenced, reason, board, None);
        for at in 0..self.guest_slots() {
            // at is below GUESTS, a small capacity.
            let id = GuestId(at as u16);
            self.lose_standby(id, board);
            let Some(guest) = self.guest(id).filter(|it| it.phase != Phase::Unowned) else {
                continue;
            };
            let destination = guest.moving.as_ref().map(|it| it.to);
            if destination == Some(board) {
                self.abort_migration(id, Reason::DestinationLost);
            } else if guest.owner == board && !self.fail_over_to_standby(id, reason) {
                if !self.may_await_board(id, reason) {
                    self.take_from_fenced_board(id, reason);
                } else if destination.is_some() {
                    self.abort_migration(id, Reason::Busy);
                }
            }
        }
    }

    /// Leaves a guest unowned without its owner's report. That is safe because the owner has been fenced.
    pub(super) fn take_from_fenced_board(&mut self, id: GuestId, reason: Reason) {
        let Some(guest) = self.guest_mut(id) else {
            return;
        };
        let was_wanted = guest.phase != Phase::Leaving && reason != Reason::Operator;
        let board = guest.owner;
        (guest.phase, guest.reason, guest.moving) = (Phase::Unowned, reason, None);
        if self.is_protected(id) && was_wanted {
            self.record_event(EventKind::Unbacked, reason, board, Some(id));
        }
        self.record_event(EventKind::Left, reason, board, Some(id));
    }
}
