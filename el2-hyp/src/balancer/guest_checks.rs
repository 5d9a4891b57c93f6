//! The network part of guests' own checks: one probe at a time, when the kernel asks for it.
//!
//! It shares the services' prober, but none of their tables, so it works on a board that has no services.

use alloc::vec::Vec;
use core::net::Ipv4Addr;

use super::config::Check;
use super::health::{CHECK_PORTS, CheckFailure, Probe, Target};
use super::packet::{Flow, Kind, Packet};
use crate::frame::Mac;
use crate::frame::build::{Arp, Built};
use crate::port_id::PortId;

/// For how long a guest is taken to wait for a DHCP server. Some clients try only every five minutes.
const DHCP_WAIT_MS: u64 = 400_000;

/// How a guest reaches the address from which it is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnPath {
    /// The address is in its subnet, and the address' owner answers ARP.
    Direct,
    /// The address is in its subnet and belongs to nobody, so the switch answers ARP for it.
    Proxied,
    /// By its gateway. The answer never gets there, but the guest sends none until the gateway has answered ARP.
    Routed,
}

/// One probe of a guest's NIC.
#[derive(Clone, Debug)]
pub struct ProbeRequest {
    /// What the guest must answer.
    pub check: Check,
    /// The NIC's MAC address.
    pub mac: Mac,
    /// The guest's address. If it is unspecified, the guest is asked for each address of the source's /24.
    pub address: Ipv4Addr,
    /// The MAC address from which the guest sees the probe come.
    pub source_mac: Mac,
    /// The address from which the guest sees the probe come.
    pub source: Ipv4Addr,
    /// How the guest reaches `source`.
    pub return_path: ReturnPath,
}

impl ProbeRequest {
    fn target(&self) -> Target<'_> {
        Target {
            port_block: 0,
            check: &self.check,
            source_mac: self.source_mac,
            source: self.source,
            host: self.address,
            mac: self.mac,
            address: self.address,
        }
    }
}

/// How a probe has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The guest has answered as it should.
    Passed,
    /// It has not.
    Failed(CheckFailure),
    /// The guest is alive, but sent only ARP or DHCP requests: its router is probably down.
    NoRoute,
}

/// A guest's frame that may be for its probe.
pub(super) enum Answer {
    ArpRequest(Arp),
    Segment(Flow),
}

impl Answer {
    /// Needs no lock, and so keeps the guest's other frames cheap.
    pub fn of(packet: &Packet) -> Option<Self> {
        if packet.kind() == Kind::Tcp {
            let flow = packet.flow(Kind::Tcp)?;
            CHECK_PORTS
                .contains(&flow.destination.port)
                .then_some(Self::Segment(flow))
        } else {
            Arp::parse(packet.head())
                .filter(|it| it.is_request)
                .map(Self::ArpRequest)
        }
    }
}

/// A NIC's latest probe. It outlives its result, so that late answers do not reach the wire.
struct CheckedNic {
    port: PortId,
    request: ProbeRequest,
    probe: Probe,
    next_scanned: u8,
    /// The guest has broadcast an ARP request since the probe began.
    seeks_gateway: bool,
    has_answered: bool,
    began_ms: u64,
    /// The guest has broadcast a DHCP request, and has answered no probe since.
    seeks_lease_until_ms: u64,
}

/// The NICs of this board whose guests have a TCP or HTTP check.
pub(super) struct GuestChecks(Vec<CheckedNic>);

impl GuestChecks {
    pub const NEW: Self = Self(Vec::new());

    fn nic(&mut self, port: PortId) -> Option<&mut CheckedNic> {
        self.0.iter_mut().find(|it| it.port == port)
    }

    /// The TCP port from which the guest at `port` answers.
    pub fn guest_port(&mut self, port: PortId) -> Option<u16> {
        self.nic(port)?.request.check.port()
    }

    pub fn begin(
        &mut self,
        port: PortId,
        request: ProbeRequest,
        now_ms: u64,
        send: &mut dyn FnMut(&Built),
    ) {
        let mut probe = Probe::default();
        let mut next_scanned = 0;
        let mut seeks_lease_until_ms = 0;
        if let Some(last) = self.nic(port) {
            last.probe.end(&last.request.target(), send);
            (probe, next_scanned) = (last.probe.clone(), last.next_scanned);
            seeks_lease_until_ms = last.seeks_lease_until_ms;
        }
        self.remove(port);
        probe.begin(&request.target(), now_ms, send);
        self.0.push(CheckedNic {
            port,
            request,
            probe,
            next_scanned,
            seeks_gateway: false,
            has_answered: false,
            began_ms: now_ms,
            seeks_lease_until_ms,
        });
    }

    /// Repeats what has not been answered, and returns the outcome once there is one.
    pub fn poll(
        &mut self,
        port: PortId,
        now_ms: u64,
        send: &mut dyn FnMut(&Built),
    ) -> Option<ProbeOutcome> {
        let nic = self.nic(port)?;
        let target = nic.request.target();
        if nic.probe.has_expired(now_ms) {
            nic.probe.end(&target, send);
        } else if target.address.is_unspecified() {
            nic.next_scanned = target.scan(nic.next_scanned, send);
            return None;
        } else if nic.probe.awaits_result {
            nic.probe.repeat(&target, now_ms, send);
            return None;
        }
        Some(match nic.probe.failure {
            None => ProbeOutcome::Passed,
            Some(CheckFailure::Timeout) if nic.seeks_gateway && !nic.has_answered => {
                ProbeOutcome::NoRoute
            }
            Some(CheckFailure::Timeout | CheckFailure::NoAddress)
                if now_ms < nic.seeks_lease_until_ms =>
            {
                ProbeOutcome::NoRoute
            }
            Some(failure) => ProbeOutcome::Failed(failure),
        })
    }

    /// Takes in a guest's frame. Returns false if it is to be forwarded as usual.
    pub fn hear(
        &mut self,
        port: PortId,
        answer: &Answer,
        packet: &Packet,
        send: &mut dyn FnMut(&Built),
    ) -> bool {
        let Some(nic) = self.nic(port) else {
            return false;
        };
        let target = nic.request.target();
        match (answer, nic.request.return_path) {
            (Answer::Segment(flow), _) if target.is_answered_by(flow) => {
                (nic.has_answered, nic.seeks_lease_until_ms) = (true, 0);
                if let Some(reply) = nic.probe.hear_tcp(&target, flow, packet) {
                    send(&reply);
                }
                true
            }
            (Answer::ArpRequest(arp), ReturnPath::Proxied) if arp.target == target.source => {
                send(&target.arp(false, arp.sender));
                true
            }
            (Answer::ArpRequest(_), ReturnPath::Routed) => {
                nic.seeks_gateway |= packet.head().starts_with(&Mac::BROADCAST.0);
                false
            }
            _ => false,
        }
    }

    pub fn hear_dhcp(&mut self, port: PortId) {
        if let Some(nic) = self.nic(port) {
            nic.seeks_lease_until_ms = nic.began_ms + DHCP_WAIT_MS;
        }
    }

    pub fn remove(&mut self, port: PortId) {
        self.0.retain(|it| it.port != port);
    }
}
