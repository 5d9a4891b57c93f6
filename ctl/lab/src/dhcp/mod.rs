//! The lab's DHCP server (RFC 2131). It sees only guests without a configured address, since boards answer the others.
//!
//! It probes an address by ARP before it offers it. It probes again after leasing it, until the guest replies, because
//! that reply is how the guest's board learns the address. Leases are infinite. Like the switch, it is told the time.

mod leases;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use cluster_proto::manifest::Ipv4Net;
use smoltcp::wire::{
    DHCP_CLIENT_PORT, DHCP_SERVER_PORT, DhcpMessageType, DhcpOpCode, DhcpPacket, DhcpRepr,
    EthernetAddress,
};

use crate::forward::MAC;
use crate::packet::Arp;
use crate::station::{Datagram, Station, read_datagram};
use crate::switch::pipe::Time;
pub use leases::Leases;

/// How long a probe waits for its reply, in nanoseconds.
const PROBE_INTERVAL: u64 = 500_000_000;
/// How often a client is probed for. Clients take up to ten seconds to check an address before they use it.
const MAX_PROBES: u32 = 60;
/// Clients with a probe in flight.
const MAX_PENDING: usize = 256;
/// Further messages are dropped. Each may cost file I/O on the thread that carries the boards' heartbeats.
const MAX_MESSAGES_PER_SECOND: u32 = 100;
const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;
/// Some clients ignore a message that is shorter than BOOTP's (RFC 1542, section 2.1).
const MIN_MESSAGE_BYTES: usize = 300;
/// The holder of an address that a client has declined.
const UNKNOWN_HOLDER: [u8; 6] = [0; 6];
/// Options of RFC 2132.
const REQUESTED_ADDRESS: u8 = 50;
const MESSAGE_TYPE: u8 = 53;
const SERVER_IDENTIFIER: u8 = 54;

/// What matters of a message. smoltcp's own parser refuses the client identifiers that systemd sends.
#[derive(Clone, Copy)]
struct Message {
    /// `None` for a server's message.
    kind: Option<DhcpMessageType>,
    mac: [u8; 6],
    transaction: u32,
    /// The address that the client asks for or has.
    address: Ipv4Addr,
    server: Option<Ipv4Addr>,
}

impl Message {
    fn parse(frame: &[u8]) -> Option<Self> {
        let datagram = read_datagram(frame)?;
        if ![DHCP_SERVER_PORT, DHCP_CLIENT_PORT].contains(&datagram.to.port()) {
            return None;
        }
        let packet = DhcpPacket::new_checked(datagram.payload).ok()?;
        let option = |kind| {
            packet
                .options()
                .find(|it| it.kind == kind)
                .map(|it| it.data)
        };
        let address = |kind| Some(Ipv4Addr::from(*option(kind)?.first_chunk::<4>()?));
        packet.relay_agent_ip().is_unspecified().then_some(Self {
            kind: (packet.opcode() == DhcpOpCode::Request)
                .then_some((*option(MESSAGE_TYPE)?.first()?).into()),
            mac: packet.client_hardware_address().0,
            transaction: packet.transaction_id(),
            address: address(REQUESTED_ADDRESS).unwrap_or(packet.client_ip()),
            server: address(SERVER_IDENTIFIER),
        })
    }
}

struct Probe {
    address: Ipv4Addr,
    due: Time,
    count: u32,
    /// The message that waits for an offer; `None` once the address is leased.
    discover: Option<Message>,
}

pub struct DhcpServer {
    subnet: Ipv4Net,
    has_gateway: bool,
    leases: Leases,
    probes: BTreeMap<[u8; 6], Probe>,
    outgoing: Vec<Vec<u8>>,
    /// The second of the last message, and how many more may come in it.
    second: u64,
    messages_left: u32,
}

/// A guest serves DHCP at this address, so the lab should not.
#[derive(Debug, PartialEq, Eq)]
pub struct OtherServer(pub Ipv4Addr);

impl DhcpServer {
    pub fn new(subnet: Ipv4Net, has_gateway: bool, leases: Leases) -> Self {
        Self {
            subnet,
            has_gateway,
            leases,
            probes: BTreeMap::new(),
            outgoing: Vec::new(),
            second: 0,
            messages_left: MAX_MESSAGES_PER_SECOND,
        }
    }

    /// Counts a message, and returns false if there are too many.
    fn admit(&mut self, now: Time) -> bool {
        let second = now.0 / NANOSECONDS_PER_SECOND;
        if second != self.second {
            (self.second, self.messages_left) = (second, MAX_MESSAGES_PER_SECOND);
        }
        let is_admitted = self.messages_left > 0;
        self.messages_left -= u32::from(is_admitted);
        is_admitted
    }

