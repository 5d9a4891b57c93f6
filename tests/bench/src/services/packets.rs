//! The frames of the benchmark's clients, which are in 198.18.0.0/16 (RFC 2544) behind a gateway.

use std::net::Ipv4Addr;

use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, ETHERNET_HEADER_LEN, EthernetAddress, EthernetFrame,
    EthernetProtocol, IPV4_HEADER_LEN, IpProtocol, Ipv4Packet, TCP_HEADER_LEN, TcpPacket,
    TcpSeqNumber,
};

/// Payload that fills a frame.
pub const FULL_PAYLOAD: usize = 1460;
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 254);
const FIRST_CLIENT: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const FIRST_PORT: u16 = 32_768;
const CONNECTIONS_PER_CLIENT: u32 = 100;

/// The MAC address of a host, as the guest `reflect` derives it.
pub const fn mac_of(host: Ipv4Addr) -> EthernetAddress {
    let [a, b, c, d] = host.octets();
    EthernetAddress([2, 0, a, b, c, d])
}

/// Where a client sends to.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The next hop.
    pub mac: EthernetAddress,
    pub address: Ipv4Addr,
    pub port: u16,
}

/// What a segment asks of the guest `reflect`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A SYN-ACK.
    Syn,
    /// Nothing.
    Swallowed,
    /// The same payload back.
    Echoed,
}

/// A client's TCP segment. Both sides begin at sequence number 0, and all data is at 1.
#[derive(Clone, Copy, Debug)]
pub struct Segment {
    /// The connection's number, which decides the client's address and port.
    pub connection: u32,
    pub kind: Kind,
    /// Bytes.
    pub payload: usize,
}

impl Segment {
    fn client_address(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(FIRST_CLIENT.to_bits() + self.connection / CONNECTIONS_PER_CLIENT)
    }

    fn client_port(self) -> u16 {
        FIRST_PORT + (self.connection % CONNECTIONS_PER_CLIENT) as u16
    }

    /// As the gateway sends it.
    pub fn frame(self, to: Target) -> Vec<u8> {
        let length = IPV4_HEADER_LEN + TCP_HEADER_LEN + self.payload;
        let mut frame = from_gateway(to.mac, EthernetProtocol::Ipv4, length);
        let mut packet = Ipv4Packet::new_unchecked(frame.payload_mut());
        packet.set_version(4);
        packet.set_header_len(IPV4_HEADER_LEN as u8);
        packet.set_total_len(length as u16);
        packet.set_dont_frag(true);
        packet.set_hop_limit(64);
        packet.set_next_header(IpProtocol::Tcp);
        packet.set_src_addr(self.client_address());
        packet.set_dst_addr(to.address);
        packet.fill_checksum();
        let is_open = self.kind != Kind::Syn;
        let mut segment = TcpPacket::new_unchecked(packet.payload_mut());
        segment.set_src_port(self.client_port());
        segment.set_dst_port(to.port);
        segment.set_seq_number(TcpSeqNumber(is_open.into()));
        segment.set_ack_number(TcpSeqNumber(is_open.into()));
        segment.set_header_len(TCP_HEADER_LEN as u8);
        segment.set_syn(!is_open);
        segment.set_ack(is_open);
        segment.set_psh(self.kind == Kind::Echoed);
        segment.set_window_len(u16::MAX);
        segment.fill_checksum(&self.client_address().into(), &to.address.into());
        frame.into_inner()
    }

    /// If `frame` is the intact answer to this segment: how many segments the guest has got, modulo 2^16.
    pub fn read_answer(self, from: Target, frame: &[u8]) -> Option<u16> {
        let packet = ipv4(frame)?;
        let segment = TcpPacket::new_checked(packet.payload()).ok()?;
        let is_answer = packet.verify_checksum()
            && packet.src_addr() == from.address
            && packet.dst_addr() == self.client_address()
            && segment.src_port() == from.port
            && segment.dst_port() == self.client_port()
            && segment.verify_checksum(&from.address.into(), &packet.dst_addr().into())
            && !segment.rst();
        is_answer.then(|| segment.window_len())
    }
}

/// True for a frame from or to a client or its gateway.
pub fn is_client_traffic(frame: &[u8]) -> bool {
    frame.starts_with(mac_of(GATEWAY).as_bytes())
        || ipv4(frame).is_some_and(|it| it.src_addr().octets()[..2] == FIRST_CLIENT.octets()[..2])
}

/// The gateway asks who has `address`.
pub fn arp_request(address: Ipv4Addr) -> Vec<u8> {
    let request = ArpRepr::EthernetIpv4 {
        operation: ArpOperation::Request,
        source_hardware_addr: mac_of(GATEWAY),
        source_protocol_addr: GATEWAY,
        target_hardware_addr: EthernetAddress([0; 6]),
        target_protocol_addr: address,
    };
    let mut frame = from_gateway(
        EthernetAddress::BROADCAST,
        EthernetProtocol::Arp,
        request.buffer_len(),
    );
    request.emit(&mut ArpPacket::new_unchecked(frame.payload_mut()));
    frame.into_inner()
}

/// The MAC address of `address`, if `frame` is ARP that tells it.
pub fn read_arp(frame: &[u8], address: Ipv4Addr) -> Option<EthernetAddress> {
    let packet = ArpPacket::new_checked(payload(frame, EthernetProtocol::Arp)?).ok()?;
    (packet.source_protocol_addr() == address.octets())
        .then(|| EthernetAddress::from_bytes(packet.source_hardware_addr()))
}

fn ipv4(frame: &[u8]) -> Option<Ipv4Packet<&[u8]>> {
    Ipv4Packet::new_checked(payload(frame, EthernetProtocol::Ipv4)?).ok()
}

fn payload(frame: &[u8], protocol: EthernetProtocol) -> Option<&[u8]> {
    let frame = EthernetFrame::new_checked(frame).ok()?;
    (frame.ethertype() == protocol).then(|| frame.payload())
}

fn from_gateway(
    to: EthernetAddress,
    protocol: EthernetProtocol,
    payload: usize,
) -> EthernetFrame<Vec<u8>> {
    let mut frame = EthernetFrame::new_unchecked(vec![0; ETHERNET_HEADER_LEN + payload]);
    frame.set_dst_addr(to);
    frame.set_src_addr(mac_of(GATEWAY));
    frame.set_ethertype(protocol);
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_translated_and_intact_answer_counts() {
        let [service, guest] = [50, 21].map(|host| Target {
            mac: EthernetAddress::BROADCAST,
            address: Ipv4Addr::new(10, 7, 0, host),
            port: 80,
        });
        let segment = Segment {
            connection: 99_999,
            kind: Kind::Echoed,
            payload: 8,
        };
        let answer = |from| {
            let mut frame = segment.frame(from);
            assert!(is_client_traffic(&frame));
            // Swaps the addresses and the ports.
            frame[26..34].rotate_left(4);
            frame[34..38].rotate_left(2);
            frame
        };
        let mut frame = answer(service);
        assert_eq!(segment.read_answer(service, &frame), Some(u16::MAX));
        assert_eq!(segment.read_answer(service, &answer(guest)), None);
        frame[60] ^= 1;
        assert_eq!(segment.read_answer(service, &frame), None);
    }
}
