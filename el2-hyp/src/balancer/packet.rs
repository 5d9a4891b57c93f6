//! A copy of an untagged frame's headers, in which IPv4 addresses and ports can be read and rewritten.
//!
//! Packets with IPv4 options are never parsed, so every field has a fixed offset. The copy is laid out so that these
//! offsets are aligned: EL2 is built without unaligned loads.

use core::mem::MaybeUninit;

use super::config::{Frontend, Protocol};
use crate::frame::{Frame, HEAD, Mac, Offload};

/// Offsets in the frame.
pub(super) mod at {
    pub const ETHER_TYPE: usize = 12;
    pub const IP: usize = 14;
    pub const FRAGMENT: usize = IP + 6;
    pub const PROTOCOL: usize = IP + 9;
    pub const TRANSPORT: usize = IP + 20;
    /// The IP header that an ICMP error quotes.
    pub const QUOTED: usize = TRANSPORT + 8;
}

/// Offsets from the start of an IP header.
const IP_CHECKSUM: usize = 10;
const IP_ADDRESSES: usize = 12;
const IP_PORTS: usize = 20;

const ICMP_CHECKSUM: usize = at::TRANSPORT + 2;
const UDP_CHECKSUM: usize = at::TRANSPORT + 6;
const TCP_CHECKSUM: usize = at::TRANSPORT + 16;

const TYPE_IPV4: u16 = 0x0800;
/// IEEE 802's first local experimental EtherType. It stands for IPv4 in a frame by which boards look for a connection.
const TYPE_MARKED: u16 = 0x88b5;
/// Version 4, and a header without options.
const PLAIN_IPV4: u8 = 0x45;
const MORE_FRAGMENTS: u16 = 0x2000;
const FRAGMENT_OFFSET: u16 = 0x1fff;
const ICMP: u8 = 1;
const TCP: u8 = Protocol::Tcp as u8;
const UDP: u8 = Protocol::Udp as u8;
const ECHO_REQUEST: u8 = 8;
/// Destination unreachable, time exceeded, parameter problem.
const ICMP_ERRORS: [u8; 3] = [3, 11, 12];

/// TCP's flags.
pub(super) mod flag {
    pub const FIN: u8 = 0x01;
    pub const SYN: u8 = 0x02;
    pub const RST: u8 = 0x04;
    pub const PSH: u8 = 0x08;
    pub const ACK: u8 = 0x10;
}

/// An IPv4 address and a port, as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Socket {
    pub address: u32,
    pub port: u16,
}

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flow {
    pub protocol: Protocol,
    pub source: Socket,
    pub destination: Socket,
}

/// What a packet is. Its headers are all there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A TCP segment, or its first fragment.
    Tcp,
    /// A UDP datagram, or its first fragment.
    Udp,
    /// An ICMP error about a packet of that protocol.
    Error(Protocol),
    /// A fragment of TCP or UDP that has no ports.
    LaterFragment,
    EchoRequest,
    Other,
}

/// One end of a packet. The value is its position among the addresses and among the ports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Source = 0,
    Destination = 1,
}

/// The headers of a frame.
#[repr(C, align(8))]
pub(crate) struct Packet {
    length: u8,
    /// The TCP or UDP checksum is left to the device, and its field holds the sum of the pseudo header.
    is_partial: bool,
    bytes: [u8; HEAD],
}

impl Packet {
    const EMPTY: Self = Self {
        length: 0,
        is_partial: false,
        bytes: [0; HEAD],
    };

