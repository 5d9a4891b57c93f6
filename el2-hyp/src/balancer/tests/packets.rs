//! Packets that the test's stacks do not make: unfinished, fragmented, ICMP and hostile ones.

use std::net::SocketAddrV4;
use std::vec;
use std::vec::Vec;

use smoltcp::wire::{Icmpv4Packet, Ipv4Packet, TcpControl, TcpPacket, UdpPacket};

use super::addresses::{discovery, lease};
use super::host::GUEST_PORT;
use super::lan::{ADDRESS, CLIENT, Lan, Location, MAC, NETWORKS};
use crate::balancer::Check;
use crate::balancer::hash::Hasher;
use crate::frame::build::{Built, Envelope};
use crate::frame::checksum::Sum;
use crate::frame::tests::{ALL, from_guest};
use crate::frame::{VirtioNetHeader, Vlan};
use crate::switch::{NicPolicy, Vlans};

pub fn bytes(built: Built) -> Vec<u8> {
    built.frame().whole().unwrap().into()
}

/// From port 5000 of a host to a port of the service.
pub fn request(lan: &Lan, host: usize, port: u16) -> Envelope {
    Envelope {
        source_mac: lan.hosts[host].mac,
        destination_mac: MAC,
        source: SocketAddrV4::new(lan.hosts[host].address, 5000),
        destination: SocketAddrV4::new(ADDRESS, port),
    }
}

/// A request as guest 1 is to get it.
fn translated(lan: &Lan, request: Envelope) -> Envelope {
    let guest = &lan.hosts[1];
    let is_hairpin = request.source_mac == guest.mac;
    Envelope {
        source_mac: MAC,
        destination_mac: guest.mac,
        source: if is_hairpin {
            SocketAddrV4::new(ADDRESS, 5000)
        } else {
            request.source
        },
        destination: SocketAddrV4::new(guest.address, GUEST_PORT),
    }
}

/// The answer to a request as guest 1 sends it, and as its client is to get it.
pub fn answers(lan: &Lan, request: Envelope) -> [Envelope; 2] {
    let (seen, guest) = (translated(lan, request), lan.hosts[1].mac);
    let macs = match request.source_mac == guest {
        true => [[guest, MAC], [MAC, guest]],
        false => [[guest, request.source_mac]; 2],
    };
    [(seen, macs[0]), (request, macs[1])].map(|(it, [source_mac, destination_mac])| Envelope {
        source_mac,
        destination_mac,
        source: it.destination,
        destination: it.source,
    })
}

fn datagram(envelope: Envelope) -> Vec<u8> {
    bytes(envelope.udp(300, |payload| payload.fill(7)))
}

fn fragments(envelope: Envelope) -> Vec<Vec<u8>> {
    let whole = datagram(envelope);
    let fragment = |(index, part): (u16, &[u8])| {
        let mut frame = [&whole[..34], part].concat();
        let mut packet = Ipv4Packet::new_unchecked(&mut frame[14..]);
        packet.set_total_len(20 + part.len() as u16);
        packet.set_dont_frag(false);
        packet.set_more_frags(index < 2);
        packet.set_frag_offset(index * 152);
        packet.fill_checksum();
        frame
    };
    (0..).zip(whole[34..].chunks(152)).map(fragment).collect()
}

#[test]
fn fragments_are_translated_in_both_directions() {
    for (vlan, client) in NETWORKS
        .into_iter()
        .flat_map(|it| [(it, CLIENT), (it, 0), (it, 1)])
    {
        let mut lan = Lan::serving(1, vlan);
        let request = request(&lan, client, 53);
        fragments(request)
            .iter()
            .for_each(|it| lan.send(client, it));
        assert_eq!(lan.take(1), fragments(translated(&lan, request)));
        let [sent, expected] = answers(&lan, request);
        fragments(sent).iter().for_each(|it| lan.send(1, it));
        assert_eq!(lan.take(client), fragments(expected));
    }
}

#[test]
fn a_datagram_without_a_checksum_gets_none() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let mut frame = datagram(request(&lan, CLIENT, 53));
    frame[40..42].fill(0);
    lan.send(CLIENT, &frame);
    assert_eq!(
        UdpPacket::new_unchecked(&lan.take(1)[0][34..]).checksum(),
        0
    );
}

