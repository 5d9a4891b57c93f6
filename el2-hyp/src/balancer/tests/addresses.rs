//! Who answers for an address, and DHCP.

use std::net::Ipv4Addr;
use std::vec::Vec;

use smoltcp::socket::dhcpv4;
use smoltcp::wire::{DhcpMessageType, DhcpPacket, Ipv4Cidr};

use super::host::Host;
use super::lan::{ADDRESS, CLIENT, Lan, MAC, NETWORKS};
use crate::frame::build::Arp;
use crate::frame::{Mac, Vlan};
use crate::switch::DhcpLease;

/// The stations that answer a guest's ARP request for the service.
fn resolve(lan: &mut Lan) -> Vec<Mac> {
    let Host { mac, address, .. } = lan.hosts[1];
    let request = Arp {
        is_request: true,
        sender_mac: mac,
        sender: address,
        target: ADDRESS,
    };
    lan.send_frame(1, &request.build(Mac::BROADCAST).frame());
    lan.take(1)
        .iter()
        .map(|it| Arp::parse(it).unwrap().sender_mac)
        .collect()
}

#[test]
fn a_board_without_a_lease_neither_announces_nor_forwards() {
    let mut lan = Lan::serving(0, Vlan::NONE);
    let handle = lan.connect(CLIENT, 5000);
    lan.balancer(0).gate.close();
    lan.wire.clear();
    assert_eq!(resolve(&mut lan), []);
    assert_eq!(lan.say(CLIENT, handle, "?"), "");
    lan.run(3_000);
    assert!(lan.wire.iter().all(|it| it[6..12] != MAC.0));
}

#[test]
fn a_request_in_another_stations_name_is_not_answered() {
    let mut lan = Lan::new(Vlan::NONE);
    let Host { mac, address, .. } = lan.hosts[CLIENT];
    let request = Arp {
        is_request: true,
        sender_mac: mac,
        sender: address,
        target: ADDRESS,
    };
    let mut frame = super::packets::bytes(request.build(MAC));
    frame[6..12].copy_from_slice(&lan.hosts[0].mac.0);
    lan.send(0, &frame);
    assert_eq!(lan.take(CLIENT).len(), 0);
}

#[test]
fn a_withdrawn_address_is_not_answered_for() {
    let mut lan = Lan::new(Vlan::NONE);
    lan.balancer(0).withdraw(ADDRESS, Vlan::new(20));
    assert_eq!(resolve(&mut lan), [MAC]);
    lan.balancer(0).withdraw(ADDRESS, Vlan::NONE);
    assert_eq!(resolve(&mut lan), []);
}

#[test]
fn an_address_that_another_station_has_is_reported_and_left_to_it() {
    let mut lan = Lan::new(Vlan::NONE);
    assert_eq!(resolve(&mut lan), [MAC]);
    let rival = lan.hosts[CLIENT].mac;
    let reply = Arp {
        is_request: false,
        sender_mac: rival,
        sender: ADDRESS,
        target: Ipv4Addr::UNSPECIFIED,
    };
    lan.announcer = 2;
    lan.configure();
    lan.wire.clear();
    lan.run(50);
    lan.send_frame(CLIENT, &reply.build(MAC).frame());
    lan.run(6_000);
    assert_eq!(
        lan.balancer(2).announcer_stats(0).unwrap().conflict,
        Some(rival)
    );
    assert_eq!(resolve(&mut lan), []);
    let mut own = lan
        .wire
        .iter()
        .filter_map(|it| Arp::parse(it))
        .filter(|it| it.sender_mac == MAC);
    assert!(own.all(|it| it.sender.is_unspecified()), "it only probes");
    lan.run(1_500);
    assert_eq!(lan.balancer(2).announcer_stats(0).unwrap().conflict, None);
    assert_eq!(resolve(&mut lan), [MAC]);
}

#[test]
fn a_service_in_a_vlan_is_not_on_the_untagged_network() {
    let mut lan = Lan::new(Vlan::new(20));
    let Host { mac, address, .. } = lan.hosts[CLIENT];
    let request = Arp {
        is_request: true,
        sender_mac: mac,
        sender: address,
        target: ADDRESS,
    };
    lan.wire.clear();
    for to in [MAC, Mac::BROADCAST] {
        lan.transmit(None, request.build(to).frame().whole().unwrap());
    }
    lan.carry();
    assert_eq!(lan.wire.len(), 2);
}

/// Gives guest 1 the longest lease that there can be.
pub fn lease(lan: &Lan) -> DhcpLease {
    let lease = DhcpLease {
        address: lan.hosts[1].address,
        prefix: 24,
        gateway: Some([10, 0, 0, 254].into()),
        dns: [1, 2, 3].map(|it| Ipv4Addr::new(10, 9, 9, it)).into(),
        host_name: "w".repeat(63).as_str().try_into().unwrap(),
    };
    lan.boards[1]
        .switch
        .set_lease(lan.locations[1].port, lease.clone());
    lease
}

/// A guest's DHCP discovery, as its stack sends it.
pub fn discovery(lan: &mut Lan, guest: usize) -> Vec<u8> {
    let host = &mut lan.hosts[guest];
    let handle = host.sockets.add(dhcpv4::Socket::new());
    host.poll(lan.now_ms);
    host.sockets.remove(handle);
    host.nic.sent.pop().unwrap()
}

#[test]
fn a_guest_gets_its_address_by_dhcp_and_nobody_else_hears_of_it() {
    for vlan in NETWORKS {
        let mut lan = Lan::new(vlan);
        let lease = lease(&lan);
        let handle = lan.hosts[1].sockets.add(dhcpv4::Socket::new());
        lan.wire.clear();
        lan.settle();
        let socket: &mut dhcpv4::Socket = lan.hosts[1].sockets.get_mut(handle);
        let Some(dhcpv4::Event::Configured(config)) = socket.poll() else {
            panic!("no lease");
        };
        assert_eq!(
            (config.address, config.router),
            (Ipv4Cidr::new(lease.address, 24), lease.gateway)
        );
        assert_eq!(config.dns_servers[..], lease.dns[..]);
        assert_eq!(lan.wire.len(), 0);
    }
}

#[test]
fn only_a_nics_own_dhcp_is_answered() {
    const MESSAGE: usize = 42;
    let mut lan = Lan::new(Vlan::NONE);
    let lease = lease(&lan);
    let own = discovery(&mut lan, 1);
    let mut option = |request: &[u8], kind| {
        lan.send(1, request);
        let reply = lan.take(1).remove(0);
        DhcpPacket::new_unchecked(&reply[MESSAGE..])
            .options()
            .find(|it| it.kind == kind)
            .unwrap()
            .data
            .to_vec()
    };
    assert_eq!(option(&own, 12), lease.host_name.as_bytes());
    let former_address = [&own[..MESSAGE + 240], &[53, 1, 3, 50, 4, 10, 0, 0, 77, 255]].concat();
    assert_eq!(
        option(&former_address, 53),
        [u8::from(DhcpMessageType::Nak)]
    );

    let (mut of_container, mut relayed) = (own.clone(), own);
    of_container[MESSAGE + 33] ^= 1;
    relayed[MESSAGE + 24] = 10;
    for (guest, request) in [(1, of_container), (1, relayed), (2, discovery(&mut lan, 2))] {
        lan.take(guest);
        lan.send(guest, &request);
        assert_eq!(lan.take(guest).len(), 0);
        assert_eq!(lan.take(CLIENT), [request]);
    }
}
