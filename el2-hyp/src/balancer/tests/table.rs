//! The table of connections when it is large, flooded, or left alone.

use std::net::SocketAddrV4;

use smoltcp::socket::tcp;
use smoltcp::wire::TcpControl;

use super::lan::{CLIENT, Lan};
use super::packets::{answers, bytes, request};
use crate::balancer::{Connections, HEAP_BLOCKS, MAX_CONNECTIONS};
use crate::frame::Vlan;
use crate::frame::build::Envelope;
use crate::record::codec::Encoder;

/// The handshake of a far client with guest 1, whose SYN-ACK has the sequence number 7.
fn handshake(lan: &mut Lan, client: u32, acknowledgement: u32) {
    let source = SocketAddrV4::new(
        (0xc612_0000 + client / 1000).into(),
        2000 + (client % 1000) as u16,
    );
    let request = Envelope {
        source,
        ..request(lan, CLIENT, 80)
    };
    lan.send(CLIENT, &bytes(request.tcp(TcpControl::Syn, 1, None, &[])));
    lan.send(
        1,
        &bytes(answers(lan, request)[0].tcp(TcpControl::Syn, 7, Some(2), &[])),
    );
    lan.send(
        CLIENT,
        &bytes(request.tcp(TcpControl::None, 2, Some(acknowledgement), &[])),
    );
    lan.wire.clear();
    lan.take(1);
    lan.take(CLIENT);
}

#[test]
fn a_flood_of_forged_handshakes_costs_none_of_100_000_connections() {
    assert!(HEAP_BLOCKS.iter().sum::<usize>() <= 8 << 20);
    let mut lan = Lan::serving(1, Vlan::NONE);
    let old = lan.connect(CLIENT, 5000);
    (1..100_000).for_each(|client| handshake(&mut lan, client, 8));
    (0..MAX_CONNECTIONS as u32).for_each(|client| handshake(&mut lan, 100_000 + client, 9));
    assert_eq!(lan.stats(1).connections, 100_000);
    for handle in [old, lan.connect(CLIENT, 5001)] {
        assert_eq!(lan.say(CLIENT, handle, "hello"), "hello");
    }
    let to = lan.reserve(2);
    lan.copy_connections(1, to);
    lan.arrive(1, to);
    lan.configure();
    assert_eq!(lan.stats(1).connections, 100_001);
}

#[test]
fn a_forged_syn_or_reset_does_not_end_a_connection() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let handle = lan.connect(CLIENT, 5000);
    lan.set_healthy(0b0100);
    for control in [TcpControl::Rst, TcpControl::Syn] {
        lan.send(
            CLIENT,
            &bytes(request(&lan, CLIENT, 80).tcp(control, 1, None, &[])),
        );
        lan.run(15_000);
        assert_eq!(lan.say(CLIENT, handle, "?"), "10.0.0.2 10.0.0.99:5000");
        assert_eq!(lan.stats(1).connections, 1);
    }
}

#[test]
fn only_silence_ends_a_connection() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let [talking, _silent] = [5000, 5001].map(|port| lan.connect(CLIENT, port));
    // Long enough for the table's clock to wrap.
    for hours in (3..30).step_by(3) {
        lan.now_ms += 3 * 3_600_000;
        lan.run(2_500);
        assert_eq!(lan.say(CLIENT, talking, "hello"), "hello");
        assert_eq!(lan.stats(1).connections, if hours < 4 { 2 } else { 1 });
    }
}

#[test]
fn a_guest_that_has_left_its_services_is_left_alone() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    lan.connect(CLIENT, 5000);
    for _ in 0..2 {
        lan.describe(1, 0, &[]);
        lan.run(50);
    }
    assert_eq!(lan.balancer(1).filter(lan.locations[1].port).0, 0);
}

#[test]
fn a_section_of_connections_has_the_documented_bytes() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    handshake(&mut lan, 1000, 8);
    let (mut payload, port) = ([0; 26], lan.locations[1].port);
    assert!(lan.balancer(1).begin_export(port));
    assert_eq!(
        lan.balancer(1)
            .export(port, 0, &mut Encoder::new(&mut payload)),
        None
    );
    let golden = [
        10, 0, 0, 2, 198, 18, 0, 1, 0xd0, 7, 10, 0, 0, 50, 80, 0, 0xd0, 7, 0x90, 0x1f, 0, 0, 3, 0,
        0x50, 0x46,
    ];
    assert_eq!(payload, golden);
    assert!(Connections::read(&golden).is_ok() && Connections::read(&golden[..25]).is_err());
    for (at, byte) in [(22, 9), (23, 16), (24, 0x51)] {
        let mut damaged = golden;
        damaged[at] = byte;
        assert!(Connections::read(&damaged).is_err(), "byte {at}");
    }
}

#[test]
fn a_closed_connection_does_not_capture_the_next_one_from_its_port() {
    for close in [tcp::Socket::close, tcp::Socket::abort] {
        let mut lan = Lan::serving(1, Vlan::NONE);
        let old = lan.connect(CLIENT, 5000);
        close(lan.hosts[CLIENT].tcp(old));
        lan.settle();
        lan.hosts[CLIENT].sockets.remove(old);
        lan.set_healthy(0b0100);
        let new = lan.connect(CLIENT, 5000);
        lan.set_healthy(0b0010);
        assert_eq!(lan.say(CLIENT, new, "?"), "10.0.0.3 10.0.0.99:5000");
    }
}

#[test]
fn a_connection_lasts_until_the_guests_fin_is_acknowledged() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let request = request(&lan, CLIENT, 80);
    let answer = answers(&lan, request)[0];
    let script = [
        (CLIENT, request.tcp(TcpControl::Syn, 1, None, &[]), 0),
        (1, answer.tcp(TcpControl::Syn, 7, Some(2), &[]), 0),
        (CLIENT, request.tcp(TcpControl::Fin, 2, Some(8), &[]), 1),
        (1, answer.tcp(TcpControl::Fin, 8, Some(3), b"page"), 1),
        (CLIENT, request.tcp(TcpControl::None, 3, Some(10), &[]), 1),
        (CLIENT, request.tcp(TcpControl::None, 3, Some(13), &[]), 0),
    ];
    for (host, segment, open) in script {
        lan.send(host, &bytes(segment));
        assert_eq!(lan.stats(1).connections, open);
    }
}

#[test]
fn a_slow_migration_leaves_no_closed_connection_open() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let (handle, to) = (lan.connect(CLIENT, 5000), lan.reserve(2));
    lan.copy_connections(1, to);
    lan.hosts[CLIENT].tcp(handle).close();
    lan.run(30_000);
    lan.copy_connections(1, to);
    lan.arrive(1, to);
    lan.configure();
    assert_eq!(lan.stats(1).connections, 0);
}

#[test]
fn an_unhealthy_back_end_keeps_its_connections_until_it_has_drained() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    lan.connect(CLIENT, 5000);
    lan.hosts[1].page = None;
    for (candidates, open) in [(0b0010, 1), (0, 0)] {
        lan.service.candidates = candidates;
        lan.set_healthy(0);
        lan.run(8_000);
        assert_eq!(lan.stats(1).connections, open);
    }
}
