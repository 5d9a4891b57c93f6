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
use el2_hyp::gate::Ticks;
use el2_hyp::host::Host;
use heapless::Vec;

use super::state::AgentHost;
use super::{BoardAgent, BoardClusterState};
use crate::clock::{now, ticks_at};
use crate::guests::{self, GuestSlot};
use crate::{alert, memory, random};

const _: () = {
    assert!(
        limits::SERVICES == balancer::MAX_SERVICES
            && limits::SERVICE_PORTS == balancer::MAX_SERVICE_PORTS
    );
    assert!(
        limits::GUESTS <= balancer::MAX_BACKENDS
            && limits::CHECK_PATH_BYTES == balancer::MAX_CHECK_PATH
    );
    let [pool, indexes, cache] = HEAP_BLOCKS;
    assert!(pool + indexes + cache < (limits::SERVICE_MEMORY_MIB as usize) << 20);
};

const POLL_INTERVAL: Span = Span::millis(balancer::POLL_INTERVAL_MS);
/// How often NICs are described without a change of the cluster state, for the sake of their learned addresses.
const NIC_INTERVAL: Span = Span::millis(500);
/// How often a board without memory for the balancer tries again.
const MEMORY_RETRY: Span = Span::millis(10_000);

/// What the balancer's configuration follows from.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Revision {
    era: Era,
    index: Index,
    /// The services that this board announces, with a bit for each.
    announced: u16,
}

/// What the balancer was last told, and when it is due again.
pub struct BalancerSync {
    /// How many of [`HEAP_BLOCKS`] the heap has been given.
    heap_blocks: usize,
    is_enabled: bool,
    configured: Option<Revision>,
    poll_at: Micros,
    describe_nics_at: Micros,
}

impl BalancerSync {
    pub const NEW: Self = Self {
        heap_blocks: 0,
        is_enabled: false,
        configured: None,
        poll_at: Micros(0),
        describe_nics_at: Micros(0),
    };

    /// When [`AgentHost::sync_services`] has to run next, if the board has ever had a service.
    pub fn deadline(&self) -> Option<Micros> {
        self.is_enabled.then_some(self.poll_at)
    }

    #[cold]
    fn enable(&mut self, balancer: &Balancer) {
        let missing = HEAP_BLOCKS[self.heap_blocks..].iter();
        self.heap_blocks += missing.map_while(|bytes| memory::grow_heap(*bytes)).count();
        let seed = u64::from_le_bytes(random::draw());
        self.is_enabled = self.heap_blocks == HEAP_BLOCKS.len()
            && balancer.enable(seed, milliseconds(now())).is_ok();
        if !self.is_enabled {
            self.poll_at = now().after(MEMORY_RETRY);
            alert!(
                Services,
                "this board had no memory for services; drain it and restart it"
            );
        }
    }
}

fn milliseconds(time: Micros) -> u64 {
    time.0 / 1000
}

fn vlan_of(number: Option<u16>) -> Vlan {
    number.map_or(Vlan::NONE, Vlan::new)
}

impl<H: Host> AgentHost<'_, H> {
    /// Gives the balancer what has changed, extends its permit with the lease, and polls it when that is due.
    #[inline(never)]
    pub fn sync_services(&mut self, agent: &BoardAgent) {
        let (node, balancer, sync) = (agent.node(), self.network.balancer(), &mut *self.balancer);
        let state = node.cluster_state();
        if !sync.is_enabled {
            if state.has_services() && sync.poll_at <= now() {
                sync.enable(balancer);
            }
            return;
        }
        let now = now();
        let announced = state.services().filter(|it| node.announces(it.0, now));
        let announced = announced.fold(0, |set, (id, _)| set | 1 << id.at());
        let revision = Revision {
            era: node.era(),
            index: state.index,
            announced,
        };
        if sync.configured.replace(revision) != Some(revision) {
            for id in (0..).map(ServiceId).take(limits::SERVICES) {
                balancer.set_service(
                    id.at(),
                    describe_service(state, id, announced >> id.at() & 1 != 0).as_ref(),
                );
            }
            (sync.poll_at, sync.describe_nics_at) = (now, now);
        }
        // After the services, so that a new lease never covers an address that went with the old one.
        balancer.gate.open(
            &self.state.authority,
            Ticks(ticks_at(node.lease().until())),
            0,
        );
        if sync.describe_nics_at <= now {
            sync.describe_nics_at = now.after(NIC_INTERVAL);
            for (place, copy) in self.state.copies.iter().enumerate() {
                if let Some((copy, slot)) = copy.zip(guests::find(place)) {
                    describe_nics(balancer, state, copy.guest, slot);
                }
            }
        }
        if sync.poll_at <= now {
            sync.poll_at = now.after(POLL_INTERVAL);
            self.view.poll_services(milliseconds(now));
        }
    }

    /// Stops announcing an address before the agent tells the leader so.
    pub(super) fn withdraw(&mut self, address: [u8; 4], vlan: Option<u16>) {
        self.network
            .balancer()
            .withdraw(address.into(), vlan_of(vlan));
        self.balancer.configured = None;
    }

    pub(super) fn report_announcer(&self, service: ServiceId) -> Option<AnnouncerReport> {
        let stats = self.network.balancer().announcer_stats(service.at())?;
        Some(AnnouncerReport {
            conflict: stats.conflict.map(|mac| mac.0),
            forwarded: stats.forwarded,
            refused: stats.refused,
        })
    }

    pub(super) fn report_backend(
        &self,
        service: ServiceId,
        guest: GuestId,
    ) -> Option<BackendReport> {
        let mut ports = self
            .state
            .slot_of_any_epoch(guest)
            .and_then(guests::find)?
            .ports()
            .iter();
        let stats =
            ports.find_map(|port| self.network.balancer().backend_stats(*port, service.at()))?;
        Some(BackendReport {
            verdict: stats.is_healthy,
            failure: stats.failure.map(|failure| match failure {
                balancer::CheckFailure::NoAddress => CheckFailure::NoAddress {},
                balancer::CheckFailure::Timeout => CheckFailure::Timeout {},
                balancer::CheckFailure::Refused => CheckFailure::Refused {},
                balancer::CheckFailure::Status(code) => CheckFailure::Status { code },
                balancer::CheckFailure::NotHttp => CheckFailure::NotHttp {},
            }),
            connections: stats.connections,
            accepted: stats.accepted,
        })
    }

    /// As many of each NIC's learned addresses as a report holds, the IPv4 ones first.
    pub(super) fn report_addresses(&self, guest: GuestId) -> LearnedAddresses {
        let slot = self.state.slot_of_any_epoch(guest).and_then(guests::find);
        let nics = slot
            .into_iter()
            .flat_map(|slot| slot.guest.learned_addresses());
        nics.map(|learned| {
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
}

fn describe_service(
    state: &BoardClusterState,
    id: ServiceId,
    is_announced: bool,
) -> Option<Service> {
    let service = state.service(id)?;
    let spec = &service.spec;
    let (mut candidates, mut macs) = (0, [Mac([0; 6]); balancer::MAX_BACKENDS]);
    for guest in service.candidates().iter() {
        if let Some(nic) = state.backend_nic(id, guest) {
            candidates |= 1 << guest.at();
            macs[guest.at()] = Mac(nic.mac);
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
        healthy: service.healthy.0 & candidates,
        candidates,
        macs,
    })
}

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