    /// Copies the headers of an untagged frame. The caller provides the space, so that they are not moved again.
    #[inline(always)]
    pub fn load<'a>(space: &'a mut MaybeUninit<Self>, frame: &Frame) -> &'a mut Self {
        // Long frames cost the most, and a constant length makes their path shorter.
        let packet = match frame.head().first_chunk::<HEAD>() {
            Some(full) => space.write(Self::EMPTY).fill(full),
            None => space.write(Self::EMPTY).fill(frame.head()),
        };
        packet.is_partial = match frame.offload() {
            Offload::None => false,
            // A checksum that starts further in belongs to a tunnelled packet.
            Offload::Checksum { start, .. } => usize::from(start) == at::TRANSPORT,
            Offload::Segments { .. } => true,
        };
        packet
    }

    #[inline(always)]
    fn fill(&mut self, head: &[u8]) -> &mut Self {
        self.bytes[..head.len()].copy_from_slice(head);
        self.length = head.len() as u8;
        self
    }

    /// The headers as they are now, for [`Frame::with_head`].
    #[inline(always)]
    pub fn head(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    #[inline(always)]
    fn u16(&self, at: usize) -> u16 {
        u16::from_be_bytes([self.bytes[at], self.bytes[at + 1]])
    }

    /// Two bytes as a summand. The Internet checksum is the same in either byte order, so none are swapped.
    #[inline(always)]
    fn word(&self, at: usize) -> u16 {
        self.u16(at).to_be()
    }

    #[inline(always)]
    fn u32(&self, at: usize) -> u32 {
        u32::from_be_bytes(*self.bytes[at..].first_chunk().expect("a fixed offset"))
    }

    #[inline(always)]
    fn put<const N: usize>(&mut self, at: usize, bytes: [u8; N]) {
        self.bytes[at..at + N].copy_from_slice(&bytes);
    }

    #[inline(always)]
    pub(super) fn kind(&self) -> Kind {
        let is_ipv4 = matches!(self.u16(at::ETHER_TYPE), TYPE_IPV4 | TYPE_MARKED);
        if !is_ipv4 || self.bytes[at::IP] != PLAIN_IPV4 {
            return Kind::Other;
        }
        let has = |bytes: usize| usize::from(self.length) >= at::TRANSPORT + bytes;
        let is_first = self.u16(at::FRAGMENT) & FRAGMENT_OFFSET == 0;
        match self.bytes[at::PROTOCOL] {
            TCP if is_first && has(20) => Kind::Tcp,
            UDP if is_first && has(8) => Kind::Udp,
            TCP | UDP if !is_first && has(0) => Kind::LaterFragment,
            ICMP if is_first && !self.has_more_fragments() && has(8) => self.icmp_kind(),
            _ => Kind::Other,
        }
    }

    #[cold]
    fn icmp_kind(&self) -> Kind {
        let icmp_type = self.bytes[at::TRANSPORT];
        let quotes_ports = ICMP_ERRORS.contains(&icmp_type)
            && usize::from(self.length) >= at::QUOTED + IP_PORTS + 4
            && self.bytes[at::QUOTED] == PLAIN_IPV4
            && self.u16(at::QUOTED + 6) & FRAGMENT_OFFSET == 0
            && self.socket(at::QUOTED, End::Source).address == self.address(End::Destination);
        match self.bytes[at::QUOTED + 9] {
            _ if icmp_type == ECHO_REQUEST => Kind::EchoRequest,
            TCP if quotes_ports => Kind::Error(Protocol::Tcp),
            UDP if quotes_ports => Kind::Error(Protocol::Udp),
            _ => Kind::Other,
        }
    }

    #[inline(always)]
    fn socket(&self, ip: usize, end: End) -> Socket {
        Socket {
            address: self.u32(ip + IP_ADDRESSES + 4 * end as usize),
            port: self.u16(ip + IP_PORTS + 2 * end as usize),
        }
    }

    #[inline(always)]
    pub(super) fn address(&self, end: End) -> u32 {
        self.socket(at::IP, end).address
    }

    /// The flow that the packet travels in. That of an ICMP error is the reverse of the quoted packet's.
    #[inline(always)]
    pub(super) fn flow(&self, kind: Kind) -> Option<Flow> {
        let protocol = match kind {
            Kind::Tcp => Protocol::Tcp,
            Kind::Udp => Protocol::Udp,
            Kind::Error(protocol) => {
                return Some(Flow {
                    protocol,
                    source: self.socket(at::QUOTED, End::Destination),
                    destination: self.socket(at::QUOTED, End::Source),
                });
            }
            Kind::LaterFragment | Kind::EchoRequest | Kind::Other => return None,
        };
        Some(Flow {
            protocol,
            source: self.socket(at::IP, End::Source),
            destination: self.socket(at::IP, End::Destination),
        })
    }

    /// True for a packet that can start a connection.
    #[inline(always)]
    pub(super) fn can_open(&self, kind: Kind) -> bool {
        let is_syn = self.tcp_flags() & (flag::SYN | flag::ACK | flag::RST) == flag::SYN;
        kind == Kind::Udp || kind == Kind::Tcp && is_syn
    }

    #[inline(always)]
    pub(super) fn tcp_flags(&self) -> u8 {
        self.bytes[at::TRANSPORT + 13]
    }

    pub(super) fn tcp_sequence(&self) -> u32 {
        self.u32(at::TRANSPORT + 4)
    }

    /// The sequence number that follows this segment's data, SYN and FIN.
    pub(super) fn tcp_next_sequence(&self) -> u32 {
        let controls = (self.tcp_flags() & (flag::SYN | flag::FIN)).count_ones();
        self.tcp_sequence()
            .wrapping_add(self.tcp_payload().len() as u32 + controls)
    }

    #[inline(always)]
    pub(super) fn tcp_acknowledgement(&self) -> u32 {
        self.u32(at::TRANSPORT + 8)
    }

    /// Where the headers say that a segment's payload is in the frame. That may be beyond the frame's end.
    pub(super) fn tcp_payload(&self) -> core::ops::Range<usize> {
        let start = at::TRANSPORT + 4 * usize::from(self.bytes[at::TRANSPORT + 12] >> 4);
        start..start.max(at::IP + usize::from(self.u16(at::IP + 2)))
    }

    #[inline(always)]
    pub(super) fn has_more_fragments(&self) -> bool {
        self.u16(at::FRAGMENT) & MORE_FRAGMENTS != 0
    }

    /// What all fragments of a datagram have in common (RFC 791): both addresses, the identification and the protocol.
    pub(super) fn datagram(&self) -> [u32; 3] {
        let id = u32::from(self.u16(at::IP + 4)) << 8 | u32::from(self.bytes[at::PROTOCOL]);
        [
            self.address(End::Source),
            self.address(End::Destination),
            id,
        ]
    }

    /// True for a frame by which boards look for a connection.
    #[inline(always)]
    pub(super) fn is_marked(&self) -> bool {
        self.u16(at::ETHER_TYPE) == TYPE_MARKED
    }

    #[inline(always)]
    pub(super) fn set_marked(&mut self, is_marked: bool) {
        let ether_type = if is_marked { TYPE_MARKED } else { TYPE_IPV4 };
        self.put(at::ETHER_TYPE, ether_type.to_be_bytes());
    }

    #[inline(always)]
    pub(super) fn mac(&self, end: End) -> Mac {
        let at = if end == End::Source { 6 } else { 0 };
        Mac(*self.bytes[at..].first_chunk().expect("a fixed offset"))
    }

    #[inline(always)]
    pub(super) fn set_macs(&mut self, source: Mac, destination: Mac) {
        self.put(0, destination.0);
        self.put(6, source.0);
    }

    /// True if the announcer of `frontend` has passed this frame on.
    pub(super) fn is_forwarded_for(&self, frontend: &Frontend) -> bool {
        self.address(End::Destination) == frontend.address.to_bits()
            && self.mac(End::Source) == frontend.mac
    }

    pub(super) fn swap_macs(&mut self) {
        self.set_macs(self.mac(End::Destination), self.mac(End::Source));
    }

    /// Turns an echo request into its reply. Swapping the addresses changes no checksum.
    pub(super) fn turn_into_echo_reply(&mut self) {
        let (source, destination) = (self.address(End::Source), self.address(End::Destination));
        self.put(at::IP + IP_ADDRESSES, destination.to_be_bytes());
        self.put(at::IP + IP_ADDRESSES + 4, source.to_be_bytes());
        self.swap_macs();
        let change = self.replace_u16(at::TRANSPORT, 0);
        self.adjust_checksum(ICMP_CHECKSUM, change);
        let protocol = self.bytes[at::PROTOCOL];
        let fresh = u16::from_be_bytes([crate::frame::build::TIME_TO_LIVE, protocol]);
        let change = self.replace_u16(at::PROTOCOL - 1, fresh);
        self.adjust_checksum(at::IP + IP_CHECKSUM, change);
    }

    /// Rewrites one end of the packet's [flow](Self::flow), and the checksums that cover it.
    #[inline(always)]
    pub(super) fn translate(&mut self, kind: Kind, end: End, to: Socket) {
        let checksum = match kind {
            Kind::Tcp => TCP_CHECKSUM,
            Kind::Udp => UDP_CHECKSUM,
            _ => return self.translate_error(end, to),
        };
        let address_change = self.replace_address(at::IP, end, to.address);
        let port_change = self.replace_u16(at::TRANSPORT + 2 * end as usize, to.port);
        if self.is_partial {
            let sum = fold(u64::from(self.word(checksum)) + address_change);
            self.put(checksum, sum.to_ne_bytes());
        } else if kind == Kind::Tcp || self.u16(checksum) != 0 {
            self.adjust_checksum(checksum, address_change + port_change);
        }
    }

    /// The quoted transport checksum stays as it is: nobody checks it (RFC 5508, section 4.1).
    #[cold]
    fn translate_error(&mut self, end: End, to: Socket) {
        let quoted_end = match end {
            End::Source => End::Destination,
            End::Destination => End::Source,
        };
        // An error from a router on the way keeps the router's address.
        if self.address(end) == self.socket(at::QUOTED, quoted_end).address {
            self.set_address(end, to.address);
        }
        // The quoted header's own checksum makes up for its address, so only the port changes the ICMP checksum.
        self.replace_address(at::QUOTED, quoted_end, to.address);
        let change = self.replace_u16(at::QUOTED + IP_PORTS + 2 * quoted_end as usize, to.port);
        self.adjust_checksum(ICMP_CHECKSUM, change);
    }

    /// Rewrites an address in the IP header alone.
    pub(super) fn set_address(&mut self, end: End, address: u32) {
        self.replace_address(at::IP, end, address);
    }

    /// Returns what the change adds to a sum over the address.
    #[inline(always)]
    fn replace_address(&mut self, ip: usize, end: End, address: u32) -> u64 {
        let at = ip + IP_ADDRESSES + 4 * end as usize;
        let change = u64::from(!self.u32(at).to_be()) + u64::from(address.to_be());
        self.put(at, address.to_be_bytes());
        self.adjust_checksum(ip + IP_CHECKSUM, change);
        change
    }

    /// Returns what the change adds to a sum over the field.
    #[inline(always)]
    fn replace_u16(&mut self, at: usize, value: u16) -> u64 {
        let change = u64::from(!self.word(at)) + u64::from(value.to_be());
        self.put(at, value.to_be_bytes());
        change
    }

    /// RFC 1624, equation 3. The result is never zero, which UDP would take for no checksum.
    #[inline(always)]
    fn adjust_checksum(&mut self, at: usize, change: u64) {
        let checksum = !fold(u64::from(!self.word(at)) + change);
        self.put(at, checksum.to_ne_bytes());
    }
}

/// A ones' complement sum in 16 bits, from 0 to 0xfffe.
#[inline(always)]
fn fold(sum: u64) -> u16 {
    (sum % 0xffff) as u16
}
