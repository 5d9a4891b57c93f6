//! The cluster's datagrams in Ethernet frames, both ways.
//!
//! They do not go through the board's IP station: whom to answer is known with the Ethernet address from which he was
//! heard, so a frame waits for no address resolution, and one to a board that has died keeps none back that go to
//! others.

use core::ops::RangeInclusive;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::node::Path;
use smoltcp::phy::{Checksum, ChecksumCapabilities};
use smoltcp::wire::{
    EthernetAddress, EthernetFrame, EthernetProtocol, EthernetRepr, IpProtocol, Ipv4Address,
    Ipv4Packet, Ipv4Repr, UdpPacket, UdpRepr,
};

/// The longest frame of the board's own, bytes: an MTU of 1,500 behind an Ethernet header.
pub const FRAME_BYTES: usize = 1514;
/// The port on which boards and witnesses listen.
pub const PORT: u16 = 7_266;
/// The port on which boards send one another guests.
pub const BULK_PORT: u16 = PORT + 1;
/// The same two on the cluster's own link. They are others, so that a board whose two cards are the wrong way round
/// hears nobody, and no guest comes to be on the link.
pub const LINK_PORT: u16 = PORT + 2;
/// See [`LINK_PORT`].
pub const LINK_BULK_PORT: u16 = BULK_PORT + 2;
/// All that are the cluster's.
pub const PORTS: RangeInclusive<u16> = PORT..=LINK_BULK_PORT;
/// Where a board that has no address reaches itself (RFC 1122, section 3.2.1.3).
pub const LOOPBACK: [u8; 4] = [127, 0, 0, 1];
/// The group to which they speak (RFC 2365: administratively scoped).
pub const GROUP: Ipv4Address = Ipv4Address::new(239, 72, 69, 65);
/// The group's Ethernet address (RFC 1112, section 6.4).
pub const GROUP_MAC: [u8; 6] = [0x01, 0x00, 0x5e, 72, 69, 65];
/// Bytes of an Ethernet header.
const ETHERNET_HEADER_BYTES: usize = 14;
/// Bytes of headers before a datagram's.
const HEADER_BYTES: usize = ETHERNET_HEADER_BYTES + 20 + 8;
/// Room for a frame whose datagram lies where words do: the tag of a bulk stream's is made word by word.
#[repr(C, align(8))]
pub struct FrameBuffer {
    padding: [u8; 8 - HEADER_BYTES % 8],
    /// The frame.
    frame: [u8; FRAME_BYTES],
    /// For what its headers were written. Those of a stream are the same for one chunk after the other.
    headers: Option<(Destination, u16, LocalAddress, usize)>,
}

impl FrameBuffer {
    /// Room without a frame.
    pub const EMPTY: Self = Self {
        padding: [0; _],
        frame: [0; _],
        headers: None,
    };
}

/// Bytes of a datagram, at most.
pub const MAX_BYTES: usize = FRAME_BYTES - HEADER_BYTES;
/// Hops that a datagram to one board may take; one to the group stays on its network.
const HOP_LIMIT: u8 = 64;

/// The board's own side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// So it is copied and compared by words.
#[repr(C, align(4))]
pub struct LocalAddress {
    /// Its Ethernet address.
    pub mac: [u8; 6],
    /// Its IPv4 address.
    pub address: [u8; 4],
}

/// The number that [`PORT`] or [`BULK_PORT`] has on one of the board's networks.
pub const fn port_on(path: Path, port: u16) -> u16 {
    match path {
        Path::Network => port,
        Path::Link => port + (LINK_PORT - PORT),
    }
}

/// To which UDP port a frame looks to be; [`read`] looks closely.
pub fn port_of(frame: &[u8]) -> Option<u16> {
    let (ethernet, packet) = frame.split_at_checked(ETHERNET_HEADER_BYTES)?;
    // RFC 791, section 3.1: version and header length; protocol. RFC 768: the destination is the second word.
    let [first, ..] = packet else { return None };
    let words = usize::from(first & 15);
    let port = packet.get(words * 4 + 2..words * 4 + 4)?;
    let is_udp = ethernet.ends_with(&[0x08, 0x00]) && first >> 4 == 4 && packet.get(9) == Some(&17);
    is_udp.then(|| u16::from_be_bytes([port[0], port[1]]))
}

/// The bytes of a frame that [`write`] has made for this board's own `port`.
pub fn loopback_payload(frame: &[u8], port: u16) -> Option<&[u8]> {
    let bytes = frame.get(HEADER_BYTES..)?;
    (port_of(frame) == Some(port)).then_some(bytes)
}

/// The sums of a datagram to that port. A bulk stream's frames have tags of their own, and are many.
fn checksums(port: u16) -> ChecksumCapabilities {
    let mut checksums = ChecksumCapabilities::default();
    if matches!(port, BULK_PORT | LINK_BULK_PORT) {
        checksums.udp = Checksum::None;
        checksums.ipv4 = Checksum::Tx;
    }
    checksums
}

/// Reads a frame as a datagram for this board's `port`: from where it came, and its bytes.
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

/// Writes a datagram's frame from this board's `port` to `to`, and gives it. `fill` puts the datagram's bytes at the
/// beginning of its room, and says how many they are.
pub fn write(
    to: Destination,
    port: u16,
    local: LocalAddress,
    buffer: &mut FrameBuffer,
    fill: impl FnOnce(&mut [u8; MAX_BYTES]) -> usize,
) -> &[u8] {
    let sums = checksums(port);
    let bytes = fill(
        buffer
            .frame
            .last_chunk_mut()
            .expect("what the headers leave"),
    );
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
