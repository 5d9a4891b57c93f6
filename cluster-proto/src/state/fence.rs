//! Applies a fence, the log entry that ends a board's tenure and takes its guests away.
//!
//! Voters accept a fence only after their promises to the board have expired. So when it is applied, the board's
//! [lease](crate::lease) is over, its guests can send no output, and they may safely start elsewhere.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Phase, Reason};
use crate::ids::{BoardId, GuestId, GuestSet, Tenure};
use crate::placement::guests_with_room;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Fences `board`, unless `tenure` is stale.
    ///
    /// Each of its guests fails over to its standby if one is ready. Otherwise it becomes unowned, for the leader to
    /// place, or [waits](Self::awaits_board) if it has a failover delay or no other board has room for it. The board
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
        let mut waiting = GuestSet::EMPTY;
        for at in 0..self.guest_slots() {
            // at is below G, a small capacity.
            let id = GuestId(at as u16);
            self.lose_standby(id, board);
            let Some(guest) = self.guest(id).filter(|it| it.phase != Phase::Unowned) else {
                continue;
            };
            let destination = guest.moving.as_ref().map(|it| it.to);
            if destination == Some(board) {
                self.abort_migration(id, Reason::DestinationLost);
            } else if guest.owner == board && !self.fail_over_to_standby(id, reason) {
                match self.may_await_board(id, reason) {
                    true => waiting.set(id, true),
                    false => self.take_from_fenced_board(id, reason),
                }
            }
        }
        let leaving = guests_with_room(self, waiting.filter(|it| self.failover_delay(it).0 == 0));
        for id in waiting.iter() {
            if leaving.has(id) {
                self.take_from_fenced_board(id, reason);
            } else if self.guest(id).is_some_and(|it| it.moving.is_some()) {
                self.abort_migration(id, Reason::Busy);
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

    /// Turns this into the first state of a new era, after a majority has lost its state. Every board but `keeper`,
    /// from which the cluster is rebuilt, is fenced.
    pub fn reform(&mut self, keeper: BoardId) {
        for at in 0..B {
            // B is at most 64.
            let board = BoardId(at as u8);
            let tenure = self.tenure(board);
            if board != keeper && tenure.0 != 0 {
                self.fence(board, tenure, Reason::Reformed);
            }
        }
        // The state may lack the entry that ended a wait, and the guest may have run elsewhere since.
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.awaits_board(id) {
                self.take_from_fenced_board(id, Reason::Reformed);
            }
        }
        self.clear_in_sync_sets();
        self.doubt_detached();
        self.doubt_blanks();
        self.doubt_gained_volumes();
        self.finish_shutdowns();
        // A majority has restarted, so the power has been off.
        self.resume_cluster(keeper);
        // Groups would delete those that are stranded, and at this log position may add one with the same IDs.
        self.doubt_new_members();
        self.reconcile();
        self.doubt_new_members();
        self.drop_unusable_standbys();
    }
}