    /// Looks at a frame on the lab's link.
    pub fn receive(&mut self, now: Time, frame: &[u8]) -> Result<(), OtherServer> {
        if let Some(arp) = Arp::parse(frame) {
            self.leases.assign(arp.sender, arp.sender_mac);
            self.probes
                .retain(|_, it| it.discover.is_some() || it.address != arp.sender);
        }
        let Some(message) = Message::parse(frame).filter(|_| self.admit(now)) else {
            return Ok(());
        };
        let Message {
            kind, mac, address, ..
        } = message;
        let other_server = message.server.filter(|it| *it != self.subnet.address);
        let is_holder = self.leases.holder(address) == Some(mac);
        match (kind, other_server) {
            (None | Some(DhcpMessageType::Request), Some(server)) => {
                return Err(OtherServer(server));
            }
            (Some(DhcpMessageType::Discover), _) => match self
                .probes
                .get_mut(&mac)
                .and_then(|it| it.discover.as_mut())
            {
                Some(earlier) => *earlier = message,
                None => self.prepare_offer(now, message, 0),
            },
            (Some(DhcpMessageType::Request), None)
                if is_holder && self.leases.choose(mac) == Some(address) =>
            {
                self.leases.save();
                self.reply(DhcpMessageType::Ack, message, address);
                self.probe(now, mac, address, 0, None);
            }
            (Some(DhcpMessageType::Request), None) => {
                self.reply(DhcpMessageType::Nak, message, Ipv4Addr::UNSPECIFIED)
            }
            (Some(DhcpMessageType::Decline), None) if is_holder => {
                self.leases.assign(address, UNKNOWN_HOLDER)
            }
            _ => {}
        }
        Ok(())
    }

    /// When [`poll`](Self::poll) next has work.
    pub fn next_due(&self) -> Option<Time> {
        self.probes.values().map(|it| it.due).min()
    }

    /// Returns the frames to send now.
    pub fn poll(&mut self, now: Time) -> Vec<Vec<u8>> {
        let expired: Vec<_> = self.probes.extract_if(.., |_, it| it.due <= now).collect();
        for (mac, probe) in expired {
            match probe.discover {
                Some(message) if self.leases.holder(probe.address) == Some(mac) => {
                    self.reply(DhcpMessageType::Offer, message, probe.address)
                }
                Some(message) => self.prepare_offer(now, message, probe.count),
                None => self.probe(now, mac, probe.address, probe.count, None),
            }
        }
        std::mem::take(&mut self.outgoing)
    }

    fn prepare_offer(&mut self, now: Time, message: Message, count: u32) {
        if let Some(address) = self.leases.choose(message.mac) {
            self.leases.assign(address, message.mac);
            self.probe(now, message.mac, address, count, Some(message));
        }
    }

    /// Sends a probe, after `count` earlier ones, and schedules the next step.
    fn probe(
        &mut self,
        now: Time,
        client: [u8; 6],
        address: Ipv4Addr,
        count: u32,
        discover: Option<Message>,
    ) {
        if count < MAX_PROBES && self.probes.len() < MAX_PENDING {
            self.outgoing
                .push(Arp::request(MAC, self.subnet.address, address));
            let probe = Probe {
                address,
                due: Time(now.0 + PROBE_INTERVAL),
                count: count + 1,
                discover,
            };
            self.probes.insert(client, probe);
        }
    }

    fn reply(&mut self, kind: DhcpMessageType, to: Message, address: Ipv4Addr) {
        let is_lease = kind != DhcpMessageType::Nak;
        let router = (is_lease && self.has_gateway).then_some(self.subnet.address);
        let reply = DhcpRepr {
            message_type: kind,
            transaction_id: to.transaction,
            secs: 0,
            client_hardware_address: EthernetAddress(to.mac),
            client_ip: Ipv4Addr::UNSPECIFIED,
            your_ip: address,
            server_ip: Ipv4Addr::UNSPECIFIED,
            router,
            subnet_mask: is_lease.then(|| self.subnet.mask()),
            relay_agent_ip: Ipv4Addr::UNSPECIFIED,
            broadcast: true,
            requested_ip: None,
            client_identifier: None,
            server_identifier: Some(self.subnet.address),
            parameter_request_list: None,
            dns_servers: router.map(|it| [it].into_iter().collect()),
            max_size: None,
            lease_duration: is_lease.then_some(u32::MAX),
            renew_duration: None,
            rebind_duration: None,
            additional_options: &[],
        };
        let mut payload = vec![0; reply.buffer_len().max(MIN_MESSAGE_BYTES)];
        reply
            .emit(&mut DhcpPacket::new_unchecked(&mut payload))
            .expect("the buffer has the reply's length");
        self.outgoing.push(Station::new(MAC, None).frame(&Datagram {
            from: SocketAddrV4::new(self.subnet.address, DHCP_SERVER_PORT),
            to: SocketAddrV4::new(Ipv4Addr::BROADCAST, DHCP_CLIENT_PORT),
            payload: &payload,
        }));
    }
}
