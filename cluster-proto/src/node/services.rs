//! A board's part in services and groups: it announces under its lease, confirms hand-overs, reports on its back ends,
//! and keeps the time that the cluster state does not know.

use super::{CopyState, Effect, Node, Sink};
use crate::ids::{BoardSet, Era, GuestId, GuestSet, Index, Micros, ServiceId, Span};
use crate::limits::{DETECT_MIN, DRAIN_TIMEOUT_S, REPORT_GAP, SERVICES, WARM_UP_S};
use crate::service::balancing::BackendReport;
use crate::state::types::{BackendChange, Command, ServiceChange};
use crate::wire::auth::Authenticator;
use crate::wire::message::{Message, ServiceProposal};

/// The resolution of the timers.
const TICK: Span = Span::millis(1_000);
/// A back end drains for at least one whole tick, since the announcer may still be sending it new connections.
const MIN_DRAIN_TICKS: u8 = 2;

/// For each guest, for how many ticks in a row something has been true of it.
#[derive(Clone, Copy, Debug, Hash)]
struct Ages<const G: usize>([u8; G]);

impl<const G: usize> Ages<G> {
    const ZERO: Self = Self([0; G]);

    fn advance(&mut self, guests: GuestSet, ticks: u8) {
        if guests.is_empty() {
            return self.0.fill(0);
        }
        for (guest, age) in (0..).map(GuestId).zip(&mut self.0) {
            *age = if guests.has(guest) {
                age.saturating_add(ticks)
            } else {
                0
            };
        }
    }

    fn of(&self, guest: GuestId) -> u8 {
        self.0.get(guest.at()).copied().unwrap_or(0)
    }
}

/// Every board runs the timers, so that neither a migration nor a new leader restarts them.
#[derive(Clone, Debug, Hash)]
pub(super) struct ServiceState<const G: usize> {
    tick_at: Micros,
    /// The log entry at which the timers were last compared with the cluster state.
    seen: Index,
    draining: [Ages<G>; SERVICES],
    warming: Ages<G>,
    /// The newest revocation that this board has confirmed, and the era of that log entry.
    released: Index,
    released_in: Era,
    repeat_release_at: Micros,
    /// The boards that this leader finds unreachable, and since when it has found exactly these.
    unreachable: BoardSet,
    unreachable_since: Micros,
}

impl<const G: usize> ServiceState<G> {
    pub const NEW: Self = Self {
        tick_at: Micros(0),
        seen: Index(0),
        draining: [Ages::ZERO; SERVICES],
        warming: Ages::ZERO,
        released: Index(0),
        released_in: Era::BLANK,
        repeat_release_at: Micros(0),
        unreachable: BoardSet(0),
        unreachable_since: Micros(0),
    };
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// True if this board may announce a service's address and forward its frames at `now`.
    #[must_use]
    pub fn announces(&self, service: ServiceId, now: Micros) -> bool {
        now < self.announces_until(service)
    }

    /// Until when this board may announce a service's address, exclusive; zero if it is not the announcer.
    /// [`Effect::Withdraw`] ends that earlier.
    #[must_use]
    pub fn announces_until(&self, service: ServiceId) -> Micros {
        let tenure = self.own_tenure();
        // A board that dropped its journal may be given a snapshot from before a release that it has confirmed.
        let is_stale = self.services.released_in == self.era
            && self.cluster_state.index < self.services.released;
        let is_announcer = self.cluster_state.announcer(service) == Some(self.board) && !is_stale;
        #[cfg(feature = "mutations")]
        if is_announcer && tenure.0 != 0 && self.mutated(super::Mutation::AnnounceWithoutLease) {
            return self.now.after(self.timing.lease());
        }
        if is_announcer && tenure.0 != 0 && tenure == self.lease.tenure() {
            self.lease.until()
        } else {
            Micros(0)
        }
    }

    /// Takes in what the data plane knows of a back end on this board, and proposes what differs from the cluster
    /// state. Nothing is retried, so the driver calls this several times a second.
    pub fn report_backend(
        &mut self,
        now: Micros,
        service: ServiceId,
        guest: GuestId,
        report: &BackendReport,
        out: &mut dyn Sink,
    ) {
        self.advance_clock(now, out);
        let runs_here =
            self.copy(guest) == Some((CopyState::Running, self.cluster_state.epoch(guest), false));
        if !runs_here || self.cluster_state.service(service).is_none() {
            return;
        }
        let health = report.verdict.map(|passes| match passes {
            true => BackendChange::Healthy,
            false => BackendChange::Unhealthy,
        });
        let is_idle = report.connections == 0
            && self.services.draining[service.at()].of(guest) >= MIN_DRAIN_TICKS;
        let mut found = health
            .into_iter()
            .chain(is_idle.then_some(BackendChange::Drained));
        if let Some(change) = found.find_map(|it| self.backend_change(service, guest, it)) {
            self.submit(change, out);
            self.finish_input(out);
        }
    }

    /// `change` as a proposal, unless the cluster state already shows it.
    fn backend_change(
        &self,
        service: ServiceId,
        guest: GuestId,
        change: BackendChange,
    ) -> Option<ServiceChange> {
        let (revision, epoch) = (
            self.cluster_state.service(service)?.revision,
            self.cluster_state.epoch(guest),
        );
        let change = ServiceChange::Backend {
            service,
            revision,
            guest,
            epoch,
            change,
        };
        self.cluster_state.is_altered_by(change).then_some(change)
    }

