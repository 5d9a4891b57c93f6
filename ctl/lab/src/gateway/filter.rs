//! Decides which frames may leave the lab.

use cluster_proto::manifest::Ipv4Net;
use smoltcp::wire::{IPV4_HEADER_LEN, IpProtocol, Ipv4Packet};

use crate::forward::MAC;
use crate::packet;

const DNS_PORT: u16 = 53;

/// The packet in `frame`, if it may leave: TCP, UDP or ICMP over plain IPv4, from the subnet to a unicast address that
/// is neither link-local nor loopback. Clouds serve a machine's credentials at a link-local address.
pub fn outbound(subnet: Ipv4Net, frame: &[u8]) -> Option<Ipv4Packet<&[u8]>> {
    let packet = packet::ipv4(frame)?;
    // An option could name another destination.
    let is_plain = packet.version() == 4 && usize::from(packet.header_len()) == IPV4_HEADER_LEN;
    if !frame.starts_with(&MAC) || !is_plain || !subnet.contains(packet.src_addr()) {
        return None;
    }
    let to = packet.dst_addr();
    let has_ports = matches!(packet.next_header(), IpProtocol::Tcp | IpProtocol::Udp);
    let may_leave = if to.is_link_local() || to.is_loopback() || matches!(to.octets()[0], 0 | 224..)
    {
        false
    } else if subnet.contains(to) {
        // QEMU would take another address of the subnet for this machine's loopback.
        let is_whole = !packet.more_frags() && packet.frag_offset() == 0;
        to == subnet.address
            && has_ports
            && is_whole
            && packet.payload().get(2..4) == Some(&DNS_PORT.to_be_bytes())
    } else {
        has_ports || packet.next_header() == IpProtocol::Icmp
    };
    may_leave.then_some(packet)
}
