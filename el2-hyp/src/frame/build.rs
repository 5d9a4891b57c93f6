//! Short untagged frames that the switch itself sends: ARP, bare TCP segments, ICMP errors and DHCP replies.

use core::net::{Ipv4Addr, SocketAddrV4};

use heapless::Vec;
use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, EthernetAddress, EthernetProtocol, IPV4_HEADER_LEN,
    Icmpv4DstUnreachable, Icmpv4Message, Icmpv4Packet, IpProtocol, Ipv4Packet, Ipv4Repr,
    TcpControl, TcpPacket, TcpRepr, TcpSeqNumber, UdpPacket, UdpRepr,
};

use super::layers::ETHERNET;
use super::{Frame, Mac};

/// Bytes of the longest frame that is built, a DHCP reply.
const MAX_BUILT: usize = 400;
/// The hops that a packet of the switch's may take.
pub const TIME_TO_LIVE: u8 = 64;
const ICMP_HEADER: usize = 8;

/// A finished frame.
pub struct Built(Vec<u8, MAX_BUILT>);

impl Built {
    /// An Ethernet header and a payload of `length` bytes, which `write` finds zeroed.
    fn new(
        from: Mac,
        to: Mac,
        kind: EthernetProtocol,
        length: usize,
        write: impl FnOnce(&mut [u8]),
    ) -> Self {
        let header =
            to.0.into_iter()
                .chain(from.0)
                .chain(u16::from(kind).to_be_bytes());
        let mut bytes: Vec<u8, MAX_BUILT> = header.collect();
        bytes
            .resize(ETHERNET + length, 0)
            .expect("every payload has a limit");
        write(&mut bytes[ETHERNET..]);
        Self(bytes)
    }

    pub fn frame(&self) -> Frame<'_> {
        Frame::finished(&self.0).expect("a header and a short payload")
    }
}

/// An ARP packet for IPv4 over Ethernet (RFC 826).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arp {
    pub is_request: bool,
    pub sender_mac: Mac,
    /// Unspecified in a probe (RFC 5227).
    pub sender: Ipv4Addr,
    pub target: Ipv4Addr,
}

impl Arp {
    /// Reads the first bytes of an untagged frame.
    pub fn parse(head: &[u8]) -> Option<Self> {
        let arp_type = u16::from(EthernetProtocol::Arp).to_be_bytes();
        let payload = head.get(ETHERNET - 2..)?.strip_prefix(&arp_type)?;
        match ArpRepr::parse(&ArpPacket::new_checked(payload).ok()?).ok()? {
            ArpRepr::EthernetIpv4 {
                operation,
                source_hardware_addr,
                source_protocol_addr,
                target_protocol_addr,
                ..
            } => Some(Self {
                is_request: operation == ArpOperation::Request,
                sender_mac: Mac(source_hardware_addr.0),
                sender: source_protocol_addr,
                target: target_protocol_addr,
            }),
            _ => None,
        }
    }

    pub fn build(&self, to: Mac) -> Built {
        let (operation, target_mac) = match self.is_request {
            true => (ArpOperation::Request, [0; 6]),
            false => (ArpOperation::Reply, to.0),
        };
        let arp = ArpRepr::EthernetIpv4 {
            operation,
            source_hardware_addr: EthernetAddress(self.sender_mac.0),
            source_protocol_addr: self.sender,
            target_hardware_addr: EthernetAddress(target_mac),
            target_protocol_addr: self.target,
        };
        Built::new(
            self.sender_mac,
            to,
            EthernetProtocol::Arp,
            arp.buffer_len(),
            |bytes| {
                arp.emit(&mut ArpPacket::new_unchecked(bytes));
            },
        )
    }
}

/// The addresses and ports of an IPv4 frame.
#[derive(Clone, Copy, Debug)]
pub struct Envelope {
    pub source_mac: Mac,
    pub destination_mac: Mac,
    pub source: SocketAddrV4,
    pub destination: SocketAddrV4,
}

impl Envelope {
    fn ipv4(&self, protocol: IpProtocol, length: usize, write: impl FnOnce(&mut [u8])) -> Built {
        let header = Ipv4Repr {
            src_addr: *self.source.ip(),
            dst_addr: *self.destination.ip(),
            next_header: protocol,
            payload_len: length,
            hop_limit: TIME_TO_LIVE,
        };
        let (from, to) = (self.source_mac, self.destination_mac);
        Built::new(
            from,
            to,
            EthernetProtocol::Ipv4,
            IPV4_HEADER_LEN + length,
            |bytes| {
                write(&mut bytes[IPV4_HEADER_LEN..]);
                header.emit(
                    &mut Ipv4Packet::new_unchecked(bytes),
                    &ChecksumCapabilities::default(),
                );
            },
        )
    }

    /// A TCP segment without options.
    pub fn tcp(
        &self,
        control: TcpControl,
        sequence: u32,
        acknowledgement: Option<u32>,
        payload: &[u8],
    ) -> Built {
        let segment = TcpRepr {
            src_port: self.source.port(),
            dst_port: self.destination.port(),
            control,
            seq_number: TcpSeqNumber(sequence.cast_signed()),
            ack_number: acknowledgement.map(|it| TcpSeqNumber(it.cast_signed())),
            window_len: u16::MAX,
            window_scale: None,
            max_seg_size: None,
            sack_permitted: false,
            sack_ranges: [None; 3],
            timestamp: None,
            payload,
        };
        let (from, to) = ((*self.source.ip()).into(), (*self.destination.ip()).into());
        self.ipv4(IpProtocol::Tcp, segment.buffer_len(), |bytes| {
            let mut packet = TcpPacket::new_unchecked(bytes);
            segment.emit(&mut packet, &from, &to, &ChecksumCapabilities::default());
        })
    }

    /// A UDP datagram with a payload of `length` bytes, which `write` finds zeroed.
    pub fn udp(&self, length: usize, write: impl FnOnce(&mut [u8])) -> Built {
        let header = UdpRepr {
            src_port: self.source.port(),
            dst_port: self.destination.port(),
        };
        let (from, to) = ((*self.source.ip()).into(), (*self.destination.ip()).into());
        self.ipv4(IpProtocol::Udp, header.header_len() + length, |bytes| {
            let mut packet = UdpPacket::new_unchecked(bytes);
            header.emit(
                &mut packet,
                &from,
                &to,
                length,
                write,
                &ChecksumCapabilities::default(),
            );
        })
    }

    /// An ICMP "port unreachable" that quotes the start of an IP packet.
    pub fn port_unreachable(&self, quoted: &[u8]) -> Built {
        self.ipv4(IpProtocol::Icmp, ICMP_HEADER + quoted.len(), |bytes| {
            bytes[ICMP_HEADER..].copy_from_slice(quoted);
            let mut packet = Icmpv4Packet::new_unchecked(bytes);
            packet.set_msg_type(Icmpv4Message::DstUnreachable);
            packet.set_msg_code(Icmpv4DstUnreachable::PortUnreachable.into());
            packet.fill_checksum();
        })
    }
}
