//! Health checks against a real stack.

use super::host::GUEST_PORT;
use super::lan::{Lan, NETWORKS};
use crate::balancer::{Check, CheckFailure};
use crate::frame::Vlan;
use crate::frame::build::Arp;

fn verdicts<const N: usize>(lan: &mut Lan) -> [bool; N] {
    [(); N].map(|()| {
        lan.run(2_000);
        lan.stats(1).is_healthy.unwrap()
    })
}

#[test]
fn a_back_end_is_out_after_three_failures_and_back_after_two_successes() {
    for vlan in NETWORKS {
        let mut lan = Lan::new(vlan);
        let page = lan.hosts[1].page.take();
        assert_eq!(verdicts(&mut lan), [true, true, false]);
        assert_eq!(lan.stats(1).failure, Some(CheckFailure::Refused));
        lan.hosts[1].page = page;
        assert_eq!(verdicts(&mut lan), [false, true]);
        let is_arp = |it: &std::vec::Vec<u8>| it[12..14] == [8, 6] || it[16..18] == [8, 6];
        assert!(lan.wire.iter().all(is_arp), "checks stay on their board");
    }
}

#[test]
fn an_http_check_reads_the_status() {
    let mut lan = Lan::new(Vlan::NONE);
    lan.service.check = Check::Http(GUEST_PORT, "/health".try_into().unwrap());
    lan.configure();
    for (page, failure) in [
        (
            "HTTP/1.1 503 Service Unavailable\r\n\r\n",
            Some(CheckFailure::Status(503)),
        ),
        ("HTTP/1.0 302 Found\r\n\r\n", None),
        ("SSH-2.0-OpenSSH_9.2\r\n", Some(CheckFailure::NotHttp)),
        (
            std::format!("HTTP/1.1 200 OK\r\n\r\n{:5000}", "").leak(),
            None,
        ),
        ("HTTP/1.1 2", Some(CheckFailure::NotHttp)),
        ("", Some(CheckFailure::Timeout)),
    ] {
        lan.hosts[1].page = Some(page);
        lan.run(8_000);
        assert_eq!(
            (lan.stats(1).failure, lan.stats(1).is_healthy),
            (failure, Some(failure.is_none())),
            "{page}"
        );
    }
}

#[test]
fn a_silent_guest_is_asked_for_its_address_and_a_wrong_one_is_given_up() {
    let mut lan = Lan::new(Vlan::NONE);
    lan.service.check = Check::Arp;
    lan.configure();
    lan.detach(1);
    lan.attach(1, 1);
    lan.describe(1, 1, &[]);
    lan.wire.clear();
    lan.run(2_000);
    let address = lan.hosts[1].address;
    assert_eq!(lan.stats(1).failure, Some(CheckFailure::NoAddress));
    assert!(
        lan.wire
            .iter()
            .filter_map(|it| Arp::parse(it))
            .any(|it| it.sender == address)
    );
    for _ in 0..12 {
        lan.describe(1, 1, &[[10, 0, 0, 77].into(), address]);
        lan.run(1_000);
    }
    assert_eq!(lan.stats(1).is_healthy, Some(true));
}

#[test]
fn a_guest_that_loses_most_frames_stays_healthy() {
    let mut lan = Lan::new(Vlan::NONE);
    lan.run_with(20_000, |lan| {
        assert_eq!(lan.stats(1).failure, None);
        if lan.now_ms % 1000 != 950 {
            lan.take(1);
        }
    });
}

#[test]
fn a_pause_discards_the_check_in_flight_and_begins_none() {
    let mut lan = Lan::new(Vlan::NONE);
    let deaf = |lan: &mut Lan| drop(lan.take(1));
    lan.run_with(2_000, deaf);
    lan.balancer(1).set_checks_paused(true);
    lan.run_with(10_000, deaf);
    lan.balancer(1).set_checks_paused(false);
    lan.run_with(1_000, deaf);
    assert_eq!(lan.stats(1).failure, None);
    lan.run_with(2_000, deaf);
    assert_eq!(lan.stats(1).failure, Some(CheckFailure::Timeout));
}
