//! What a leader has agreed because of how busy boards are. Its driver decides that; the node sees to it that only a
//! leader does, whom everybody understands.

use super::{LinkState, Node, Sink};
use crate::ids::{BoardId, BoardSet, GuestId, Index};
use crate::state::types::{Command, ServiceChange};
use crate::wire::auth::Authenticator;
use crate::wire::message::Status;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Whether this board leads, has nothing else to do, and may [`propose_balancing`](Self::propose_balancing).
    #[must_use]
    pub fn may_balance(&self) -> bool {
        self.is_settled_leader() && !self.cluster_state.is_shutting_down()
    }

    /// Whether this board leads a cluster of which nobody has decided anything yet: whoever led it before was lost
    /// before that.
    pub(super) fn begins_cluster(&self) -> bool {
        let is_first = |index: u64| {
            let entry = self.log.get(Index(index));
            entry.is_some_and(|entry| entry.command == Command::Begin {})
        };
        // The cluster state of a cluster that was founded from its description begins with log entry 1.
        let founded = Index(1);
        (founded.next().0..self.term_start.0).all(is_first)
    }

    /// The boards that are heard.
    #[must_use]
    pub fn live_boards(&self) -> BoardSet {
        // B is at most 64.
        let boards = (0..B as u8).map(BoardId);
        boards
            .filter(|it| self.live_status(*it).is_some())
            .collect()
    }

    /// Whether all is well between the boards, as far as this one knows: all voters are there, each board hears each
    /// other one by all networks that both are on, has a lease, and is steady. Else the cluster has better things to
    /// do than to balance itself.
    #[must_use]
    pub fn is_fully_connected(&self) -> bool {
        let mut membership = self.cluster_state.membership.iter();
        let all_vote = membership.all(|(_, board, storage_id)| {
            storage_id.0 != 0 && (board == self.board || self.live_status(board).is_some())
        });
        let boards = || self.cluster_state.boards().map(|it| it.0);
        let hears_all = |one: BoardId| boards().all(|it| it == one || self.hears(one, it));
        // The package may name one that was removed since.
        let has_link = |(board, state): (BoardId, LinkState)| {
            state != LinkState::Silent || self.cluster_state.board(board).is_none()
        };
        let has_lease = |it: &Status| it.tenure.0 == 0 || it.leaseless_ms == 0;
        all_vote
            && boards().all(hears_all)
            && self.live_statuses().all(has_lease)
            && (self.own_tenure().0 == 0 || self.lease.holds(self.now))
            && self.linked().all(has_link)
            && (self.cut_off() | self.unsteady_boards()).is_empty()
    }

    /// Says what a guest wants of the cores, thousandths of one, if that is known: guests go where they would not wait
    /// for each other, if they can.
    pub fn set_cpu_demand(&mut self, guest: GuestId, wants: Option<u16>) {
        if let Some(place) = self.cpu_demand.get_mut(guest.at()) {
            *place = wants;
        }
    }

    /// Has it agreed that a guest leaves a busy board, that its cap follows its need, or that a group is resized.
    /// Returns whether it is in the log.
    ///
    /// # Panics
    /// If it is anything else.
    pub fn propose_balancing(&mut self, command: Command, out: &mut dyn Sink) -> bool {
        assert!(
            matches!(
                command,
                Command::Relieve { .. }
                    | Command::Cap { .. }
                    | Command::Service {
                        change: ServiceChange::Resize { .. }
                    }
            ),
            "what else is to be done follows from the ledger"
        );
        self.may_balance() && self.propose(command, out)
    }
}
