//! Moves of a replica, and an operator who forces the copy that such a move has left unfinished.

use cluster_proto::ids::{Micros, Span};
use cluster_proto::state::types::{Operation, Phase};

use super::world::{GUEST, World};
use crate::violation::{Violation, violation};

/// Long enough for a board to join, and for its keeper to claim a forced copy.
const CLAIM_TIME: Span = Span::millis(3_000);
/// Long enough for a failover, and for the new owner to give up on an absent member.
const FAILOVER_TIME: Span = Span::millis(30_000);

impl World {
    /// An operator moves the replica in place `at` to the board without one, or back to the one that a move is leaving.
    /// Returns whether the cluster does.
    pub(super) fn move_replica(&mut self, at: usize) -> bool {
        let (from, before) = (self.boards[at].id, self.keepers());
        let leaving = self.newest().replicas(GUEST).and_then(|it| it.leaving());
        let spare = self
            .boards
            .iter()
            .map(|it| it.id)
            .find(|it| !before.has(*it));
        let Some(to) = leaving.or(spare) else {
            return false;
        };
        let copies = self.newest().in_sync(GUEST).len();
        self.submit(Operation::MoveReplica {
            guest: GUEST,
            from,
            to,
        });
        if self.newest().in_sync(GUEST).len() < copies.min(2) {
            let detail = format!("the move from board {at} has left too few copies in sync");
            self.violation = violation("a move keeps the old copy", detail);
        }
        self.keepers() != before
    }

    /// Goes on until the disk in place `at` says that its resync is in progress, or it is too late for that.
    pub(super) fn await_resync(&mut self, at: usize) -> Result<(), Violation> {
        let end = self.now.after(FAILOVER_TIME);
        while self.now < end && !self.boards[at].metadata().is_incomplete() {
            self.step()?;
        }
        Ok(())
    }

    /// Checks that the guest gets a write acknowledged, whichever boards are off.
    pub(super) fn expect_writes(&mut self) -> Result<(), Violation> {
        let (end, before) = (self.now.after(FAILOVER_TIME), self.guest.acknowledged);
        while self.guest.acknowledged == before {
            if self.now >= end {
                let detail = format!("{:?}", self.newest().replicas(GUEST));
                return violation("the guest runs from the old copy", detail);
            }
            self.step()?;
        }
        Ok(())
    }

    /// An operator forces the stopped guest's incomplete copy in place `at`, which no board may accept, and then a copy
    /// that has everything.
    pub(super) fn force_incomplete(&mut self, at: usize) -> Result<(), Violation> {
        // The power cut ends the resync, and leaves only what the disk knows.
        self.kill(at);
        self.boot(at);
        let is_whole =
            |it: &_| self.boards[self.replica_index(*it)].is_up && *it != self.boards[at].id;
        let whole = self.newest().in_sync(GUEST).iter().find(is_whole);
        let is_unowned = (self.newest().guest(GUEST)).is_some_and(|it| it.phase == Phase::Unowned);
        let is_possible =
            is_unowned && self.is_stopped() && self.boards[at].metadata().is_incomplete();
        let Some(whole) = whole.filter(|_| is_possible) else {
            return Ok(());
        };
        let (guest, board) = (GUEST, self.boards[at].id);
        self.fence_gone(board);
        self.submit(Operation::Force { guest, board });
        let is_forced = |world: &Self| world.newest().replicas(GUEST).is_some_and(|it| it.forced);
        if !is_forced(self) {
            return Ok(());
        }
        self.stats.see("incomplete_forced");
        let end: Micros = self.now.after(CLAIM_TIME);
        while self.now < end {
            self.step()?;
            if !is_forced(self) {
                return violation("an incomplete copy never counts", format!("board {at}"));
            }
        }
        self.submit(Operation::Force {
            guest,
            board: whole,
        });
        Ok(())
    }
}
