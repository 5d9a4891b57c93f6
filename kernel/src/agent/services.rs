//! Keeps the switch's balancer in line with the cluster state, and reports what the balancer has seen.

use core::net::Ipv4Addr;

use cluster_proto::ids::{Era, GuestId, Index, Micros, ServiceId, Span};
use cluster_proto::limits;
use cluster_proto::service::balancing::{
    AnnouncerReport, BackendReport, CheckFailure, LearnedAddresses,
};
use cluster_proto::state::types::{HealthCheck, Protocol};
use el2_hyp::balancer::{
    self, BackendNic, Balancer, Check, Frontend, HEAP_BLOCKS, PortMapping, Service,
};
use el2_hyp::frame::wake::MAX_ADDRESSES;
use el2_hyp::frame::{Mac, Vlan};
use heapless::Vec;

use super::state::AgentState;
use crate::guests::GuestSlot;
use crate::limits::{BoardAgent, BoardClusterState};
use crate::net::{FrameBatch, NetHost};
use crate::time::{now_micros, ticks_at};
use crate::{alert, memory, random};

const _: () = {
    assert!(
        limits::SERVICES == balancer::MAX_SERVICES
            && limits::SERVICE_PORTS == balancer::MAX_SERVICE_PORTS
    );
    assert!(
        limits::SERVICE_BACKENDS == balancer::MAX_BACKENDS
            && limits::CHECK_PATH_BYTES == balancer::MAX_CHECK_PATH
    );
    let [pool, indexes, cache] = HEAP_BLOCKS;
    assert!(pool + indexes + cache < (limits::SERVICE_MEMORY_MIB as usize) << 20);
};

const POLL_INTERVAL: Span = Span::millis(balancer::POLL_INTERVAL_MS);
/// How often the NICs are refreshed, because their learned addresses change without the cluster state.
const NIC_INTERVAL: Span = Span::millis(500);
/// How often a board without memory for the balancer tries again.
const MEMORY_RETRY: Span = Span::millis(10_000);

/// The inputs of the balancer's configuration. It is rebuilt when they change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Revision {
    era: Era,
    index: Index,
    /// The services that this board announces, with a bit for each.
    announced: u16,
}

/// Configures and polls the service balancer on the agent's behalf.
pub struct BalancerSync {
    /// How many of [`HEAP_BLOCKS`] the heap has been given.
    heap_blocks: usize,
    is_enabled: bool,
    configured: Option<Revision>,
    poll_at: Micros,
    describe_nics_at: Micros,
}

impl BalancerSync {
    /// The balancer starts disabled, since it needs memory and most clusters have no services.
    pub const NEW: Self = Self {
        heap_blocks: 0,
        is_enabled: false,
        configured: None,
        poll_at: Micros(0),
        describe_nics_at: Micros(0),
    };

    /// When [`poll`](Self::poll) has to run next, if the board has ever had a service.
    pub fn deadline(&self) -> Option<Micros> {
        self.is_enabled.then_some(self.poll_at)
    }

    #[cold]
    fn enable(&mut self, balancer: &Balancer) {
        let missing = HEAP_BLOCKS[self.heap_blocks..].iter();
        self.heap_blocks += missing.map_while(|bytes| memory::grow_heap(*bytes)).count();
        let seed = u64::from_le_bytes(random::draw());
        self.is_enabled = self.heap_blocks == HEAP_BLOCKS.len()
            && balancer.enable(seed, milliseconds(now_micros())).is_ok();
        if !self.is_enabled {
            self.poll_at = now_micros().after(MEMORY_RETRY);
            alert!(
                Services,
                "this board had no memory for services; drain it and restart it"
            );
        }
    }

    /// Gives the balancer what has changed, extends its permit with the lease, and polls it when that is due.
    #[inline(never)]
    pub fn poll(
        &mut self,
        agent: &BoardAgent,
        local: &AgentState,
        host: &impl NetHost,
        batch: &impl FrameBatch,
    ) {
        let (node, balancer) = (agent.node(), host.net().balancer());
        let state = node.cluster_state();
        if !self.is_enabled {
            if state.has_services() && self.poll_at <= now_micros() {
                self.enable(balancer);
            }
            return;
        }
        let now = now_micros();
        let announced = state.services().filter(|it| node.announces(it.0, now));
        let announced = announced.fold(0, |set, (id, _)| set | 1 << id.at());
        let revision = Revision {
            era: node.era(),
            index: state.index,
            announced,
        };
        if self.configured.replace(revision) != Some(revision) {
            for id in (0..).map(ServiceId).take(limits::SERVICES) {
                balancer.set_service(
                    id.at(),
                    describe_service(state, id, announced >> id.at() & 1 != 0).as_ref(),
                );
            }
            (self.poll_at, self.describe_nics_at) = (now, now);
        }
        // This comes after the services, so that a new lease never covers an address that was lost with the old one.
        balancer
            .gate
            .open(&local.authority, ticks_at(node.lease().until()), 0);
        if self.describe_nics_at <= now {
            self.describe_nics_at = now.after(NIC_INTERVAL);
            for (index, copy) in local.copies.iter().enumerate() {
                if let Some((copy, slot)) = copy.zip(host.guests().find(index)) {
                    describe_nics(balancer, state, copy.guest, slot);
                }
            }
        }
        if self.poll_at <= now {
            self.poll_at = now.after(POLL_INTERVAL);
            // A guest may have a lease and still wait for a standby or replica that has not rejoined.
            balancer.set_checks_paused(node.is_in_outage());
            batch.poll_services(milliseconds(now));
        }
    }

