//! Runs the checks of this board's guests, and reports to the cluster (docs/internals/health.md).
//!
//! `monitor` has the timing, and `route` the addresses. This file probes, and finds out whether a guest is paused.

mod monitor;
mod route;

use core::net::Ipv4Addr;

use cluster_proto::ids::{Epoch, GuestId, Micros, Span};
use cluster_proto::node::CopyState;
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::service::guest_agent::GuestAgentStatus;
use cluster_proto::state::types::{CheckProbe, CheckReport};
use el2_hyp::balancer::{self, Check, ProbeOutcome, ProbeRequest};
use el2_hyp::frame::Mac;
use el2_hyp::frame::wake::MAX_ADDRESSES;
use el2_hyp::guest_agent::{Session, Status};
use heapless::Vec;

use super::host::MemberHost;
use super::services::{milliseconds, wire_failure};
use super::turn::Turn;
use crate::guests::GuestSlot;
use crate::limits::{BoardAgent, BoardClusterState, MAX_BOARD_GUESTS};
use crate::protection::Traffic;
use crate::time::now_micros;
use monitor::{Context, Monitor};
use route::AddressSearch;

const POLL_INTERVAL: Span = Span::millis(balancer::POLL_INTERVAL_MS);
/// A guest that waits this long for its disk or its standby counts as paused. Twice this is less than a probe's
/// timeout, so the stall is noticed before the failure that it causes.
const STALL: Span = Span::millis(500);

/// The checks of this board's guests, by slot.
pub(super) struct Checks {
    poll_at: Micros,
    is_needed: bool,
    guests: [Option<CheckedGuest>; MAX_BOARD_GUESTS],
}

impl Checks {
    pub const NEW: Self = Self {
        poll_at: Micros(0),
        is_needed: false,
        guests: [None; _],
    };

    /// When [`poll`](Self::poll) has to run next, if any guest here has a check.
    pub fn deadline(&self) -> Option<Micros> {
        self.is_needed.then_some(self.poll_at)
    }

    #[inline(never)]
    pub fn poll(&mut self, agent: &mut BoardAgent, turn: &mut Turn<'_, impl MemberHost>) {
        let now = now_micros();
        if now < self.poll_at {
            return;
        }
        (self.poll_at, self.is_needed) = (now.after(POLL_INTERVAL), false);
        for (index, checked) in self.guests.iter_mut().enumerate() {
            let Some((copy, slot)) = turn.state.copies[index].zip(turn.host.guests().find(index))
            else {
                *checked = None;
                continue;
            };
            let context = context(agent, copy.guest, copy.epoch);
            let subject = context.as_ref().map(|it| Subject {
                guest: copy.guest,
                epoch: copy.epoch,
                revision: it.status.revision,
            });
            if checked.take_if(|it| Some(it.subject) != subject).is_some()
                && let Some(port) = slot.ports().first()
            {
                turn.host.net().balancer().end_probes(*port);
            }
            let Some((subject, context)) = subject.zip(context) else {
                continue;
            };
            self.is_needed = true;
            let checked = checked.get_or_insert_with(|| CheckedGuest::new(subject, &context));
            if let Some(report) = checked.poll(agent, turn, slot, &context) {
                agent.report_check(now_micros(), copy.guest, report, turn);
            }
        }
    }
}

/// `None` unless the guest has a check, and has started here in its current epoch.
fn context(agent: &BoardAgent, guest: GuestId, epoch: Epoch) -> Option<Context<'_>> {
    let state = agent.node().cluster_state();
    let (check, status) = state.guest_check(guest).zip(state.check_status(guest))?;
    let has_started = agent.node().copy(guest)?.0 == CopyState::Running;
    (has_started && state.epoch(guest) == epoch).then(|| Context {
        check,
        status,
        is_member: state.group_of(guest).is_some(),
        may_restart: state.restart_obstacle(guest).is_none(),
    })
}

/// What a series of probes is about. They begin again when it changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Subject {
    guest: GuestId,
    epoch: Epoch,
    revision: u8,
}

#[derive(Clone, Copy)]
struct CheckedGuest {
    subject: Subject,
    monitor: Monitor,
    search: AddressSearch,
    is_probing: bool,
    /// Why the probe in flight has failed at the first address, which is the likeliest.
    first_failure: Option<CheckFailure>,
    sample_stalls_at: Micros,
    is_stalled: bool,
    /// The checkpoint that the guest's output waited for at the last sample.
    awaited_checkpoint: u64,
}

impl CheckedGuest {
    fn new(subject: Subject, context: &Context) -> Self {
        Self {
            subject,
            monitor: Monitor::new(now_micros(), context.status.verdict),
            search: AddressSearch::default(),
            is_probing: false,
            first_failure: None,
            sample_stalls_at: Micros(0),
            is_stalled: false,
            awaited_checkpoint: 0,
        }
    }

