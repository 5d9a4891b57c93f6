//! Lost copies of guests' volumes are made anew by themselves (`docs/concepts/replication.md`).
//!
//! Only a board knows what its disk has room for. So each speaks for itself: the one that is to have a copy makes its
//! volumes or declines, and others volunteer for a copy that is vacant.

use super::{Agent, AgentHost};
use crate::ids::{BoardId, GuestId, Micros, Span};
use crate::state::readiness::{VolumeReport, keeps_volumes};
use crate::state::types::{Operation, Phase};
use crate::wire::auth::Authenticator;

/// Between two looks. An order that is given at each one is answered, or given up, long before orders pile up.
const POLL_PERIOD: Span = Span::millis(2_000);

/// What is asked of a board's disk for a guest's replicated volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provision {
    /// It is to have them: what it lacks is made.
    Make,
    /// Whether it could have them. A volume of the same name is in the way.
    Offer,
    /// The same of a board that had a copy before, and can use what is left of that.
    OfferAgain,
}

/// What a board remembers between two looks.
pub(super) struct Repairs<const G: usize> {
    polled_at: Micros,
    /// Since when a copy of each guest's volumes is vacant, and whose.
    vacant: [Option<(Micros, BoardId)>; G],
}

impl<const G: usize> Repairs<G> {
    pub(super) const NONE: Self = Self {
        polled_at: Micros(0),
        vacant: [None; G],
    };
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Tells the node for which guests without an owner this board's disk is not ready.
    pub(super) fn report_volumes<H: AgentHost<B, G, D>>(&mut self, host: &H) {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let mut report = VolumeReport::READY;
        for (id, _, guest) in state.guests() {
            if guest.phase == Phase::Unowned && keeps_volumes(state, id, board) {
                report.add(id, host.volume_readiness(state, id));
            }
        }
        self.node.report_volumes(report);
    }

    /// Looks now and then what this board can do for guests that lack a copy.
    pub(super) fn poll_replicas<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if self.now.since(self.repairs.polled_at) < POLL_PERIOD {
            return;
        }
        self.repairs.polled_at = self.now;
        let mut first = None;
        for at in 0..G {
            // G is a small capacity, far below 65,536.
            let order = self.repair(GuestId(at as u16), host);
            first = first.or(order);
        }
        if let Some(operation) = first {
            self.submit_operation(operation, host);
        }
    }

    /// What this board has to say of a guest's copies.
    fn repair<H: AgentHost<B, G, D>>(&mut self, guest: GuestId, host: &mut H) -> Option<Operation> {
        let (state, board) = (self.node.cluster_state(), self.node.board());
        let (vacancy, since) = (state.vacancy(guest), &mut self.repairs.vacant[guest.at()]);
        *since = vacancy.map(|it| {
            let known = since.filter(|known| known.1 == it.board);
            known.unwrap_or((self.now, it.board))
        });
        let set = state.replicas(guest)?;
        // The cluster state of a board that is out may be old.
        if state.lagging(guest).has(board) && state.tenure(board).0 != 0 {
            let why = host
                .provide_replica(state, (board, guest), Provision::Make)
                .err();
            let is_news = why != state.obstacle(guest, board);
            return is_news.then_some(Operation::Decline { guest, board, why });
        }
        if self.now.since((*since)?.0) < vacancy?.after || !state.may_volunteer(guest, board) {
            return None;
        }
        let offer = match set.former.has(board) {
            true => Provision::OfferAgain,
            false => Provision::Offer,
        };
        host.provide_replica(state, (board, guest), offer).ok()?;
        Some(Operation::Volunteer {
            guest,
            generation: set.generation,
            board,
        })
    }
}
