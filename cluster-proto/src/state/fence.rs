//! Applies a fence, the log entry that ends a board's tenure and takes its guests away.
//!
//! Voters accept a fence only after their promises to the board have expired. So when it is applied, the board's
//! [lease](crate::lease) is over, its guests can send no output, and they may safely start elsewhere.

use super::events::EventKind;
use super::records::{Guest, Phase, Reason};
use super::{ClusterState, GuestEntry};
use crate::ids::{BoardId, GuestId, Tenure};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Fences `board`, unless `tenure` is stale.
    ///
    /// Each of its guests fails over to its standby if one is ready, and otherwise becomes unowned, for the leader to
    /// place. The board also loses its service addresses, the standbys that it holds, and the migrations to it.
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
            // at is below G, a small capacity.
            let id = GuestId(at as u16);
            self.lose_standby(id, board);
            let is_lost = |guest: &Guest| guest.owner == board && guest.tenure == tenure;
            if self.guest(id).is_some_and(is_lost) && self.fail_over_to_standby(id, reason) {
                continue;
            }
            let Some(GuestEntry {
                guest: Some(guest), ..
            }) = self.guests.get_mut(at)
            else {
                continue;
            };
            if guest.phase != Phase::Unowned && guest.owner == board && guest.tenure == tenure {
                let was_leaving = guest.phase == Phase::Leaving;
                guest.phase = Phase::Unowned;
                guest.reason = reason;
                guest.moving = None;
                if self.is_protected(id) && !was_leaving {
                    self.record_event(EventKind::Unbacked, reason, board, Some(id));
                }
                self.record_event(EventKind::Left, reason, board, Some(id));
            } else if guest
                .moving
                .as_ref()
                .is_some_and(|migration| migration.to == board)
            {
                self.abort_migration(id, Reason::DestinationLost);
            }
        }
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
        self.clear_in_sync_sets();
        self.finish_shutdowns();
        // A majority has restarted, so the power has been off.
        self.resume_cluster(keeper);
        self.reconcile();
        self.drop_unusable_standbys();
    }
}