    fn poll(
        &mut self,
        agent: &BoardAgent,
        turn: &Turn<'_, impl MemberHost>,
        slot: &GuestSlot,
        context: &Context,
    ) -> Option<CheckReport> {
        let is_paused = self.is_paused(agent, turn.host, slot);
        self.monitor.advance(now_micros(), is_paused);
        let state = agent.node().cluster_state();
        let result = match &context.check.probe {
            // A frame would wake it.
            _ if slot.guest.is_asleep() => None,
            CheckProbe::Agent {} => ask_agent(turn.host, slot, Session::ping)
                .filter(|_| self.monitor.take_probe(context.check)),
            CheckProbe::Container {} => ask_agent(turn.host, slot, Session::health)
                .filter(|_| self.monitor.take_probe(context.check)),
            CheckProbe::Tcp { port } => self.probe(state, turn, slot, context, Check::Tcp(*port)),
            CheckProbe::Http { port, path } => self.probe(
                state,
                turn,
                slot,
                context,
                Check::Http(*port, path.chars().collect()),
            ),
        };
        if let Some(result) = result {
            self.monitor.record(result, context);
        }
        self.monitor.report(context.status)
    }

    /// True if the guest may be unable to answer through no fault of its own.
    fn is_paused(&mut self, agent: &BoardAgent, host: &impl MemberHost, slot: &GuestSlot) -> bool {
        let (node, id) = (agent.node(), slot.guest.id);
        if self.sample_stalls_at <= now_micros() {
            self.sample_stalls_at = now_micros().after(STALL);
            let gate = host.guests().gate(id);
            let awaited = core::mem::replace(
                &mut self.awaited_checkpoint,
                Traffic::of(host, id).awaited_checkpoint(),
            );
            let awaits_standby = gate.clear().is_none() && gate.clearance_for(awaited).is_none();
            let is_cut_off = !host.net().has_carrier() || node.cut_off().has(node.board());
            self.is_stalled = slot.guest.poll_disk_stall() || awaits_standby || is_cut_off;
        }
        let mut has_frozen_files = false;
        slot.guest.with_agent(host, &mut |session, _| {
            has_frozen_files = session.is_freeze_held()
        });
        self.is_stalled
            || has_frozen_files
            || slot.guest.is_asleep()
            || !host.guests().is_active(id)
            || node.is_in_outage()
            || node.cluster_state().is_in_transition(self.subject.guest)
    }

    /// Takes one step of probing the guest's first NIC, and returns the result if there is a new one.
    fn probe(
        &mut self,
        state: &BoardClusterState,
        turn: &Turn<'_, impl MemberHost>,
        slot: &GuestSlot,
        context: &Context,
        check: Check,
    ) -> Option<Result<(), CheckFailure>> {
        if !self.is_probing && !self.monitor.take_probe(context.check) {
            return None;
        }
        let Some((&port, nic)) = slot.ports().first().zip(slot.source().guest.nics.first()) else {
            return Some(Err(CheckFailure::NoAddress {}));
        };
        let now_ms = milliseconds(now_micros());
        if self.is_probing {
            let result = match turn.batch.poll_probe(port, now_ms)? {
                ProbeOutcome::Passed => Ok(()),
                ProbeOutcome::Failed(failure) => Err(wire_failure(failure)),
                ProbeOutcome::NoRoute => Err(CheckFailure::NoRoute {}),
            };
            let result = result.map_err(|it| *self.first_failure.get_or_insert(it));
            if !self.search.continues(result.is_ok()) {
                (self.is_probing, self.first_failure) = (false, None);
                return Some(result);
            }
        }
        let configured = state.nic_address(self.subject.guest, 0);
        let address = self
            .search
            .pick(&candidates(slot, configured.map(|it| it.address.into())));
        let board = turn.host.net().loopback_endpoint();
        let is_in_vlan = state
            .nics(self.subject.guest)
            .any(|it| it.index == 0 && it.vlan.is_some());
        let (source, return_path) =
            route::source(board.address.into(), address, configured, is_in_vlan);
        let request = ProbeRequest {
            check,
            mac: Mac(nic.mac.octets()),
            address,
            source_mac: Mac(board.station),
            source,
            return_path,
        };
        turn.batch.begin_probe(port, request, now_ms);
        self.is_probing = true;
        None
    }
}

/// The addresses that a guest's first NIC may have. A configured one that has changed takes effect only at the next
/// boot, so the learned ones count as well.
fn candidates(
    slot: &GuestSlot,
    configured: Option<Ipv4Addr>,
) -> Vec<Ipv4Addr, { MAX_ADDRESSES + 1 }> {
    let mut all = Vec::from_iter(configured);
    if let Some(learned) = slot.guest.learned_addresses().next() {
        let learned = learned.iter().filter_map(|it| it.to_ipv4_mapped());
        all.extend(learned.filter(|it| !it.is_link_local() && Some(*it) != configured));
    }
    all
}

/// What `probe` finds out from the guest's agent, unless that is not known yet.
fn ask_agent(
    host: &impl MemberHost,
    slot: &GuestSlot,
    probe: fn(&mut Session, u64) -> Status,
) -> Option<Result<(), CheckFailure>> {
    match host.guests().probe_guest_agent(host, slot.guest.id, probe) {
        GuestAgentStatus::Done => Some(Ok(())),
        GuestAgentStatus::Refused => Some(Err(CheckFailure::Unhealthy {})),
        GuestAgentStatus::Silent => Some(Err(CheckFailure::Timeout {})),
        GuestAgentStatus::Absent => Some(Err(CheckFailure::Refused {})),
        _ => None,
    }
}
