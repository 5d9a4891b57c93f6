//! Builds and parses the Ethernet frames that carry the cluster's UDP datagrams.
//!
//! They bypass the board's IP stack. A peer's Ethernet address is remembered from its own frames, so a datagram never
//! waits for ARP, and one for a dead board cannot delay those for the others.

use core::ops::RangeInclusive;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::node::Path;
use smoltcp::phy::{Checksum, ChecksumCapabilities};
use smoltcp::wire::{
    EthernetAddress, EthernetFrame, EthernetProtocol, EthernetRepr, IpProtocol, Ipv4Address,
    Ipv4Packet, Ipv4Repr, UdpPacket, UdpRepr,
};

/// The longest frame that the board itself sends or accepts: an Ethernet header and an MTU of 1,500 bytes.
pub const FRAME_BYTES: usize = 1514;
/// The UDP port of the cluster protocol, on boards and witnesses.
pub const PORT: u16 = 7_266;
/// The UDP port of bulk streams: migrations, checkpoints, images and replication.
pub const BULK_PORT: u16 = PORT + 1;
/// [`PORT`] on the cluster link. The numbers differ so that a board with swapped cables hears nobody, and so never runs
/// a guest on the link.
pub const LINK_PORT: u16 = PORT + 2;
/// [`BULK_PORT`] on the cluster link.
pub const LINK_BULK_PORT: u16 = BULK_PORT + 2;
/// All of the cluster's ports.
pub(super) const PORTS: RangeInclusive<u16> = PORT..=LINK_BULK_PORT;
/// The address at which a board without a configured one reaches itself (RFC 1122, section 3.2.1.3).
pub(super) const LOOPBACK: [u8; 4] = [127, 0, 0, 1];
/// The multicast group for heartbeats (RFC 2365: administratively scoped).
pub const GROUP: Ipv4Address = Ipv4Address::new(239, 72, 69, 65);
/// The group's Ethernet address (RFC 1112, section 6.4).
pub const GROUP_MAC: [u8; 6] = [0x01, 0x00, 0x5e, 72, 69, 65];
const ETHERNET_HEADER_BYTES: usize = 14;
/// The Ethernet, IPv4 and UDP headers.
pub(super) const HEADER_BYTES: usize = ETHERNET_HEADER_BYTES + 20 + 8;
/// Space for one outgoing frame. The payload is 8-byte aligned, because a stream authenticates it word by word.
#[repr(C, align(8))]
pub struct FrameBuffer {
    padding: [u8; 8 - HEADER_BYTES % 8],
    frame: [u8; FRAME_BYTES],
    /// The destination, port, source and length in the current headers. A stream's chunks can reuse them.
    headers: Option<(Destination, u16, LocalAddress, usize)>,
}

impl FrameBuffer {
    /// An unused buffer.
    pub const EMPTY: Self = Self {
        padding: [0; _],
        frame: [0; _],
        headers: None,
    };

    /// The space behind the headers.
    #[inline]
    pub(super) fn payload(&mut self) -> &mut [u8; MAX_BYTES] {
        self.frame.last_chunk_mut().expect("what the headers leave")
    }
}

/// The longest payload.
pub const MAX_BYTES: usize = FRAME_BYTES - HEADER_BYTES;
/// The TTL of unicast datagrams. Multicast stays on its subnet.
pub(super) const HOP_LIMIT: u8 = 64;

/// The board's own addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// Aligned so that it is copied and compared by words.
#[repr(C, align(4))]
pub struct LocalAddress {
    /// Its Ethernet address.
    pub mac: [u8; 6],
    /// Its IPv4 address.
    pub address: [u8; 4],
}

/// The number that [`PORT`] or [`BULK_PORT`] has on `path`.
pub(super) const fn port_on(path: Path, port: u16) -> u16 {
    match path {
        Path::Network => port,
        Path::Link => port + (LINK_PORT - PORT),
    }
}

/// A frame's UDP destination port, for sorting. Only [`read`] validates the frame.
pub fn port_of(frame: &[u8]) -> Option<u16> {
    let (ethernet, packet) = frame.split_at_checked(ETHERNET_HEADER_BYTES)?;
    // RFC 791, section 3.1: version and header length; protocol. RFC 768: the destination is the second word.
    let [first, ..] = packet else { return None };
    let words = usize::from(first & 15);
    let port = packet.get(words * 4 + 2..words * 4 + 4)?;
    let is_udp = ethernet.ends_with(&[0x08, 0x00]) && first >> 4 == 4 && packet.get(9) == Some(&17);
    is_udp.then(|| u16::from_be_bytes([port[0], port[1]]))
}

