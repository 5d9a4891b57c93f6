//! Connections of real stacks, and what they survive.

use std::collections::BTreeSet;
use std::format;
use std::string::String;
use std::vec::Vec;

use smoltcp::iface::SocketHandle;
use smoltcp::socket::{tcp, udp};

use super::host::{GUEST_PORT, udp_socket};
use super::lan::{ADDRESS, CLIENT, Lan, NETWORKS};
use crate::frame::Vlan;

fn connect_many(lan: &mut Lan, first_port: u16) -> Vec<SocketHandle> {
    (first_port..first_port + 40)
        .map(|port| lan.connect(CLIENT, port))
        .collect()
}

fn ask_all(lan: &mut Lan, handles: &[SocketHandle]) -> Vec<String> {
    handles.iter().map(|it| lan.say(CLIENT, *it, "?")).collect()
}

fn servers(answers: &[String]) -> BTreeSet<&str> {
    answers
        .iter()
        .map(|it| it.split_once(' ').expect("an answer").0)
        .collect()
}

fn ask_by_udp(lan: &mut Lan, first_port: u16) -> Vec<String> {
    let ask = |port| {
        let mut socket = udp_socket(port);
        socket.send_slice(b"?", (ADDRESS, 53)).unwrap();
        let handle = lan.hosts[CLIENT].sockets.add(socket);
        lan.settle();
        let sockets = &mut lan.hosts[CLIENT].sockets;
        let (bytes, from) = sockets
            .get_mut::<udp::Socket>(handle)
            .recv()
            .expect("an answer");
        assert_eq!(from.endpoint, (ADDRESS, 53).into());
        let answer = String::from_utf8_lossy(bytes).into();
        sockets.remove(handle);
        answer
    };
    (first_port..first_port + 40).map(ask).collect()
}

#[test]
fn connections_are_spread_and_guests_see_their_clients() {
    for vlan in NETWORKS {
        let mut lan = Lan::new(vlan);
        let handles = connect_many(&mut lan, 5000);
        let answers = ask_all(&mut lan, &handles);
        assert_eq!(servers(&answers).len(), 4);
        let long = "0123456789".repeat(500);
        for ((port, answer), handle) in (5000..).zip(&answers).zip(&handles) {
            assert!(answer.ends_with(&format!(" 10.0.0.99:{port}")), "{answer}");
            assert_eq!(lan.say(CLIENT, *handle, &long), long);
        }
        let open = |lan: &Lan| (0..CLIENT).map(|it| lan.stats(it).connections).sum::<u32>();
        assert_eq!(open(&lan), 40);
        handles
            .iter()
            .for_each(|it| lan.hosts[CLIENT].tcp(*it).close());
        lan.settle();
        assert_eq!(open(&lan), 0);
        assert_eq!(
            (0..CLIENT).map(|it| lan.stats(it).accepted).sum::<u64>(),
            40
        );
    }
}

#[test]
fn a_sticky_service_keeps_a_client_at_one_back_end() {
    let mut lan = Lan::new(Vlan::NONE);
    lan.service.is_sticky = true;
    lan.configure();
    let handles = connect_many(&mut lan, 5000);
    let answers = [ask_all(&mut lan, &handles), ask_by_udp(&mut lan, 6000)].concat();
    assert_eq!(servers(&answers).len(), 1);
}

#[test]
fn every_guest_reaches_every_back_end_and_only_its_own_source_is_translated() {
    for vlan in NETWORKS {
        let mut lan = Lan::new(vlan);
        for (port, (client, server)) in (5000..).zip((0..16).map(|it| (it / 4, it % 4))) {
            lan.set_healthy(1 << server);
            let handle = lan.connect(client, port);
            // smoltcp sends one ARP request a second.
            lan.run(1_100);
            let seen = if client == server {
                ADDRESS
            } else {
                lan.hosts[client].address
            };
            assert_eq!(
                lan.say(client, handle, "?"),
                format!("{} {seen}:{port}", lan.hosts[server].address)
            );
        }
    }
}

