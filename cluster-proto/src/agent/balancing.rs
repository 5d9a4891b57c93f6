//! The cluster steers itself: all boards hear how busy the others are, and a leader has guests leave boards that are
//! short of cores, and their caps follow their needs.
//!
//! What is to be done is [`balance`](crate::balance)'s to decide, and the cluster state's to agree.

use super::{Agent, AgentHost, EffectSink, node_and_out};
use crate::balance::{Controller, GroupScaling};
use crate::ids::{GuestId, Term};
use crate::wire::auth::Authenticator;

/// What a board knows of how busy others are.
#[derive(Debug)]
pub(super) struct BalancerState<const B: usize, const G: usize> {
    /// In which term it led last.
    term: Term,
    controller: Controller<B, G>,
    groups: GroupScaling,
}

impl<const B: usize, const G: usize> BalancerState<B, G> {
    /// That of one that has heard nothing.
    pub(super) const NEW: Self = Self {
        term: Term(0),
        controller: Controller::NEW,
        groups: GroupScaling::NEW,
    };

    /// Makes it [`Self::NEW`] in place.
    pub(super) fn reset(&mut self) {
        (self.term, self.groups) = (Term(0), GroupScaling::NEW);
        self.controller.reset();
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Takes in how busy boards are, and as leader does what follows from it: one thing at a time.
    pub(super) fn poll_balancer<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        let (now, term) = (self.now, self.node.term());
        let unix_ms = self.time_of_day(now).map(|time| time.unix_ms);
        let may_steer = self.node.may_balance();
        let steering = &mut self.balancer.controller;
        if may_steer && self.balancer.term != term {
            self.balancer.term = term;
            steering.begin(now, unix_ms, self.node.cluster_state());
        }
        steering.observe(now, self.node.cluster_state(), self.loads.reports());
        steering
            .balancer
            .set_unresponsive(self.loads.unresponsive(now));
        // G is a small capacity, far below 65,536.
        for guest in (0..self.node.copy_slots()).map(|at| GuestId(at as u16)) {
            // Whoever leads next places guests at once, and by this.
            let wants = steering.balancer.wants(guest);
            self.node.set_cpu_demand(guest, wants);
        }
        let load = |board| self.loads.recent(board, now);
        let resize = self
            .balancer
            .groups
            .observe(now, self.node.cluster_state(), load);
        if !may_steer {
            return;
        }
        let step = resize.or_else(|| {
            steering.next(
                now,
                self.node.cluster_state(),
                self.node.is_fully_connected(),
            )
        });
        if let Some(step) = step {
            let (node, out) = node_and_out!(self, host);
            node.propose_balancing(step, out);
        }
    }
}
