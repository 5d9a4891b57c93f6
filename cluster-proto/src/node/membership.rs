//! Who votes: voters that lost their memory get their voter slots back, others take the voter slots of boards that were
//! removed, and once all are packed from another description the voter slots follow that. One voter slot changes at a
//! time.

use super::{Node, Sink};
use crate::ids::{BoardId, StorageId};
use crate::limits::{INTRODUCTION_GAP, VOTER_SLOTS};
use crate::state::types::{Command, Membership, Operation, RequestId};
use crate::wire::auth::Authenticator;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// As leader, proposes the next change, once the one before is agreed.
    pub(super) fn poll_membership(&mut self, out: &mut dyn Sink) {
        // A voter may hold a fence back for longer than a lease lasts. It would not know of a configuration behind it,
        // and no promise under that would count for it.
        let is_fencing = !self.pending_fences.is_empty();
        if self.config_at > self.commit || self.is_removing() || is_fencing {
            return;
        }
        let Some((membership, board)) = self.next_membership() else {
            return;
        };
        if board == self.board {
            // Whoever has no voter slot cannot lead: another voter removes this one's.
            if let Some(next) = self.next_leader() {
                self.transfer_leadership(next, out);
            }
            return;
        }
        self.propose(
            Command::Configure {
                membership,
                previous: self.config_at,
                board,
            },
            out,
        );
    }

    /// Whether a board is to be removed by what the log has and the cluster state has not: it would be given a voter
    /// slot that nobody takes from it.
    fn is_removing(&self) -> bool {
        let dismisses = |command: &Command| {
            let Command::Operate { operation, .. } = command else {
                return false;
            };
            matches!(operation, Operation::Dismiss { .. })
        };
        let mut waiting = self.log.iter().filter(|it| it.0 > self.cluster_state.index);
        waiting.any(|(_, entry)| dismisses(&entry.command))
    }

    /// The next configuration, and whose voter slot is another in it. Whoever is gone loses its voter slot first, since
    /// it helps nobody to agree; whoever is still here keeps its own until all others have theirs.
    fn next_membership(&self) -> Option<(Membership, BoardId)> {
        let (membership, goal) = (self.config, self.desired_voters());
        let goal = goal.as_ref();
        let is_to_vote = |board: BoardId| goal.is_none_or(|goal| goal.storage_id(board).is_some());
        let returned = || {
            let back = |(_, board, storage_id)| Some((board, storage_id, self.caught_up(board)?));
            let mut all = membership.iter().filter_map(back);
            let (board, holder, storage_id) = all.find(|it| it.1 != it.2 && is_to_vote(it.0))?;
            let next = if holder.0 == 0 {
                storage_id
            } else {
                StorageId(0)
            };
            #[cfg(feature = "mutations")]
            let next = if self.mutated(super::Mutation::AmnesiacCounts) {
                storage_id
            } else {
                next
            };
            Some((membership.with(board, next), board))
        };
        let surplus = |here: bool| {
            let is_here = |board| board == self.board || self.hears(self.board, board);
            let mut all = membership.iter().map(|slot| slot.1);
            let board = all.find(|board| !is_to_vote(*board) && is_here(*board) == here)?;
            Some((membership.without(board), board))
        };
        let lacking = || {
            let named = goal
                .into_iter()
                .flat_map(Membership::iter)
                .map(|slot| slot.1);
            let known = named.filter(|board| self.cluster_state.board(*board).is_some());
            known.filter(|board| membership.storage_id(*board).is_none())
        };
        let new = || {
            lacking().find_map(|board| {
                let storage_id = self.caught_up(board)?;
                let mut membership = membership;
                membership
                    .add(board)
                    .then(|| (membership.with(board, storage_id), board))
            })
        };
        let all_sit = membership.iter().count() == VOTER_SLOTS || lacking().next().is_none();
        returned()
            .or_else(|| surplus(false))
            .or_else(new)
            .or_else(|| surplus(true).filter(|_| all_sit))
            .filter(|(membership, _)| membership.taken() > 0)
    }

    /// Who is to vote; none: who has a voter slot now. Blank boards found a cluster as their packages say, and no
    /// majority may form without those whom these name. So the voter slots follow the packages once all concerned have
    /// the same, and before that only in the place of boards that were removed: without them nobody founds by an old
    /// package.
    fn desired_voters(&self) -> Option<Membership> {
        let alike = |board| self.shares_package(board);
        let (seated, described) = (self.config.boards(), self.configured_membership.boards());
        let known = self.cluster_state.board_set();
        let concerned = seated | described;
        if known.covers(described) && (concerned & known).iter().all(alike) {
            return Some(self.configured_membership);
        }
        if known.covers(concerned) {
            return None;
        }
        let ready = |witness: bool| {
            let boards = self
                .cluster_state
                .boards()
                .filter(move |it| it.1.witness == witness);
            let boards = boards.map(|it| it.0);
            boards.filter(|board| self.caught_up(*board).is_some())
        };
        let stay = (seated & known).iter();
        let mut voters = Membership::NONE;
        // A witness is there to vote.
        for board in stay.chain(ready(true)).chain(ready(false)) {
            if voters.storage_id(board).is_none() && voters.iter().count() < described.len() {
                voters.add(board);
            }
        }
        Some(voters)
    }

    /// The memory of another board that is heard and has all that is agreed.
    fn caught_up(&self, board: BoardId) -> Option<StorageId> {
        let peer = self.peers.get(board.at()).filter(|_| board != self.board)?;
        let (status, progress) = (peer.status.as_ref()?, &peer.progress);
        let ready = status.era == self.era
            && peer.detector.is_alive(self.now)
            && progress.storage_id == status.memory
            && progress.matched >= self.commit;
        ready.then_some(status.memory)
    }

    /// Another voter that could lead.
    fn next_leader(&self) -> Option<BoardId> {
        let voters = self.desired_voters();
        let stays = |board| voters.is_none_or(|voters| voters.storage_id(board).is_some());
        let mut others = self.config.members().filter(|slot| slot.1 != self.board);
        let next = others.find(|slot| stays(slot.1) && self.caught_up(slot.1) == Some(slot.2));
        next.map(|slot| slot.1)
    }

    /// Has the cluster take note of this board, if its cluster state does not know it: its package alone brings it in.
    pub(super) fn introduce(&mut self, out: &mut dyn Sink) {
        let unknown =
            self.cluster_state.index.0 > 0 && self.cluster_state.board(self.board).is_none();
        let is_outdated = self.edition < self.cluster_state.settings.edition;
        let is_time = self.now >= self.introduced_at.after(INTRODUCTION_GAP);
        if !unknown || is_outdated || !is_time {
            return;
        }
        self.introduced_at = self.now;
        let id = RequestId {
            operator: self.incarnation.0,
            request: self.now.0,
        };
        let (name, witness) = self.identity.clone();
        let admit = Operation::Admit {
            board: self.board,
            name,
            witness,
            edition: self.edition,
        };
        self.submit_operation(id, admit, None, out);
    }
}