#[test]
fn connections_from_one_port_to_the_guest_and_its_services_are_kept_apart() {
    for first in 0..3 {
        let mut lan = Lan::serving(1, Vlan::NONE);
        let mut targets = [
            (lan.hosts[1].address, GUEST_PORT),
            (ADDRESS, 80),
            (ADDRESS, 81),
        ];
        targets.rotate_left(first);
        let handles = targets.map(|(address, port)| {
            let handle = lan.hosts[CLIENT].connect(5000, address, port);
            lan.settle();
            lan.run(1_100);
            handle
        });
        let answers = ask_all(&mut lan, &handles);
        assert_eq!(answers[0], "10.0.0.2 10.0.0.99:5000");
        assert!(
            answers
                .iter()
                .all(|it| it.starts_with("10.0.0.2 10.0.0.99:")),
            "{answers:?}"
        );
        assert_eq!(BTreeSet::from_iter(&answers).len(), 3);
    }
}

#[test]
fn connections_outlive_changes_of_back_ends_and_announcer_without_losing_a_frame() {
    for vlan in NETWORKS {
        let mut lan = Lan::new(vlan);
        let handles = connect_many(&mut lan, 5000);
        let (by_tcp, by_udp) = (ask_all(&mut lan, &handles), ask_by_udp(&mut lan, 6000));
        for (announcer, healthy) in [(0, 0b0011), (1, 0b0100), (2, 0), (0, 0b1000)] {
            lan.announcer = announcer;
            lan.set_healthy(healthy);
            assert_eq!(ask_all(&mut lan, &handles), by_tcp);
            assert_eq!(ask_by_udp(&mut lan, 6000), by_udp);
        }
        lan.wire.clear();
        assert_eq!(ask_all(&mut lan, &handles), by_tcp);
        let is_marked = |it: &Vec<u8>| it[12..14] == [0x88, 0xb5] || it[16..18] == [0x88, 0xb5];
        assert!(
            !lan.wire.iter().any(is_marked),
            "a connection is looked for once"
        );

        // New connections avoid the draining back ends, also from ports that were used there.
        for handle in handles {
            lan.hosts[CLIENT].tcp(handle).abort();
        }
        lan.settle();
        let handles = connect_many(&mut lan, 5000);
        let answers = [ask_all(&mut lan, &handles), ask_by_udp(&mut lan, 7000)].concat();
        assert_eq!(servers(&answers), ["10.0.0.4"].into());
    }
}

#[test]
fn a_connection_that_nobody_has_is_reset_at_once() {
    for vlan in NETWORKS {
        let mut lan = Lan::serving(1, vlan);
        let handle = lan.connect(CLIENT, 5000);
        lan.service.candidates = 0b1101;
        lan.set_healthy(0b1101);
        assert_eq!(lan.say(CLIENT, handle, "?"), "");
        assert_eq!(lan.hosts[CLIENT].tcp(handle).state(), tcp::State::Closed);
    }
}

#[test]
fn clients_are_refused_at_once_on_other_ports_and_without_a_healthy_back_end() {
    let mut lan = Lan::new(Vlan::NONE);
    let other_port = lan.hosts[CLIENT].connect(5000, ADDRESS, 22);
    lan.settle();
    lan.set_healthy(0);
    for handle in [other_port, lan.connect(CLIENT, 5001)] {
        assert_eq!(lan.hosts[CLIENT].tcp(handle).state(), tcp::State::Closed);
    }
    assert_eq!(lan.balancer(0).announcer_stats(0).unwrap().refused, 1);
}

#[test]
fn connections_follow_a_guest_and_later_passes_have_only_changes() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let mut handles = connect_many(&mut lan, 5000);
    let to = lan.reserve(2);
    assert_eq!(lan.copy_connections(1, to), 4 + 40 * 22);
    ask_all(&mut lan, &handles);
    assert_eq!(lan.copy_connections(1, to), 0);
    lan.hosts[CLIENT].tcp(handles.remove(0)).close();
    handles.push(lan.connect(CLIENT, 6000));
    assert_eq!(lan.copy_connections(1, to), 4 + 2 * 22);
    lan.run(1_000);
    let before = ask_all(&mut lan, &handles);

    lan.arrive(1, to);
    assert_eq!(
        ask_all(&mut lan, &handles),
        before,
        "before the new board has described the NIC"
    );
    lan.configure();
    assert_eq!(lan.stats(1).connections, 40);
}

#[test]
fn the_next_guest_on_a_port_inherits_nothing() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let handle = lan.connect(CLIENT, 5000);
    lan.detach(1);
    assert!(lan.attach(1, 1) == lan.locations[1]);
    lan.configure();
    assert_eq!(
        (lan.stats(1).connections, lan.stats(1).is_healthy),
        (0, None)
    );
    assert_eq!(lan.say(CLIENT, handle, "?"), "");
}
