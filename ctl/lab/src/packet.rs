//! Builds and parses the frames of the lab's own stations.

use std::net::Ipv4Addr;

use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, EthernetAddress, EthernetFrame, EthernetProtocol, IpProtocol,
    Ipv4Packet, UdpPacket,
};

pub const BROADCAST: [u8; 6] = [0xff; 6];

pub fn frame(to: [u8; 6], from: [u8; 6], protocol: EthernetProtocol, payload: &[u8]) -> Vec<u8> {
    [&to[..], &from, &u16::from(protocol).to_be_bytes(), payload].concat()
}

/// The payload of an untagged frame of this protocol.
pub fn payload(frame: &[u8], protocol: EthernetProtocol) -> Option<&[u8]> {
    EthernetFrame::new_checked(frame)
        .ok()
        .filter(|it| it.ethertype() == protocol)
        .map(|it| it.payload())
}

/// The IPv4 packet in an untagged frame.
pub fn ipv4(frame: &[u8]) -> Option<Ipv4Packet<&[u8]>> {
    Ipv4Packet::new_checked(payload(frame, EthernetProtocol::Ipv4)?).ok()
}

/// The UDP datagram in a packet that is not a fragment. Its checksum is not verified.
pub fn udp<'a>(packet: &Ipv4Packet<&'a [u8]>) -> Option<UdpPacket<&'a [u8]>> {
    if packet.next_header() != IpProtocol::Udp || packet.more_frags() || packet.frag_offset() != 0 {
        return None;
    }
    UdpPacket::new_checked(packet.payload()).ok()
}

/// An ARP packet (RFC 826).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arp {
    pub operation: ArpOperation,
    pub sender_mac: [u8; 6],
    pub sender: Ipv4Addr,
    pub target: Ipv4Addr,
}

impl Arp {
    pub fn parse(frame: &[u8]) -> Option<Self> {
        match ArpRepr::parse(&ArpPacket::new_checked(payload(frame, EthernetProtocol::Arp)?).ok()?)
            .ok()?
        {
            ArpRepr::EthernetIpv4 {
                operation,
                source_hardware_addr: mac,
                source_protocol_addr: sender,
                target_protocol_addr: target,
                ..
            } => Some(Self {
                operation,
                sender_mac: mac.0,
                sender,
                target,
            }),
            _ => None,
        }
    }

    /// The broadcast that asks who has `target`.
    pub fn request(sender_mac: [u8; 6], sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
        Self {
            operation: ArpOperation::Request,
            sender_mac,
            sender,
            target,
        }
        .to_frame(BROADCAST)
    }

    /// The reply that the target is at `mac`, if this is a request.
    pub fn reply(self, mac: [u8; 6]) -> Option<Vec<u8>> {
        let reply = Self {
            operation: ArpOperation::Reply,
            sender_mac: mac,
            sender: self.target,
            target: self.sender,
        };
        (self.operation == ArpOperation::Request).then(|| reply.to_frame(self.sender_mac))
    }

    fn to_frame(self, to: [u8; 6]) -> Vec<u8> {
        let packet = ArpRepr::EthernetIpv4 {
            operation: self.operation,
            source_hardware_addr: EthernetAddress(self.sender_mac),
            source_protocol_addr: self.sender,
            target_hardware_addr: EthernetAddress(to),
            target_protocol_addr: self.target,
        };
        let mut bytes = vec![0; packet.buffer_len()];
        packet.emit(&mut ArpPacket::new_unchecked(&mut bytes));
        frame(to, self.sender_mac, EthernetProtocol::Arp, &bytes)
    }
}
