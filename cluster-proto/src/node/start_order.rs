//! The leader holds a guest back while those that it starts after are not up, but not for ever.

use super::Node;
use crate::ids::{BoardSet, GuestSet, Micros};
use crate::limits::DEPENDENCY_TIMEOUT;
use crate::wire::auth::Authenticator;

/// The leader's timers of guests that wait for others.
#[derive(Clone, Hash)]
pub(super) struct StartOrder<const G: usize> {
    /// The guests that awaited others at the last poll.
    waiting: GuestSet,
    /// Those of them whose time had not run out.
    held: GuestSet,
    /// When each of the waiting guests began to count.
    since: [Micros; G],
}

impl<const G: usize> StartOrder<G> {
    pub const NEW: Self = Self {
        waiting: GuestSet::EMPTY,
        held: GuestSet::EMPTY,
        since: [Micros(0); G],
    };

    /// The guests that were held back at the last poll.
    pub fn held(&self) -> GuestSet {
        self.held
    }

    /// Stops all timers.
    pub fn clear(&mut self) {
        (self.waiting, self.held) = (GuestSet::EMPTY, GuestSet::EMPTY);
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// The boards that are in, and are heard in the incarnation that joined.
    pub(super) fn present_boards(&self) -> BoardSet {
        let present = self.cluster_state.boards().filter(|(id, board)| {
            let heard = match *id == self.board {
                true => Some(self.incarnation),
                false => self
                    .live_status(*id)
                    .map(|_| self.peers[id.at()].incarnation),
            };
            board.tenure.0 != 0 && heard == Some(board.incarnation)
        });
        present.map(|it| it.0).collect()
    }

    /// Runs the timers, and returns the guests that must not be placed yet.
    #[inline(never)]
    pub(super) fn held_guests(&mut self) -> GuestSet {
        let (mut waiting, mut held) = (GuestSet::EMPTY, GuestSet::EMPTY);
        let present = self.present_boards();
        let order = &mut self.start_order;
        for (id, ..) in self.cluster_state.guests() {
            let awaited = self.cluster_state.awaited_guests(id, present);
            if awaited.is_empty() {
                continue;
            }
            let since = &mut order.since[id.at()];
            // A dependency that is held itself has not had its chance yet, so a chain keeps its order.
            if !order.waiting.has(id)
                || *since < self.led_since
                || !(awaited & order.held).is_empty()
            {
                *since = self.now;
            }
            waiting.set(id, true);
            held.set(id, self.now.since(*since) < DEPENDENCY_TIMEOUT);
        }
        (order.waiting, order.held) = (waiting, held);
        held
    }
}