#[test]
fn stray_fragments_and_ip_options_are_dropped() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let request = request(&lan, CLIENT, 53);
    let mut with_options = datagram(request);
    with_options[14] = 0x46;
    with_options.splice(34..34, [1; 4]);
    lan.wire.clear();
    lan.send(CLIENT, &with_options);
    lan.send(CLIENT, &fragments(request)[1]);
    assert_eq!(lan.wire.len(), 2);
}

#[test]
fn icmp_errors_are_translated_with_the_header_that_they_quote() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    lan.connect(CLIENT, 5000);
    // The hash now names another back end, so the error has to be passed round.
    lan.set_healthy(0b0100);
    let error = |envelope: Envelope, about: Envelope| {
        bytes(
            envelope.port_unreachable(&bytes(about.tcp(TcpControl::None, 1, Some(2), &[]))[14..42]),
        )
    };
    let request = request(&lan, CLIENT, 80);
    let [sent, on_wire] = answers(&lan, request);
    let router = Envelope {
        source: "192.0.2.1:0".parse().unwrap(),
        ..request
    };
    lan.send(CLIENT, &error(router, on_wire));
    assert_eq!(lan.take(1), [error(translated(&lan, router), sent)]);
    lan.send(1, &error(sent, translated(&lan, request)));
    assert_eq!(lan.take(CLIENT), [error(on_wire, request)]);
}

#[test]
fn the_announcer_answers_ping_and_refuses_unknown_udp_ports() {
    let mut lan = Lan::new(Vlan::NONE);
    let request = request(&lan, CLIENT, 54);
    let back = Envelope {
        source_mac: MAC,
        ..answers(&lan, request)[1]
    };
    let echo = |envelope: Envelope, icmp_type| {
        let mut frame = bytes(envelope.port_unreachable(&[9; 300]));
        frame[34..36].copy_from_slice(&[icmp_type, 0]);
        Icmpv4Packet::new_unchecked(&mut frame[34..]).fill_checksum();
        frame
    };
    lan.send(CLIENT, &echo(request, 8));
    lan.send(CLIENT, &datagram(request));
    assert_eq!(
        lan.take(CLIENT),
        [
            echo(back, 0),
            bytes(back.port_unreachable(&datagram(request)[14..42]))
        ]
    );
}

/// Sends a guest's segment with its checksum, and its cutting if it is long, left to the device.
fn send_unfinished(lan: &mut Lan, guest: usize, envelope: Envelope, payload: &[u8]) {
    let mut frame = [
        &bytes(envelope.tcp(TcpControl::Psh, 1, Some(2), &[])),
        payload,
    ]
    .concat();
    let mut packet = Ipv4Packet::new_unchecked(&mut frame[14..]);
    packet.set_total_len(40 + payload.len() as u16);
    packet.fill_checksum();
    let mut pseudo_header = Sum::new();
    pseudo_header.add(&frame[26..34]);
    pseudo_header.add_u16(6 + 20 + payload.len() as u16);
    frame[50..52].copy_from_slice(&pseudo_header.bytes());
    let gso_type = u8::from(payload.len() > 1460);
    let header = VirtioNetHeader {
        flags: 1,
        gso_type,
        gso_size: 1460,
        csum_start: 34,
        csum_offset: 16,
        ..Default::default()
    };
    from_guest(&frame, &[200], header, ALL, |frame| {
        lan.send_frame(guest, &frame.unwrap())
    });
}

fn payload_of(frames: &[Vec<u8>], expected: Envelope) -> Vec<u8> {
    let mut payload = vec![];
    for frame in frames {
        let packet = Ipv4Packet::new_checked(&frame[14..]).unwrap();
        let segment = TcpPacket::new_checked(packet.payload()).unwrap();
        assert!(
            packet.verify_checksum()
                && segment.verify_checksum(&packet.src_addr().into(), &packet.dst_addr().into())
        );
        assert_eq!(
            SocketAddrV4::new(packet.src_addr(), segment.src_port()),
            expected.source
        );
        assert_eq!(
            SocketAddrV4::new(packet.dst_addr(), segment.dst_port()),
            expected.destination
        );
        payload.extend(segment.payload());
    }
    payload
}

