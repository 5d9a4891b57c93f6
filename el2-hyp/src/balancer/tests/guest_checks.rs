//! Probes of a guest's own check against a real stack.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::host::GUEST_PORT;
use super::lan::{Lan, NETWORKS};
use crate::balancer::ProbeOutcome::{self, Failed, NoRoute, Passed};
use crate::balancer::{Check, CheckFailure, POLL_INTERVAL_MS, ProbeRequest, ReturnPath};
use crate::frame::build::{Arp, Envelope};
use crate::frame::{Mac, Vlan};

const GUEST: usize = 1;

fn request(lan: &Lan, check: Check) -> ProbeRequest {
    ProbeRequest {
        check,
        mac: lan.hosts[GUEST].mac,
        address: lan.hosts[GUEST].address,
        source_mac: Mac([2, 1, 0, 0, 0, 1]),
        source: Ipv4Addr::new(10, 0, 0, 0),
        return_path: ReturnPath::Proxied,
    }
}

fn probe(lan: &mut Lan, request: &ProbeRequest) -> ProbeOutcome {
    let at = lan.locations[GUEST];
    let switch = lan.boards[at.board].switch.clone();
    switch.begin_probe(
        at.port,
        request.clone(),
        lan.now_ms,
        &lan.boards[at.board].ends,
    );
    loop {
        lan.run(POLL_INTERVAL_MS);
        if let Some(outcome) = switch.poll_probe(at.port, lan.now_ms, &lan.boards[at.board].ends) {
            return outcome;
        }
    }
}

#[test]
fn a_probe_reports_the_answer_and_stays_off_the_wire() {
    for (vlan, services) in NETWORKS.into_iter().zip([1, 0]) {
        let mut lan = Lan::new(vlan);
        let http = request(&lan, Check::Http(GUEST_PORT, "/health".try_into().unwrap()));
        for (page, outcome) in [
            ("", Failed(CheckFailure::Timeout)),
            (
                "HTTP/1.1 500 Oops\r\n\r\n",
                Failed(CheckFailure::Status(500)),
            ),
            ("HTTP/1.1 200 OK\r\n\r\n", Passed),
        ] {
            lan.describe(GUEST, services, &[http.address]);
            lan.hosts[GUEST].page = Some(page);
            assert_eq!(probe(&mut lan, &http), outcome);
        }
        for (port, outcome) in [(GUEST_PORT, Passed), (22, Failed(CheckFailure::Refused))] {
            let tcp = request(&lan, Check::Tcp(port));
            assert_eq!(probe(&mut lan, &tcp), outcome);
        }
        assert!(
            lan.wire
                .iter()
                .all(|it| it[12..14] == [8, 6] || it[16..18] == [8, 6])
        );
        assert!(services == 0 || lan.stats(GUEST).is_healthy == Some(true));
    }
}

#[test]
fn a_guest_without_a_next_hop_is_told_from_a_dead_one() {
    let mut lan = Lan::new(Vlan::NONE);
    let mut routed = request(&lan, Check::Tcp(GUEST_PORT));
    routed.return_path = ReturnPath::Routed;
    let unanswered = ProbeRequest {
        address: Ipv4Addr::new(10, 0, 0, 77),
        ..routed.clone()
    };
    assert_eq!(probe(&mut lan, &unanswered), Failed(CheckFailure::Timeout));
    assert_eq!(probe(&mut lan, &routed), NoRoute);
}

#[test]
fn a_guest_without_a_known_address_is_asked_for_it() {
    let mut lan = Lan::new(Vlan::NONE);
    let mut blind = request(&lan, Check::Tcp(GUEST_PORT));
    let address = std::mem::replace(&mut blind.address, Ipv4Addr::UNSPECIFIED);
    // An answer to a MAC address that is not this board's shows on the wire.
    blind.source_mac = Mac([2, 9, 9, 9, 9, 9]);
    assert_eq!(probe(&mut lan, &blind), Failed(CheckFailure::NoAddress));
    let mut answers = lan.wire.iter().filter_map(|it| Arp::parse(it));
    assert!(answers.any(|it| (it.sender, it.target) == (address, blind.source)));
}

#[test]
fn a_guest_that_waits_for_its_dhcp_server_is_told_from_a_dead_one() {
    let mut lan = Lan::new(Vlan::NONE);
    let answered = request(&lan, Check::Tcp(GUEST_PORT));
    let lost = ProbeRequest {
        address: Ipv4Addr::new(10, 0, 0, 77),
        ..answered.clone()
    };
    let discover = Envelope {
        source_mac: answered.mac,
        destination_mac: Mac::BROADCAST,
        source: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 68),
        destination: SocketAddrV4::new(Ipv4Addr::BROADCAST, 67),
    };
    assert_eq!(probe(&mut lan, &answered), Passed);
    lan.send(GUEST, discover.udp(300, |_| ()).frame().whole().unwrap());
    let outcomes = [&lost, &lost, &answered, &lost].map(|it| probe(&mut lan, it));
    assert_eq!(
        outcomes,
        [NoRoute, NoRoute, Passed, Failed(CheckFailure::Timeout)]
    );
}