/// The payload of a frame that this board built itself, if it is addressed to `port`.
pub(super) fn loopback_payload(frame: &[u8], port: u16) -> Option<&[u8]> {
    let bytes = frame.get(HEADER_BYTES..)?;
    (port_of(frame) == Some(port)).then_some(bytes)
}

/// The checksums to use on `port`. Bulk frames are many and are authenticated anyway, so they skip what they can.
fn checksums(port: u16) -> ChecksumCapabilities {
    let mut checksums = ChecksumCapabilities::default();
    if matches!(port, BULK_PORT | LINK_BULK_PORT) {
        checksums.udp = Checksum::None;
        checksums.ipv4 = Checksum::Tx;
    }
    checksums
}

/// Validates a frame as a datagram for this board's `port`, and returns its sender and its payload.
pub fn read(frame: &[u8], local: LocalAddress, port: u16) -> Option<(Endpoint, &[u8])> {
    let sums = checksums(port);
    let ethernet = EthernetFrame::new_checked(frame).ok()?;
    if ethernet.ethertype() != EthernetProtocol::Ipv4 {
        return None;
    }
    let station = ethernet.src_addr().0;
    let packet = Ipv4Packet::new_checked(ethernet.payload()).ok()?;
    if packet.more_frags() || packet.frag_offset() != 0 {
        return None;
    }
    let ip = Ipv4Repr::parse(&packet, &sums).ok()?;
    let is_for_us = ip.dst_addr == GROUP || ip.dst_addr.octets() == local.address;
    if !is_for_us
        || ip.next_header != IpProtocol::Udp
        || ip.src_addr.is_multicast()
        || ip.src_addr.is_unspecified()
    {
        return None;
    }
    let datagram = UdpPacket::new_checked(packet.payload()).ok()?;
    let udp = UdpRepr::parse(&datagram, &ip.src_addr.into(), &ip.dst_addr.into(), &sums).ok()?;
    if udp.dst_port != port {
        return None;
    }
    let from = Endpoint {
        address: ip.src_addr.octets(),
        port: udp.src_port,
        station,
    };
    let start = HEADER_BYTES + usize::from(packet.header_len()) - 20;
    let length = datagram.payload().len();
    Some((from, frame.get(start..start.checked_add(length)?)?))
}

/// Builds a datagram from this board's `port` and returns its frame. `fill` writes the payload and returns its length.
#[inline]
pub fn write(
    to: Destination,
    port: u16,
    local: LocalAddress,
    buffer: &mut FrameBuffer,
    fill: impl FnOnce(&mut [u8; MAX_BYTES]) -> usize,
) -> &[u8] {
    let bytes = fill(buffer.payload());
    add_headers(to, port, local, buffer, bytes)
}

/// Like [`write`], for a payload of `bytes` that is in `buffer` already. It stays there, and can be sent again.
pub(super) fn add_headers(
    to: Destination,
    port: u16,
    local: LocalAddress,
    buffer: &mut FrameBuffer,
    bytes: usize,
) -> &[u8] {
    let sums = checksums(port);
    let frame = &mut buffer.frame[..HEADER_BYTES + bytes];
    let headers = Some((to, port, local, bytes));
    if buffer.headers == headers && !sums.udp.tx() {
        return frame;
    }
    buffer.headers = headers;
    let (address, destination_port, station, hop_limit) = match to {
        Destination::Everyone => (GROUP, PORT, GROUP_MAC, 1),
        Destination::One(one) => (one.address.into(), one.port, one.station, HOP_LIMIT),
    };
    let source = Ipv4Address::from(local.address);
    let udp = UdpRepr {
        src_port: port,
        dst_port: destination_port,
    };
    let ip = Ipv4Repr {
        src_addr: source,
        dst_addr: address,
        next_header: IpProtocol::Udp,
        payload_len: 8 + bytes,
        hop_limit,
    };
    let ethernet = EthernetRepr {
        src_addr: EthernetAddress(local.mac),
        dst_addr: EthernetAddress(station),
        ethertype: EthernetProtocol::Ipv4,
    };
    ethernet.emit(&mut EthernetFrame::new_unchecked(&mut *frame));
    ip.emit(
        &mut Ipv4Packet::new_unchecked(&mut frame[ETHERNET_HEADER_BYTES..]),
        &sums,
    );
    udp.emit(
        &mut UdpPacket::new_unchecked(&mut frame[ETHERNET_HEADER_BYTES + 20..]),
        &source.into(),
        &address.into(),
        bytes,
        |_| {},
        &sums,
    );
    frame
}