#[test]
fn unfinished_frames_are_translated() {
    for (vlan, client) in NETWORKS.into_iter().flat_map(|it| [(it, 1), (it, 2)]) {
        let mut lan = Lan::serving(1, vlan);
        lan.announcer = 1;
        lan.configure();
        lan.connect(client, 5000);
        let request = request(&lan, client, 80);
        let [sent, expected] = answers(&lan, request);
        for length in [1, 1460, 20_000] {
            let payload: Vec<u8> = (0..length).map(|it| (it % 251) as u8).collect();
            send_unfinished(&mut lan, client, request, &payload);
            assert_eq!(payload_of(&lan.take(1), translated(&lan, request)), payload);
            send_unfinished(&mut lan, 1, sent, &payload);
            assert_eq!(payload_of(&lan.take(client), expected), payload);
        }
    }
}

#[test]
fn damaged_frames_do_no_harm_to_a_connection() {
    for vlan in NETWORKS {
        let mut lan = Lan::serving(1, vlan);
        lan.service.check = Check::Http(GUEST_PORT, "/health".try_into().unwrap());
        lan.hosts[1].page = Some("");
        let handle = lan.connect(CLIENT, 60_001);
        lan.set_healthy(0b1111);
        lan.run(50);
        lease(&lan);
        let mut samples = vec![(1, discovery(&mut lan, 1))];
        for (host, port) in [(CLIENT, 80), (CLIENT, 53), (1, 80), (1, 53)] {
            let request = request(&lan, host, port);
            let answer = answers(&lan, request)[0];
            let check = Envelope {
                destination: SocketAddrV4::new(ADDRESS, 513),
                ..answer
            };
            for (host, it) in [
                (host, request),
                (1, answer),
                (1, check),
                (CLIENT, translated(&lan, request)),
            ] {
                let built = [
                    it.tcp(TcpControl::Syn, 1, None, &[]),
                    it.tcp(TcpControl::Psh, 2, Some(2), b"HTTP/1.1 200"),
                    it.port_unreachable(&datagram(answer)[14..42]),
                ];
                samples.extend(
                    built
                        .map(bytes)
                        .into_iter()
                        .chain(fragments(it))
                        .map(|it| (host, it)),
                );
            }
        }
        for round in 0..30_000 {
            let random = |salt, limit: usize| Hasher::SHARED.hash(round, salt) as usize % limit;
            let (host, mut frame) = samples[random(0, samples.len())].clone();
            let at = 12 + random(1, frame.len() - 12);
            match random(2, 8) {
                0 => frame[12..14].copy_from_slice(&[0x88, 0xb5]),
                1 => drop(frame.splice(12..12, [0x81, 0, 0, 20 * random(3, 2) as u8])),
                _ => frame[at] = random(3, 256) as u8,
            }
            frame.truncate(14 + random(4, 3 * frame.len()));
            lan.send(host, &frame);
            (0..=CLIENT).for_each(|host| drop(lan.take(host)));
        }
        lan.run(50);
        assert_eq!(lan.say(CLIENT, handle, "?"), "10.0.0.2 10.0.0.99:60001");
    }
}

#[test]
fn a_back_end_on_a_trunk_gets_tagged_frames_as_they_are() {
    let mut lan = Lan::new(Vlan::new(20));
    let trunk = NicPolicy {
        vlans: Vlans::All,
        ..NicPolicy::USUAL
    };
    let port = lan.boards[0].switch.reserve(&trunk).unwrap();
    lan.arrive(1, Location { board: 0, port });
    lan.configure();
    let direct = Envelope {
        source_mac: lan.hosts[0].mac,
        ..translated(&lan, request(&lan, 0, 80))
    };
    send_unfinished(&mut lan, 0, direct, &[7; 1000]);
    let mut frames = lan.take(1);
    assert!(frames[0].drain(12..16).eq([0x81, 0, 0, 20]));
    assert_eq!(payload_of(&frames, direct), [7; 1000]);
}
