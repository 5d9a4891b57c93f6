//! What the cluster's leader does for the guest and its boards. It is always there, and knows everything that is
//! agreed.

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::{
    Capacity, Command, GuestPolicy, Operation, Phase, Reason, Replica,
};

use super::world::{GUEST, World};

impl World {
    /// A board that is up loses its tenure.
    pub fn fence(&mut self, at: usize) {
        let board = self.boards[at].id;
        let tenure = self.newest().tenure(board);
        let reason = Reason::Leaseless;
        self.boards[at].is_frozen = true;
        self.commit(Command::Fence {
            board,
            tenure,
            reason,
        });
    }

    /// A board that is gone for good loses its tenure.
    pub fn fence_gone(&mut self, board: BoardId) {
        let tenure = self.newest().tenure(board);
        let reason = Reason::Silent;
        self.commit(Command::Fence {
            board,
            tenure,
            reason,
        });
    }

    /// Gives the guest a failover delay. The dice decide when that is over.
    pub(super) fn delay_failover(&mut self) {
        let policy = GuestPolicy {
            failover_delay_ms: 1_000,
            check: None,
        };
        self.submit(Operation::SetPolicy {
            guest: GUEST,
            policy,
        });
    }

    /// Whether the guest is frozen on this board, and would resume if the board joined now.
    pub(super) fn waits_on(&self, at: usize) -> bool {
        let (state, instance) = (self.newest(), self.boards[at].instance);
        state.awaits_board(GUEST)
            && instance.is_some_and(|it| it.stop_reason.is_none() && it.epoch == state.epoch(GUEST))
    }

    /// What a leader does, on the newest cluster state.
    pub fn lead(&mut self) {
        if self.newest().awaits_board(GUEST) && self.dice.below(400) == 0 {
            let (epoch, reason) = (self.newest().epoch(GUEST), Reason::Silent);
            self.commit(Command::Retire {
                guest: GUEST,
                epoch,
                reason,
            });
        }
        for at in 0..self.boards.len() {
            let id = self.boards[at].id;
            let is_noticed = self.dice.below(100) == 0;
            let (entry, board) = (self.newest().board(id).expect("known"), &self.boards[at]);
            let (tenure, is_same) = (entry.tenure, entry.incarnation == board.incarnation);
            if tenure.0 != 0 && !(board.is_up && is_same) && is_noticed {
                let reason = match board.is_up {
                    true => Reason::Rebooted,
                    false => Reason::Silent,
                };
                self.commit(Command::Fence {
                    board: id,
                    tenure,
                    reason,
                });
            } else if tenure.0 == 0
                && board.is_up
                && (board.instance.is_none() || self.waits_on(at))
                && is_noticed
            {
                let (incarnation, after) = (board.incarnation, self.newest().index);
                self.commit(Command::Join {
                    board: id,
                    incarnation,
                    after,
                    capacity: Capacity::new(64, 1),
                });
                let epoch = self.newest().epoch(GUEST);
                if self.boards[at].resume_guest(epoch) {
                    self.stats.see("resumed");
                }
                self.boards[at].is_frozen = false;
                self.boards[at].sees = self.states.len() - 1;
            }
        }
        let (is_time, first) = (self.dice.below(20) == 0, self.dice.pick(self.boards.len()));
        if is_time
            && !self.conditions.is_stalled
            && self.operator.rollback.is_none()
            && self.operator.force.is_none()
            && !self.is_stopped()
            && self.newest().guest(GUEST).expect("known").phase == Phase::Unowned
        {
            self.start(first);
        }
    }

    /// Whether all members have restarted. This follows from what has happened, and not from what the cluster state
    /// makes of it.
    pub(super) fn may_lose_unflushed_writes(&self) -> bool {
        let has_all = |it: &Replica| {
            let own = &self.boards[self.replica_index(it.board)];
            own.is_up && own.incarnation == it.incarnation
        };
        let set = self.newest().replicas(GUEST).expect("it has some");
        !set.in_sync.iter().any(has_all)
    }

    /// Has the guest start, on that board if any would do.
    fn start(&mut self, first: usize) {
        let state = self.newest();
        // A member whose board is about to join is waited for, unless another one is sound: it may not have restarted.
        let set = state.replicas(GUEST).expect("it has some");
        let is_away = |board: BoardId| {
            let own = &self.boards[self.replica_index(board)];
            let its = set.on(board);
            let is_any_sound = set.in_sync.iter().any(|it| state.is_intact(it));
            state.tenure(board).0 == 0
                && own.is_up
                && its.is_some_and(|it| it.incarnation == own.incarnation || !is_any_sound)
        };
        if self.boards.iter().any(|it| is_away(it.id)) {
            return;
        }
        // As in a cluster, the boards take turns at a guest that could not start.
        let failed = state
            .guest(GUEST)
            .filter(|it| it.reason == Reason::StartFailed);
        let first = failed.map_or(first, |it| self.replica_index(it.owner) + 1);
        let choice = (first..first + self.boards.len())
            .map(|at| self.boards[at % self.boards.len()].id)
            .find(|board| state.has_data_on(GUEST, *board) && state.tenure(*board).0 != 0);
        let Some(board) = choice else { return };
        let (epoch, tenure) = (state.epoch(GUEST), state.tenure(board));
        self.is_weak |= self.may_lose_unflushed_writes();
        self.commit(Command::Place {
            guest: GUEST,
            epoch,
            board,
            tenure,
            reason: Reason::Placed,
        });
    }
}
