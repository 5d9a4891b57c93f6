//! The NICs of this board that are back ends: their services, their addresses and their health.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::Ipv4Addr;

use super::config::{MAX_SERVICES, Service, members};
use super::filter::PortFilter;
use super::fragments::Fragments;
use super::health::{CHECK_INTERVAL_MS, CheckFailure, Probe, Target};
use super::memory::NoMemory;
use super::packet::{Flow, Packet};
use super::table::Table;
use crate::frame::Mac;
use crate::frame::build::{Arp, Built};
use crate::port_id::{MAX_PORTS, PortId};

/// Fragmented datagrams that one NIC can send at once: one for each vCPU.
const FRAGMENTED_ANSWERS: usize = crate::psci::MAX_VCPUS;

/// The addresses that the fragments of a translated answer get.
#[derive(Clone, Copy)]
pub(super) struct AnswerAddresses {
    pub front: u32,
    pub client: u32,
}

/// A guest's NIC as the balancer needs to know it.
#[derive(Clone, Copy, Debug)]
pub struct BackendNic<'a> {
    /// The NIC's own MAC address.
    pub mac: Mac,
    /// The services of which it is a back end, healthy or not, with a bit for each.
    pub services: u16,
    /// The configured address alone, or else those that the guest has named, the latest first.
    pub addresses: &'a [Ipv4Addr],
}

/// What this board has seen of a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackendStats {
    /// None until two checks in a row have passed, or three have failed.
    pub is_healthy: Option<bool>,
    /// Why the last check failed, if it did.
    pub failure: Option<CheckFailure>,
    /// Established TCP connections and UDP flows.
    pub connections: u32,
    /// Connections and flows that were begun on this board.
    pub accepted: u64,
}

/// A NIC's part in one service.
pub(super) struct Binding {
    pub service_id: usize,
    pub accepted: u64,
    /// Whether the announcer may still send it frames.
    is_candidate: bool,
    probe: Probe,
}

impl Binding {
    /// False once an unhealthy back end has drained. The announcer has then reset its clients.
    fn has_clients(&self) -> bool {
        self.is_candidate || self.probe.is_healthy != Some(false)
    }
}

pub(super) struct Nic {
    /// None until the NIC was configured. A guest that is still arriving has only an address and connections.
    mac: Option<Mac>,
    /// Unspecified while it is not known.
    pub address: u32,
    pub bindings: Vec<Binding>,
    pub filter: PortFilter,
    pub fragments: Fragments<Option<AnswerAddresses>, FRAGMENTED_ANSWERS>,
    /// The export in progress has to send all connections, not only those that changed.
    pub exports_all: bool,
    /// The last byte of the next address that the guest is asked for.
    next_scanned: u8,
    /// The address stays until then, so that its checks get a chance.
    keeps_address_until_ms: u64,
}

impl Nic {
    const UNUSED: Self = Self {
        mac: None,
        address: 0,
        bindings: Vec::new(),
        filter: PortFilter::NONE,
        fragments: Fragments::new(),
        exports_all: false,
        next_scanned: 0,
        keeps_address_until_ms: 0,
    };

    /// Each of its checks with what that is aimed at.
    fn probes<'a>(
        &'a mut self,
        services: &'a Services,
    ) -> impl Iterator<Item = (&'a mut Probe, Target<'a>)> {
        let (mac, address) = (self.mac, Ipv4Addr::from_bits(self.address));
        self.bindings.iter_mut().filter_map(move |binding| {
            let service = services[binding.service_id].as_ref()?;
            let target = Target {
                port_block: binding.service_id,
                check: &service.check,
                source_mac: service.frontend.mac,
                source: service.frontend.address,
                host: service.frontend.address,
                mac: mac?,
                address,
            };
            Some((&mut binding.probe, target))
        })
    }
}

type Services = [Option<Box<Service>>; MAX_SERVICES];

/// The back ends of this board, and their connections.
pub(super) struct Backends {
    pub services: Services,
    /// By the index of their switch port.
    pub nics: Box<[Nic]>,
    pub table: Table,
    now_ms: u64,
}

impl Backends {
    pub fn new(seed: u64, now_ms: u64) -> Result<Self, NoMemory> {
        Ok(Self {
            table: Table::new(seed, now_ms)?,
            services: [const { None }; MAX_SERVICES],
            nics: (0..MAX_PORTS).map(|_| Nic::UNUSED).collect(),
            now_ms,
        })
    }

    pub fn set_service(&mut self, id: usize, service: Option<&Service>) {
        let both = self.services[id].as_deref().zip(service);
        if !both.is_some_and(|(old, new)| old.frontend == new.frontend && old.check == new.check) {
            let bindings = self.nics.iter_mut().flat_map(|nic| &mut nic.bindings);
            for binding in bindings.filter(|it| it.service_id == id) {
                binding.probe = Probe::default();
            }
        }
        self.services[id] = service.cloned().map(Box::new);
    }

