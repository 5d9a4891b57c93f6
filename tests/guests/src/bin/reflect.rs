//! `reflect`: a TCP peer without state, so that `scripts/bench connections` can hold any number of connections to it.
//!
//! On any port it answers a SYN with a SYN-ACK, and sends a segment with PSH back. It swallows other segments. An
//! answer's window tells how many segments it has got from outside its /24, modulo 2^16. It routes packets for other
//! addresses, which makes traffic between guests.
//!
//! There is no ARP: a host's MAC address is `02:00` and its IPv4 address, and the gateway is host 254.
//!
//! It has no parameters, since its NIC's MAC address gives its own address. Output: `REFLECT ready`.
#![no_std]
#![no_main]

use guest::bell::Bell;
use guest::virtio::net::{Card, FRAME};
use guest::{Machine, println, report};
use smoltcp::wire::{
    EthernetAddress, EthernetFrame, EthernetProtocol, IpProtocol, Ipv4Address, Ipv4Packet,
    TcpPacket,
};

const GATEWAY_HOST: u8 = 254;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let Some(mut nic) = Card::first(machine) else {
        return report::fail("reflect", format_args!("no NIC"));
    };
    let [_, _, address @ ..] = nic.mac();
    let mut reflector = Reflector {
        address: address.into(),
        segments: 0,
    };
    let bell = Bell::hang(&mut nic);
    nic.announce(address);
    println!("REFLECT ready");
    let mut buffer = [0; FRAME];
    loop {
        bell.wait(u64::MAX);
        let mut has_output = false;
        while nic.is_waiting() {
            let mut length = 0;
            nic.receive(1, |frame| {
                length = frame.len().min(FRAME);
                buffer[..length].copy_from_slice(&frame[..length]);
            });
            let frame = &mut buffer[..length];
            if reflector.rewrite(frame).is_some() {
                has_output |= nic.put(length, |slot| slot.copy_from_slice(frame));
            }
        }
        if has_output {
            nic.kick();
        }
    }
}

struct Reflector {
    address: Ipv4Address,
    /// Segments from outside the subnet, so without health checks.
    segments: u16,
}

impl Reflector {
    /// Turns a received frame into the one to send; `None` if there is nothing to send.
    fn rewrite(&mut self, frame: &mut [u8]) -> Option<()> {
        let mut frame = EthernetFrame::new_checked(frame).ok()?;
        if frame.ethertype() != EthernetProtocol::Ipv4 {
            return None;
        }
        let sender = frame.src_addr();
        let mut packet = Ipv4Packet::new_checked(frame.payload_mut()).ok()?;
        if packet.next_header() != IpProtocol::Tcp {
            return None;
        }
        let [a, b, c, _] = self.address.octets();
        let next_hop = if packet.dst_addr() != self.address {
            mac_of(packet.dst_addr())
        } else if packet.src_addr().octets().starts_with(&[a, b, c]) {
            self.answer(&mut packet)?;
            sender
        } else {
            self.segments = self.segments.wrapping_add(1);
            self.answer(&mut packet)?;
            mac_of(Ipv4Address::new(a, b, c, GATEWAY_HOST))
        };
        frame.set_dst_addr(next_hop);
        frame.set_src_addr(mac_of(self.address));
        Some(())
    }

    fn answer(&self, packet: &mut Ipv4Packet<&mut [u8]>) -> Option<()> {
        let client = packet.src_addr();
        // Swapping the addresses leaves the header's checksum as it is.
        packet.set_src_addr(self.address);
        packet.set_dst_addr(client);
        let mut segment = TcpPacket::new_checked(packet.payload_mut()).ok()?;
        if !segment.syn() && !segment.psh() {
            return None;
        }
        let client_port = segment.src_port();
        segment.set_src_port(segment.dst_port());
        segment.set_dst_port(client_port);
        let received = segment.seq_number() + segment.segment_len();
        segment.set_seq_number(segment.ack_number());
        segment.set_ack_number(received);
        segment.set_ack(true);
        segment.set_window_len(self.segments);
        segment.fill_checksum(&self.address.into(), &client.into());
        Some(())
    }
}

fn mac_of(host: Ipv4Address) -> EthernetAddress {
    let [a, b, c, d] = host.octets();
    EthernetAddress([2, 0, a, b, c, d])
}