    /// Does what follows from the time and from newly applied log entries.
    pub(super) fn poll_services(&mut self, out: &mut dyn Sink) {
        self.release_addresses(out);
        let is_in_outage = self.is_in_outage();
        let state = &mut self.services;
        let is_tick = self.now >= state.tick_at;
        if !is_tick && state.seen == self.cluster_state.index {
            return;
        }
        if is_tick {
            // Ticks keep their rhythm, but those missed in a pause are not made up for.
            let next = state.tick_at.after(TICK);
            state.tick_at = if next > self.now {
                next
            } else {
                self.now.after(TICK)
            };
        }
        // During an outage, connections cannot finish and members cannot warm up.
        let is_tick = is_tick && !is_in_outage;
        state.seen = self.cluster_state.index;
        for (id, service) in self.cluster_state.services() {
            state.draining[id.at()].advance(service.draining, is_tick.into());
        }
        state
            .warming
            .advance(self.cluster_state.warming_members(), is_tick.into());
        if is_tick && self.leads() {
            self.propose_timeouts(out);
            self.spread_guests(out);
        }
    }

    /// Stops announcing what was revoked, and only then confirms it.
    fn release_addresses(&mut self, out: &mut dyn Sink) {
        let board = self.board;
        let revoked = || {
            self.cluster_state
                .announcements
                .iter()
                .filter(|it| it.is_released_by(board, self.cluster_state.index))
        };
        let Some(applied) = revoked().filter_map(|it| it.revoked).max() else {
            return;
        };
        let is_new = self.services.released_in != self.era || applied > self.services.released;
        // Only the incarnation that was let in can speak for it: a twin with the same package may be announcing.
        if self.own_tenure().0 == 0 || (!is_new && self.now < self.services.repeat_release_at) {
            return;
        }
        for it in revoked() {
            out.emit(Effect::Withdraw {
                address: it.address,
                vlan: it.vlan,
            });
        }
        if is_new {
            (self.services.released, self.services.released_in) = (applied, self.era);
        }
        self.services.repeat_release_at = self.now.after(REPORT_GAP);
        self.submit(ServiceChange::Released { board, applied }, out);
    }

    fn propose_timeouts(&mut self, out: &mut dyn Sink) {
        for id in ServiceId::all() {
            let draining = self
                .cluster_state
                .service(id)
                .map_or(GuestSet::EMPTY, |it| it.draining);
            for guest in draining.iter() {
                if self.services.draining[id.at()].of(guest) >= DRAIN_TIMEOUT_S
                    && let Some(change) = self.backend_change(id, guest, BackendChange::Drained)
                {
                    self.propose_service_change(change, out);
                }
            }
        }
        for guest in self.cluster_state.warming_members().iter() {
            if self.services.warming.of(guest) > WARM_UP_S {
                let epoch = self.cluster_state.epoch(guest);
                self.propose_service_change(ServiceChange::Warm { guest, epoch }, out);
            }
        }
    }

    /// As leader, records which boards clients cannot reach. `away` are the disarmed boards that are lost.
    pub(super) fn watch_reachability(&mut self, away: BoardSet, out: &mut dyn Sink) {
        if !self.cluster_state.has_services() {
            return;
        }
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::ReleaseUnconfirmed) {
            let applied = self.cluster_state.index;
            for board in self.cluster_state.board_set().iter() {
                self.propose_service_change(ServiceChange::Released { board, applied }, out);
            }
        }
        let boards = away | self.cut_off();
        if core::mem::replace(&mut self.services.unreachable, boards) != boards
            || self.is_in_outage()
        {
            self.services.unreachable_since = self.now;
        }
        // Boards notice a cut one after another, and no address should move for the views in between.
        let since = self.services.unreachable_since.max(self.led_since);
        if self.now.since(since) >= self.timing.scaled(DETECT_MIN) {
            self.propose_service_change(ServiceChange::Unreachable { boards }, out);
        }
    }

    /// Passes a change to the leader once.
    pub(super) fn submit(&mut self, change: ServiceChange, out: &mut dyn Sink) {
        let proposal = ServiceProposal {
            era: self.era,
            change,
        };
        match self.report_to() {
            Some(leader) => self.send_board(leader, &Message::ServiceProposal(proposal), out),
            None => self.on_service_proposal(&proposal, out),
        }
    }

    pub(super) fn on_service_proposal(&mut self, proposal: &ServiceProposal, out: &mut dyn Sink) {
        if proposal.era == self.era {
            self.propose_service_change(proposal.change, out);
        }
    }

    // Not inlined, so that a log entry is not on the stack of every caller.
    #[inline(never)]
    fn propose_service_change(&mut self, change: ServiceChange, out: &mut dyn Sink) {
        // Many back ends can change at once, and must leave space in the log for a fence.
        if !self.leads() || self.is_log_crowded() || !self.cluster_state.is_altered_by(change) {
            return;
        }
        let command = Command::Service { change };
        if !self.is_pending(&command) {
            self.propose(command, out);
        }
    }
}
