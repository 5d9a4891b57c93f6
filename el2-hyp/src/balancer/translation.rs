//! Address translation at a back end's NIC, in both directions.

use super::backends::{AnswerAddresses, Backends};
use super::connection::{Connection, State, Via};
use super::hash::Hasher;
use super::health::CHECK_PORTS;
use super::packet::{End, Flow, Kind, Packet, Socket};
use crate::frame::build::Arp;
use crate::port_id::PortId;

/// Ports that are tried in place of a client's own.
const ALIAS_TRIES: u64 = 16;

/// What is to be done with a frame for a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inbound {
    /// Deliver it with the headers as they are now.
    Deliver,
    /// The connection is not here. The rewritten headers take the frame back to the announcer.
    Return,
    /// There is no space for its connection.
    Drop,
}

/// What is to be done with a frame from a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outbound {
    /// Forward it as it came.
    Pass,
    /// Forward it with the rewritten headers.
    Translated,
    /// The guest is its own client: give it the frame with the rewritten headers.
    Hairpin,
    /// It answers a health check.
    Check,
}

impl Backends {
    /// Tracks and translates a frame for the NIC at `port`.
    #[inline(always)]
    pub fn inbound(&mut self, port: PortId, packet: &mut Packet) -> Inbound {
        // With a constant kind the compiler resolves every offset for the two that matter.
        match packet.kind() {
            Kind::Tcp => self.inbound_of(Kind::Tcp, port, packet),
            Kind::Udp => self.inbound_of(Kind::Udp, port, packet),
            Kind::LaterFragment => self.inbound_fragment(port, packet),
            kind => self.inbound_of(kind, port, packet),
        }
    }

    #[inline(always)]
    fn inbound_of(&mut self, kind: Kind, port: PortId, packet: &mut Packet) -> Inbound {
        let Some(flow) = packet.flow(kind) else {
            return Inbound::Deliver;
        };
        let index = match self.table.find_inbound(port, &flow) {
            Some(index) if matches!(kind, Kind::Error(_)) => index,
            Some(index) if self.table.get(index).is_steady(packet) => {
                self.table.touch(index);
                index
            }
            found => match self.admit(port, found, packet) {
                Ok(index) => index,
                Err(verdict) => return verdict,
            },
        };
        let connection = self.table.get(index);
        if connection.peer() != flow.source {
            packet.translate(kind, End::Source, connection.peer());
        } else if connection.via == Via::DIRECT {
            return Inbound::Deliver;
        }
        let guest = Socket {
            address: self.nics[port.index()].address,
            port: connection.guest_port,
        };
        packet.translate(kind, End::Destination, guest);
        packet.set_marked(false);
        Inbound::Deliver
    }

    /// Deals with a packet that changes its connection's state, or has no connection yet.
    #[inline(never)]
    fn admit(
        &mut self,
        port: PortId,
        found: Option<usize>,
        packet: &mut Packet,
    ) -> Result<usize, Inbound> {
        let Some(index) = found else {
            return self.open(port, packet);
        };
        let connection = self.table.get(index);
        if connection.via != Via::DIRECT && connection.disowns(packet) {
            return Err(return_to_announcer(packet));
        }
        if connection.state == State::Closed && packet.can_open(Kind::Tcp) {
            // The client uses its port again, and the service may have changed since.
            self.table.remove(index);
            return self.open(port, packet);
        }
        self.table.update(index, |it| it.track_client(packet));
        Ok(index)
    }

    /// Begins to track the connection of a packet that has none.
    fn open(&mut self, port: PortId, packet: &mut Packet) -> Result<usize, Inbound> {
        let kind = packet.kind();
        let flow = packet.flow(kind).ok_or(Inbound::Deliver)?;
        let (via, guest_port) = self.route(port, &flow, packet).ok_or(Inbound::Deliver)?;
        let is_new = packet.can_open(kind) && !packet.is_marked();
        let state = match kind {
            _ if via != Via::DIRECT && !is_new => return Err(return_to_announcer(packet)),
            _ if self.nics[port.index()].address == 0 => return Err(Inbound::Drop),
            Kind::Udp => State::Datagram,
            Kind::Tcp if is_new => State::Opening,
            Kind::Tcp => State::Adopted,
            _ => return Err(Inbound::Deliver),
        };
        let mut connection = Connection {
            client_address: flow.source.address,
            client_port: flow.source.port,
            front_address: flow.destination.address,
            front_port: flow.destination.port,
            peer_port: flow.source.port,
            guest_port,
            expected: 0,
            state,
            via,
        };
        connection.peer_port = self
            .free_peer_port(port, &connection)
            .ok_or(Inbound::Drop)?;
        let is_translated = via != Via::DIRECT || connection.peer() != flow.source;
        let index = self.table.insert(port, connection, state.lifetime());
        let index = index.ok_or(if is_translated {
            Inbound::Drop
        } else {
            Inbound::Deliver
        })?;
        let mut bindings = self.nics[port.index()].bindings.iter_mut();
        if let Some(binding) = bindings.find(|it| Some(it.service_id) == via.service_id()) {
            binding.accepted += 1;
        }
        Ok(index)
    }