    pub fn set_nic(&mut self, port: PortId, config: &BackendNic) {
        let nic = &mut self.nics[port.index()];
        nic.mac = Some(config.mac);
        nic.bindings
            .retain(|it| config.services >> it.service_id & 1 != 0);
        // Connections that a former configuration let in still have to be translated.
        if self.table.is_empty(port) {
            nic.filter = PortFilter::NONE;
        }
        for service_id in members(config.services.into()) {
            let Some(service) = &self.services[service_id] else {
                continue;
            };
            let guest_ports = service.ports.iter().map(|it| it.guest_port);
            guest_ports
                .chain(service.check.port())
                .for_each(|it| nic.filter.add(it));
            let is_candidate = members(service.candidates).any(|it| service.macs[it] == config.mac);
            match nic
                .bindings
                .iter_mut()
                .find(|it| it.service_id == service_id)
            {
                Some(binding) => binding.is_candidate = is_candidate,
                None => nic.bindings.push(Binding {
                    service_id,
                    accepted: 0,
                    is_candidate,
                    probe: Probe::default(),
                }),
            }
        }
        self.choose_address(port, config.addresses);
    }

    /// Keeps an address that works. While all checks fail, the guest's addresses are tried in turn.
    fn choose_address(&mut self, port: PortId, addresses: &[Ipv4Addr]) {
        let nic = &mut self.nics[port.index()];
        let is_failing =
            |it: &Binding| it.probe.is_healthy == Some(false) && it.probe.failure.is_some();
        let is_useless = self.now_ms >= nic.keeps_address_until_ms
            && nic
                .bindings
                .iter()
                .all(|it| is_failing(it) && self.table.open(port, it.service_id) == 0);
        if nic.bindings.is_empty() || nic.address != 0 && !is_useless {
            return;
        }
        let usable = || {
            addresses
                .iter()
                .filter(|it| !it.is_link_local())
                .map(|it| it.to_bits())
        };
        let next = match nic.address {
            0 => usable().next(),
            current => usable().min_by_key(|it| it.wrapping_sub(current).wrapping_sub(1)),
        };
        if let Some(address) = next {
            nic.keeps_address_until_ms = self.now_ms + 2 * CHECK_INTERVAL_MS;
            self.set_address(port, address);
        }
    }

    /// Changes a NIC's address, which ends its connections.
    pub fn set_address(&mut self, port: PortId, address: u32) {
        if core::mem::replace(&mut self.nics[port.index()].address, address) != address {
            self.table.clear(port);
        }
    }

    pub fn release(&mut self, port: PortId) {
        self.nics[port.index()] = Nic::UNUSED;
        self.table.clear(port);
        self.table.set_logged(port, false);
    }

    pub fn stats(&self, port: PortId, service_id: usize) -> Option<BackendStats> {
        let binding = self.nics[port.index()]
            .bindings
            .iter()
            .find(|it| it.service_id == service_id)?;
        Some(BackendStats {
            is_healthy: binding.probe.is_healthy,
            failure: binding.probe.failure,
            connections: self.table.open(port, service_id),
            accepted: binding.accepted,
        })
    }

    /// Forgets some connections that have expired, or whose service the guest has left.
    pub fn expire(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.table.sweep(now_ms, |port, connection| {
            let nic = &self.nics[port.index()];
            let is_bound = |id| {
                nic.bindings
                    .iter()
                    .any(|it| it.service_id == id && it.has_clients())
            };
            match connection.via.service_id() {
                _ if nic.mac.is_none() => true,
                Some(id) => is_bound(id),
                None => !nic.bindings.is_empty() || connection.peer() != connection.client(),
            }
        });
    }

    /// Sends the health checks that are due, and looks for the addresses of guests that have named none.
    pub fn check(&mut self, send: &mut dyn FnMut(PortId, &Built)) {
        for (index, nic) in (0..)
            .zip(&mut self.nics)
            .filter(|it| !it.1.bindings.is_empty())
        {
            let send = &mut |frame: &Built| send(PortId::from_index(index), frame);
            let first = nic.next_scanned;
            let mut next = first;
            for (probe, target) in nic.probes(&self.services) {
                probe.poll(&target, self.now_ms, send);
                if target.address.is_unspecified() {
                    next = target.scan(first, send);
                }
            }
            nic.next_scanned = next;
        }
    }

    /// Has the checks in flight end without a result.
    pub fn abandon_checks(&mut self) {
        for binding in self.nics.iter_mut().flat_map(|nic| &mut nic.bindings) {
            binding.probe.awaits_result = false;
        }
    }

    /// Shows a guest's ARP reply to its health checks.
    pub fn hear_arp(&mut self, port: PortId, arp: &Arp) {
        for (probe, target) in self.nics[port.index()].probes(&self.services) {
            probe.hear_arp(&target, arp);
        }
    }

    /// The health check that a guest's TCP segment answers, if any.
    pub fn probe_for(&mut self, port: PortId, flow: &Flow) -> Option<(&mut Probe, Target<'_>)> {
        self.nics[port.index()]
            .probes(&self.services)
            .find(|(_, target)| target.is_answered_by(flow))
    }

    /// Gives a guest's TCP segment to its health check, and returns the reply.
    pub fn answer_check(&mut self, port: PortId, segment: &Packet) -> Option<Built> {
        let flow = segment.flow(segment.kind())?;
        let (probe, target) = self.probe_for(port, &flow)?;
        probe.hear_tcp(&target, &flow, segment)
    }
}
