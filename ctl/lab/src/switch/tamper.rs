//! What somebody on the wire can do to a datagram between boards: change it, and make its checksum right again. Then
//! only the cluster's own code tells.

use std::ops::Range;

use hearth_common::wire::{LINK_PORT, PORT};
use smoltcp::wire::{EthernetFrame, Ipv4Packet, UdpPacket};

use crate::packet;

/// Where in a frame the cluster's own datagram is that it carries, if it does.
pub fn datagram(frame: &[u8]) -> Option<Range<usize>> {
    let packet = packet::ipv4(frame)?;
    let udp = packet::udp(&packet)?;
    if !matches!(udp.dst_port(), PORT | LINK_PORT) || udp.payload().is_empty() {
        return None;
    }
    let headers = EthernetFrame::<&[u8]>::header_len() + usize::from(packet.header_len()) + 8;
    Some(headers..headers + udp.payload().len())
}

/// Makes the checksum of a frame's datagram right; the frame has a [`datagram`].
pub fn repair(frame: &mut [u8]) {
    let mut ethernet = EthernetFrame::new_unchecked(frame);
    let mut packet = Ipv4Packet::new_unchecked(ethernet.payload_mut());
    let (from, to) = (packet.src_addr().into(), packet.dst_addr().into());
    UdpPacket::new_unchecked(packet.payload_mut()).fill_checksum(&from, &to);
}
