//! Keepers for the guest while it has no owner. Any board that may be one is named at any moment, which covers all
//! that the delays of a real board allow.

use cluster_proto::agent::KeeperStatus;
use cluster_proto::ids::{BoardSet, Micros};
use cluster_proto::state::types::{Operation, Wanted};

use super::world::{GUEST, World};
use crate::violation::{Violation, violation};

/// A keeper is named, or one that cannot continue is noticed, in one of so many steps.
const REACTION_STEPS: u64 = 30;
/// While the guest is stopped and faults go on, a keeper gives way for no reason in one of so many steps.
const INTERRUPTION_STEPS: u64 = 1_500;

impl World {
    /// Stops the guest or lets it run again.
    pub(super) fn set_stopped(&mut self, is_stopped: bool) {
        let wanted = if is_stopped {
            Wanted::Stopped
        } else {
            Wanted::Running
        };
        self.submit(Operation::Want {
            guest: GUEST,
            wanted,
        });
    }

    /// Whether an operator has stopped the guest.
    pub(super) fn is_stopped(&self) -> bool {
        (self.newest().guest(GUEST)).is_some_and(|it| it.wanted == Wanted::Stopped)
    }

    /// Names or ends a keeper now and then.
    pub(super) fn poll_keepers(&mut self) {
        if !self.newest().is_kept_by_boards(GUEST) || self.dice.below(REACTION_STEPS) != 0 {
            return;
        }
        let is_interrupted =
            !self.is_healed && self.dice.below(INTERRUPTION_STEPS / REACTION_STEPS) == 0;
        let any = self.dice.pick(self.boards.len());
        let (state, guest) = (self.newest(), GUEST);
        let epoch = state.epoch(guest);
        let board = &self.boards[state.keeper(guest).map_or(any, |it| self.replica_index(it))];
        // A board asks by the cluster state that it knows, and a stale request changes nothing.
        if !board.is_up || board.is_frozen || board.sees != self.states.len() - 1 {
            return;
        }
        // It also needs a lease, which a board that has rebooted gets only by joining again.
        if state
            .board(board.id)
            .is_none_or(|it| it.incarnation != board.incarnation)
        {
            return;
        }
        let is_needed = state.needs_keeper(guest, BoardSet(0));
        match (state.keeper(guest), board.group().keeper_status(self.now)) {
            (None, KeeperStatus::Able) if is_needed && state.may_keep(guest, board.id) => {
                let (revision, board) = (state.keeping_revision(guest), board.id);
                self.is_weak |= self.may_lose_unflushed_writes();
                self.submit(Operation::Keep {
                    guest,
                    epoch,
                    revision,
                    board,
                });
                self.stats.see("keeper_named");
            }
            (None, _) => {}
            (Some(_), KeeperStatus::Waiting | KeeperStatus::Resyncing)
                if is_needed && !is_interrupted => {}
            (Some(_), status) => {
                let is_outdated = status == KeeperStatus::Outdated;
                self.submit(Operation::EndKeeping {
                    guest,
                    epoch,
                    is_outdated,
                });
                self.stats.see(if is_outdated {
                    "keeper_outdated"
                } else {
                    "keeper_ended"
                });
            }
        }
    }

    /// Goes on until keepers have made all replicas of the stopped guest the same, or none may try any more.
    pub(super) fn settle_stopped(&mut self, end: Micros) -> Result<(), Violation> {
        while self.now < end {
            self.step()?;
            self.repair_late_failures();
            let state = self.newest();
            let is_in = |it: &super::node::Node| {
                state.tenure(it.id).0 != 0
                    && state
                        .board(it.id)
                        .is_some_and(|entry| entry.incarnation == it.incarnation)
            };
            let is_idle = state.is_kept_by_boards(GUEST) && state.keeper(GUEST).is_none();
            if !is_idle
                || !self.keeping().all(|it| is_in(it) && it.group().is_idle())
                || !self.operator.is_idle()
            {
                continue;
            }
            if state.in_sync(GUEST) == self.keepers() {
                self.stats.see("kept_in_sync");
                return Ok(());
            }
            if !self.keeping().any(|it| state.may_keep(GUEST, it.id)) {
                self.stats.see("left_to_the_operator");
                return Ok(());
            }
        }
        violation(
            "wholeness",
            format!("while stopped: {:?}", self.newest().replicas(GUEST)),
        )
    }
}