    /// Stops announcing an address before the agent tells the leader so.
    pub fn withdraw(&mut self, balancer: &Balancer, address: [u8; 4], vlan: Option<u16>) {
        balancer.withdraw(address.into(), vlan_of(vlan));
        self.configured = None;
    }
}

pub(super) fn milliseconds(time: Micros) -> u64 {
    time.0 / 1000
}

fn vlan_of(number: Option<u16>) -> Vlan {
    number.map_or(Vlan::NONE, Vlan::new)
}

/// The counters of a service that this board announces.
pub fn report_announcer(balancer: &Balancer, service: ServiceId) -> Option<AnnouncerReport> {
    let stats = balancer.announcer_stats(service.at())?;
    Some(AnnouncerReport {
        conflict: stats.conflict.map(|mac| mac.0),
        forwarded: stats.forwarded,
        refused: stats.refused,
    })
}

/// A local guest's health and connections as a back end of `service`.
pub fn report_backend(
    balancer: &Balancer,
    service: ServiceId,
    slot: &GuestSlot,
) -> Option<BackendReport> {
    let mut ports = slot.ports().iter();
    let stats = ports.find_map(|port| balancer.backend_stats(*port, service.at()))?;
    Some(BackendReport {
        verdict: stats.is_healthy,
        failure: stats.failure.map(wire_failure),
        connections: stats.connections,
        accepted: stats.accepted,
    })
}

pub(super) fn wire_failure(failure: balancer::CheckFailure) -> CheckFailure {
    match failure {
        balancer::CheckFailure::NoAddress => CheckFailure::NoAddress {},
        balancer::CheckFailure::Timeout => CheckFailure::Timeout {},
        balancer::CheckFailure::Refused => CheckFailure::Refused {},
        balancer::CheckFailure::Status(code) => CheckFailure::Status { code },
        balancer::CheckFailure::NotHttp => CheckFailure::NotHttp {},
    }
}

/// As many of each NIC's learned addresses as a report holds, the IPv4 ones first.
pub fn report_addresses(slot: &GuestSlot) -> LearnedAddresses {
    slot.guest
        .learned_addresses()
        .map(|learned| {
            let family = |is_v4| {
                learned
                    .iter()
                    .filter(move |it| it.to_ipv4_mapped().is_some() == is_v4)
            };
            let mut report = Vec::new();
            report.extend(
                family(true)
                    .chain(family(false))
                    .map(|it| it.octets())
                    .take(report.capacity()),
            );
            report
        })
        .collect()
}

/// A free number for a back end. It follows from the guest's slot where possible, so that it rarely changes and
/// connections need not be searched for.
fn backend_number(guest: GuestId, taken: u64) -> Option<usize> {
    let numbers = (guest.at()..).take(balancer::MAX_BACKENDS);
    numbers
        .map(|it| it % balancer::MAX_BACKENDS)
        .find(|it| taken >> it & 1 == 0)
}

/// Translates a service of the cluster state into the balancer's configuration.
fn describe_service(
    state: &BoardClusterState,
    id: ServiceId,
    is_announced: bool,
) -> Option<Service> {
    let service = state.service(id)?;
    let spec = &service.spec;
    let (mut candidates, mut macs) = (0, [Mac([0; 6]); balancer::MAX_BACKENDS]);
    let mut healthy = 0;
    // Draining guests come on top of the configured ones, and must not crowd those out.
    let spare = balancer::MAX_BACKENDS.saturating_sub(service.healthy.len());
    for guest in (service.healthy | service.draining.iter().take(spare).collect()).iter() {
        if let Some((nic, number)) = state
            .backend_nic(id, guest)
            .zip(backend_number(guest, candidates))
        {
            candidates |= 1 << number;
            healthy |= u64::from(service.healthy.has(guest)) << number;
            macs[number] = Mac(nic.mac);
        }
    }
    let ports = spec.ports.iter().map(|it| PortMapping {
        protocol: match it.protocol {
            Protocol::Tcp => balancer::Protocol::Tcp,
            Protocol::Udp => balancer::Protocol::Udp,
        },
        port: it.port,
        guest_port: it.guest_port,
    });
    Some(Service {
        frontend: Frontend {
            address: spec.address.into(),
            mac: Mac(spec.mac),
            vlan: vlan_of(spec.vlan),
        },
        ports: ports.collect(),
        is_sticky: spec.sticky,
        check: match &spec.check {
            HealthCheck::None {} => Check::Arp,
            HealthCheck::Tcp { port } => Check::Tcp(*port),
            HealthCheck::Http { port, path } => Check::Http(*port, path.chars().collect()),
        },
        is_announced,
        healthy,
        candidates,
        macs,
    })
}

/// Tells the balancer which services each NIC of a local guest serves, and at which addresses.
fn describe_nics(balancer: &Balancer, state: &BoardClusterState, guest: GuestId, slot: &GuestSlot) {
    let nics = slot
        .source()
        .guest
        .nics
        .iter()
        .zip(slot.guest.learned_addresses());
    for (index, ((nic, learned), port)) in nics.zip(slot.ports()).enumerate() {
        let services = state.services().filter(|(id, service)| {
            (service.candidates() | state.backends(*id)).has(guest)
                && state
                    .backend_nic(*id, guest)
                    .is_some_and(|it| it.index == index)
        });
        let addresses: Vec<Ipv4Addr, MAX_ADDRESSES> = match state.nic_address(guest, index) {
            Some(configured) => [configured.address.into()].into(),
            None => learned
                .iter()
                .filter_map(|it| it.to_ipv4_mapped())
                .collect(),
        };
        let services = services.fold(0, |set, (id, _)| set | 1 << id.at());
        balancer.set_nic(
            *port,
            &BackendNic {
                mac: Mac(nic.mac.octets()),
                services,
                addresses: &addresses,
            },
        );
    }
}