    /// The way by which a flow reaches the guest, and at which port; none if it has nothing to do with a service.
    fn route(&self, port: PortId, flow: &Flow, packet: &Packet) -> Option<(Via, u16)> {
        let nic = &self.nics[port.index()];
        let Socket {
            address,
            port: front_port,
        } = flow.destination;
        nic.bindings.iter().find_map(|binding| {
            let service = self.services[binding.service_id].as_ref()?;
            if address == nic.address {
                let mut ports = service.ports.iter();
                let can_clash =
                    ports.any(|it| it.guest_port == front_port && it.protocol == flow.protocol);
                return can_clash.then_some((Via::DIRECT, front_port));
            }
            let via = Via::service(binding.service_id, flow.source.address == nic.address);
            let guest_port = service.guest_port(flow.protocol, front_port)?;
            packet
                .is_forwarded_for(&service.frontend)
                .then_some((via, guest_port))
        })
    }

    /// The client's own port, unless the guest could not tell the connection from another one.
    fn free_peer_port(&self, port: PortId, connection: &Connection) -> Option<u16> {
        let peer = connection.peer();
        let aliases = (0..ALIAS_TRIES).map(|it| Hasher::SHARED.hash(peer.port.into(), it) as u16);
        let unprivileged = aliases.filter(|it| *it >= CHECK_PORTS.end);
        core::iter::once(peer.port)
            .chain(unprivileged)
            .find(|&candidate| {
                let peer = Socket {
                    port: candidate,
                    ..peer
                };
                let taken = self.table.find_outbound(
                    port,
                    connection.protocol(),
                    connection.guest_port,
                    peer,
                );
                taken.is_none()
                    && !(connection.via.is_hairpin() && CHECK_PORTS.contains(&candidate))
            })
    }

    #[cold]
    fn inbound_fragment(&self, port: PortId, packet: &mut Packet) -> Inbound {
        let nic = &self.nics[port.index()];
        let mut services = self.services.iter().flatten();
        if !services.any(|it| packet.is_forwarded_for(&it.frontend)) {
            return Inbound::Deliver;
        }
        if packet.address(End::Source) == nic.address {
            packet.set_address(End::Source, packet.address(End::Destination));
        }
        packet.set_address(End::Destination, nic.address);
        Inbound::Deliver
    }

    /// Tracks and translates a frame from the NIC at `port`. It may be asked again for a frame that had to wait.
    #[inline(always)]
    pub fn outbound(&mut self, port: PortId, packet: &mut Packet) -> Outbound {
        match packet.kind() {
            Kind::Tcp => self.outbound_of(Kind::Tcp, port, packet),
            Kind::Udp => self.outbound_of(Kind::Udp, port, packet),
            Kind::LaterFragment => self.outbound_fragment(port, packet),
            kind => self.outbound_of(kind, port, packet),
        }
    }

    #[inline(always)]
    fn outbound_of(&mut self, kind: Kind, port: PortId, packet: &mut Packet) -> Outbound {
        let nic = &mut self.nics[port.index()];
        let flow = packet
            .flow(kind)
            .filter(|it| it.source.address == nic.address);
        let found = flow.and_then(|it| {
            self.table
                .find_outbound(port, it.protocol, it.source.port, it.destination)
        });
        if packet.has_more_fragments() {
            let addresses = found
                .map(|it| self.table.get(it))
                .map(|it| AnswerAddresses {
                    front: it.front_address,
                    client: it.client_address,
                });
            nic.fragments.remember(packet, addresses);
        }
        let Some(index) = found else {
            return self.outbound_untracked(port, packet);
        };
        match kind {
            Kind::Error(_) => {}
            Kind::Udp => self.table.touch(index),
            _ if self.table.get(index).is_steady(packet) => {
                self.table.touch_by_answer(index, packet)
            }
            _ => self.track_answer(index, packet),
        }
        let connection = self.table.get(index);
        if connection.peer() != connection.client() {
            packet.translate(kind, End::Destination, connection.client());
        } else if connection.via == Via::DIRECT {
            return Outbound::Pass;
        }
        packet.translate(kind, End::Source, connection.front());
        finish_answer(packet, connection.via.is_hairpin())
    }

    #[inline(never)]
    fn track_answer(&mut self, index: usize, segment: &Packet) {
        self.table.update(index, |it| it.track_guest(segment));
    }

    #[inline(never)]
    fn outbound_untracked(&mut self, port: PortId, packet: &Packet) -> Outbound {
        if let Some(reply) = Arp::parse(packet.head()).filter(|it| !it.is_request) {
            self.hear_arp(port, &reply);
        }
        let flow = packet
            .flow(Kind::Tcp)
            .filter(|_| packet.kind() == Kind::Tcp);
        match flow.and_then(|flow| self.probe_for(port, &flow)) {
            Some(_) => Outbound::Check,
            None => Outbound::Pass,
        }
    }

    #[cold]
    fn outbound_fragment(&self, port: PortId, packet: &mut Packet) -> Outbound {
        let nic = &self.nics[port.index()];
        let Some(addresses) = nic.fragments.recall(packet).flatten() else {
            return Outbound::Pass;
        };
        packet.set_address(End::Source, addresses.front);
        packet.set_address(End::Destination, addresses.client);
        finish_answer(packet, addresses.client == nic.address)
    }
}

#[inline(always)]
fn finish_answer(packet: &mut Packet, is_hairpin: bool) -> Outbound {
    if !is_hairpin {
        return Outbound::Translated;
    }
    packet.swap_macs();
    Outbound::Hairpin
}

fn return_to_announcer(packet: &mut Packet) -> Inbound {
    packet.swap_macs();
    packet.set_marked(true);
    Inbound::Return
}
