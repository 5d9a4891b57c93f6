//! Guests with several stations behind one card, as with containers.

use std::collections::BTreeSet;
use std::time::Duration;

use system::moves::moves_on;
use system::{Cluster, Guest, Lab, Package, saw};

/// Waits until `hearth why` says this of a guest, which may just be about to do it.
#[track_caller]
fn is_told(cluster: &Cluster, guest: &str, told: &str) {
    let mut why = String::new();
    let is_told = cluster.until(Duration::from_secs(60), || {
        why = cluster.good(&["why", guest]);
        why.contains(told)
    });
    assert!(is_told, "{why}");
}

/// Two guests with stations behind their cards: their addresses are the card's with 1, 2 and 3 in the second byte
/// changed. One's card may have any that is nobody else's: the second and the third are reached before and after moves,
/// and one of them during them, too. The first is the other guest's, wherever that runs. That one's card may have none,
/// and `why` says so, with the key.
#[test]
fn stations_behind_a_card_are_reached_where_its_description_allows_them() {
    let test = "cards_behind";
    let guest = |name, ip, behind| {
        let guest = Guest::bare_metal("answer", 1).named(name);
        guest.with(&format!("ip=10.7.0.{ip} behind={behind}"))
    };
    let wide = guest("wide", 11, 3).nic_with_mac("02:00:5e:10:20:31");
    let wide = wide.key_of_device("macs = \"any\"");
    let narrow = guest("narrow", 21, 2).nic_with_mac("02:01:5e:10:20:31");
    let package = Package::of([wide, narrow]);
    let cluster = Cluster::up(test, package, "wide", &["--smp=1", "--memory=384"]);
    cluster.settles("narrow");
    let all_answer = || {
        for address in ["10.7.0.11", "10.7.0.13", "10.7.0.14"] {
            cluster.good(&["lab", "ping", address]);
        }
    };
    all_answer();
    cluster.good(&["drill", "watch", "wide", "--service", "10.7.0.13:7007"]);
    is_told(
        &cluster,
        "wide",
        "its NIC 02:00:5e:10:20:31: 1 frame dropped that came from an address that is another NIC's or a board's, the last from 02:01:5e:10:20:31; no key allows that",
    );
    is_told(
        &cluster,
        "narrow",
        "its NIC 02:01:5e:10:20:31: 2 frames dropped that came from an address that the NIC may not send from, the last from 02:03:5e:10:20:31 (`macs = \"any\"",
    );
    let mut at = cluster.owner("wide");
    for _ in 0..2 {
        at = moves_on(&cluster, "wide", at, |_| {});
        all_answer();
    }
    let judged = cluster.good(&["drill", "judge", "--boots", "1", "--stall", "2s"]);
    saw!(test, "{}", judged.trim_end().replace('\n', "; "));
}

/// Four guests on two boards ask for one another: two in VLAN 20, one on a trunk, and one outside. Those of the VLAN
/// hear each other, the trunk hears all, with the VLAN's tag and without, and who is outside hears the trunk alone,
/// also when it puts the tag on by itself.
#[test]
fn guests_of_a_vlan_reach_one_another_and_nobody_else_reaches_them() {
    let test = "cards_vlan";
    let guest = |name: &str, ip, board: &str, asks: &str, rule| {
        let guest = Guest::bare_metal("answer", 1).named(name);
        let guest = guest.with(&format!("ip=10.7.0.{ip} ask={asks}"));
        guest.only_on(board).nic().key_of_device(rule)
    };
    let (in_vlan, trunk) = ("vlan = 20", "trunk = true");
    let outside = "10.7.0.11,10.7.0.12,10.7.0.11@20,10.7.0.12@20,10.7.0.13";
    let package = Package::of([
        guest("one", 11, "alpha", "10.7.0.12,10.7.0.13,10.7.0.21", in_vlan),
        guest("two", 12, "beta", "10.7.0.11,10.7.0.21", in_vlan),
        guest(
            "all",
            13,
            "beta",
            "10.7.0.21,10.7.0.11@20,10.7.0.12@20",
            trunk,
        ),
        guest("outside", 21, "alpha", outside, ""),
    ]);
    let cluster = Cluster::up(test, package, "outside", &["--smp=1", "--memory=384"]);
    let heard = |guest: &str, board| {
        let before = format!("[{guest}] HEARD ");
        let log = cluster.log(board);
        let heard = log.lines().filter_map(|line| line.split_once(&before));
        let heard = heard.map(|(_, address)| address.trim().to_string());
        heard.collect::<BTreeSet<_>>()
    };
    let expected = [
        ("one", "alpha", &["10.7.0.12"][..]),
        ("two", "beta", &["10.7.0.11"]),
        (
            "all",
            "beta",
            &["10.7.0.11@20", "10.7.0.12@20", "10.7.0.21"],
        ),
        ("outside", "alpha", &["10.7.0.13"]),
    ];
    for (guest, board, all) in expected {
        for address in all {
            cluster.wait_for_line(board, &format!("[{guest}] HEARD {address}"));
        }
    }
    // All are there, and go on to ask.
    cluster.sleep(Duration::from_secs(2));
    for (guest, board, all) in expected {
        let all = all.iter().map(|address| address.to_string()).collect();
        assert_eq!(heard(guest, board), all, "{guest}");
    }
    is_told(
        &cluster,
        "outside",
        "dropped that had the tag of a VLAN that is not for the NIC to send (`trunk = true` under its [[guest.nic]] allows that)",
    );
}

/// Linux gives its card another address, and attaches an XDP program to it, which takes a card that can be told to
/// finish all frames. It is reached all the same.
#[test]
fn linux_changes_its_cards_address_and_attaches_an_xdp_program() {
    let words = "hearth.xdp=1 hearth.mac=02:00:5e:10:20:99";
    let guest = Guest::debian_web("web").with(words);
    let guest = guest.key_of_device("macs = \"any\"\nxdp = true");
    let lab = Lab::up("cards_linux", &Package::of([guest]), 1, 1);
    lab.wait_for_line("board-1", "hearth-guest: an XDP program is attached");
    lab.wait_for_line("board-1", "hearth-guest: web serves");
    let mut client = lab.client("10.7.0.11:80");
    client.ask(b"GET / HTTP/1.0\r\n\r\n", b"HTTP/1.");
}
