//! The leader keeps guests that prefer to be apart on different boards, also when boards join at different times.

use super::sweep::SEARCHES_PER_POLL;
use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, GuestId, GuestSet, Span};
use crate::placement::{PlacementHints, crowding, less_crowded_board, make_way};
use crate::state::types::{Command, Phase, Reason};
use crate::wire::auth::Authenticator;

/// How long a new leader waits for boards that it hears to join, before it crowds guests on the others.
const JOIN_TIMEOUT: Span = Span::millis(1_000);

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// True if guest `id` would be crowded on `board` while another board is about to join, as when a cluster starts.
    pub(super) fn awaits_joining_board(&self, id: GuestId, board: BoardId) -> bool {
        let is_heard = |other| other == self.board || self.live_status(other).is_some();
        let mut out = self
            .cluster_state
            .boards()
            .filter(|it| !it.1.witness && it.1.tenure.0 == 0);
        self.now.since(self.led_since) < self.timing.scaled(JOIN_TIMEOUT)
            && crowding(&self.cluster_state, id, board).staying > 0
            && out.any(|it| is_heard(it.0))
    }

    /// True if the queue of waiting guests is too long for one poll, and one of them could use the room on `board`.
    fn would_overtake_queue(&self, board: BoardId) -> bool {
        // A guest that keeps failing, or that starts after another, may not take the room for a long time.
        let state = &self.cluster_state;
        let waiting = state
            .guests()
            .filter(|(id, _, it)| it.failures == 0 && state.needs_board(*id));
        let queue = waiting.map(|it| it.0).collect::<GuestSet>() - self.start_order.held();
        queue.len() > SEARCHES_PER_POLL && self.could_any_use(queue, BoardSet::of(board))
    }

    /// Migrates one guest off a full or crowded board, if the cluster balances itself and has nothing else to do.
    // Not inlined, so that a log entry is not on the stack of every input.
    #[inline(never)]
    pub(super) fn spread_guests(&mut self, out: &mut dyn Sink) {
        let state = &self.cluster_state;
        let is_busy = state
            .guests()
            .any(|it| it.2.phase != Phase::Unowned && !it.2.is_settled());
        if !state.settings.balances
            || is_busy
            || state.is_shutting_down()
            || !self.is_settled_leader()
            || !self.is_fully_connected()
        {
            return;
        }
        let avoid = PlacementHints {
            away: state
                .boards()
                .filter(|it| it.1.disarmed)
                .map(|it| it.0)
                .collect(),
            wants: &self.cpu_demand,
        };
        let spread = || {
            state
                .guests()
                .filter(|it| it.2.is_settled() && crowding(state, it.0, it.2.owner).staying > 0)
                .filter(|it| self.spreading_sweep.admit(it.0))
                .find_map(|it| Some((it.0, less_crowded_board(state, it.0, avoid)?)))
        };
        let migration = make_way(state, avoid.away).or_else(spread);
        self.spreading_sweep.end_poll();
        if let Some((guest, to)) = migration
            && !self.would_overtake_queue(to)
        {
            let command = Command::Send {
                guest,
                epoch: state.epoch(guest),
                to,
                tenure: state.tenure(to),
                reason: Reason::Placed,
            };
            self.propose(command, out);
        }
    }
}
