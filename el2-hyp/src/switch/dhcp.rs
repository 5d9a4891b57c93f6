//! A DHCP server (RFC 2131) for one NIC with a configured address. It keeps no state, since it has one lease to give.

use core::net::{Ipv4Addr, SocketAddrV4};

use heapless::{String, Vec};
use smoltcp::wire::{
    DHCP_CLIENT_PORT, DHCP_MAX_DNS_SERVER_COUNT, DHCP_SERVER_PORT, DhcpFlags, DhcpMessageType,
    DhcpOpCode, DhcpOption, DhcpPacket, DhcpRepr, UDP_HEADER_LEN,
};

use crate::frame::build::{Built, Envelope};
use crate::frame::{Frame, MAX_WIRE, Mac, Network, Transport};

/// Bytes of a host name.
pub const MAX_HOST_NAME: usize = 63;

/// Clients want a server's addresses. These are link-local and locally administered, and never reach the wire.
const SERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 0, 1);
const SERVER_MAC: Mac = Mac([0x06, 0x48, 0x44, 0, 0, 1]);
const MAGIC_COOKIE: u32 = 0x6382_5363;
const INFINITE: u32 = u32::MAX;
/// Some clients ignore a message that is shorter than BOOTP's (RFC 1542, section 2.1).
const MIN_MESSAGE: usize = 300;
/// Options of RFC 2132.
const HOST_NAME: u8 = 12;
const REQUESTED_ADDRESS: u8 = 50;
const MESSAGE_TYPE: u8 = 53;

/// What a NIC is told by DHCP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DhcpLease {
    /// The NIC's configured address.
    pub address: Ipv4Addr,
    /// The length of the network's prefix, 0 to 32.
    pub prefix: u8,
    /// The default route, if there is one.
    pub gateway: Option<Ipv4Addr>,
    /// Name servers, in the order in which they are to be asked.
    pub dns: Vec<Ipv4Addr, DHCP_MAX_DNS_SERVER_COUNT>,
    /// The name that the guest is to give itself.
    pub host_name: String<MAX_HOST_NAME>,
}

/// True for a guest's frame to a DHCP server.
#[inline(always)]
pub(super) fn is_for_server(frame: &Frame) -> bool {
    matches!(
        frame.layers().transport,
        Transport::Udp {
            destination: DHCP_SERVER_PORT,
            ..
        }
    )
}

/// A client's message, as far as the answer depends on it.
pub(super) struct Request {
    mac: Mac,
    kind: DhcpMessageType,
    transaction: u32,
    wants_broadcast: bool,
    /// The address that the client uses already; unspecified if it has none.
    current: Ipv4Addr,
    requested: Option<Ipv4Addr>,
}

impl Request {
    /// Reads a frame that [is for a server](is_for_server). Returns none unless the NIC with `mac` asks for itself: a
    /// guest may also relay, or have containers and VLANs of its own.
    pub fn parse(frame: &Frame, mac: Mac) -> Option<Self> {
        let layers = frame.layers();
        if frame.source() != mac
            || layers.is_tagged()
            || layers.network != Network::V4
            || layers.fragment
        {
            return None;
        }
        let mut buffer = [0; MAX_WIRE];
        let bytes = buffer.get_mut(..frame.length())?;
        frame.bytes().read(bytes);
        let message = DhcpPacket::new_checked(
            bytes.get(usize::from(layers.transport_at) + UDP_HEADER_LEN..)?,
        )
        .ok()?;
        let is_own = message.opcode() == DhcpOpCode::Request
            && message.magic_number() == MAGIC_COOKIE
            && message.client_hardware_address().0 == mac.0
            && message.relay_agent_ip().is_unspecified();
        let option = |kind| {
            message
                .options()
                .find(|it| it.kind == kind)
                .map(|it| it.data)
        };
        is_own.then_some(Self {
            mac,
            kind: (*option(MESSAGE_TYPE)?.first()?).into(),
            transaction: message.transaction_id(),
            wants_broadcast: message.flags().contains(DhcpFlags::BROADCAST),
            current: message.client_ip(),
            requested: option(REQUESTED_ADDRESS)
                .and_then(<[u8]>::first_chunk::<4>)
                .map(|it| (*it).into()),
        })
    }
}

impl DhcpLease {
    /// The reply to a request; none for a release or a decline.
    pub(super) fn reply(&self, request: &Request) -> Option<Built> {
        use DhcpMessageType::{Ack, Discover, Inform, Nak, Offer, Request};
        let kind = match request.kind {
            Discover => Offer,
            Request if request.requested.unwrap_or(request.current) != self.address => Nak,
            Request | Inform => Ack,
            _ => return None,
        };
        let configures = kind != Nak;
        let leases = configures && request.kind != Inform;
        let host_name = [DhcpOption {
            kind: HOST_NAME,
            data: self.host_name.as_bytes(),
        }];
        let reply = DhcpRepr {
            message_type: kind,
            transaction_id: request.transaction,
            secs: 0,
            client_hardware_address: smoltcp::wire::EthernetAddress(request.mac.0),
            client_ip: if kind == Ack {
                request.current
            } else {
                Ipv4Addr::UNSPECIFIED
            },
            your_ip: if leases {
                self.address
            } else {
                Ipv4Addr::UNSPECIFIED
            },
            server_ip: Ipv4Addr::UNSPECIFIED,
            router: self.gateway.filter(|_| configures),
            subnet_mask: configures
                .then(|| Ipv4Addr::from_bits(!u32::MAX.unbounded_shr(self.prefix.into()))),
            relay_agent_ip: Ipv4Addr::UNSPECIFIED,
            broadcast: request.wants_broadcast,
            requested_ip: None,
            client_identifier: None,
            server_identifier: Some(SERVER),
            parameter_request_list: None,
            dns_servers: (configures && !self.dns.is_empty())
                .then(|| self.dns.iter().copied().collect()),
            max_size: None,
            lease_duration: leases.then_some(INFINITE),
            renew_duration: None,
            rebind_duration: None,
            additional_options: if configures { &host_name } else { &[] },
        };
        // A broadcast reaches a client that has no address yet, and only this NIC gets it.
        let (destination_mac, destination) = match reply.client_ip {
            Ipv4Addr::UNSPECIFIED => (Mac::BROADCAST, Ipv4Addr::BROADCAST),
            current => (request.mac, current),
        };
        let envelope = Envelope {
            source_mac: SERVER_MAC,
            destination_mac,
            source: SocketAddrV4::new(SERVER, DHCP_SERVER_PORT),
            destination: SocketAddrV4::new(destination, DHCP_CLIENT_PORT),
        };
        Some(envelope.udp(reply.buffer_len().max(MIN_MESSAGE), |bytes| {
            reply
                .emit(&mut DhcpPacket::new_unchecked(bytes))
                .expect("the buffer has the reply's length");
        }))
    }
}
