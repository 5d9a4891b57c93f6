//! What a guest does to its own devices, its neighbours' clients do not feel.

use std::time::Duration;

use system::campaign::some;
use system::{Board, Guest, Lab, Machine, Package, campaign, saw, seed};

/// Turns of the neighbour that are watched, of each kind: in a sample, and in the whole campaign.
const ROUNDS: (usize, usize) = (2, 6);
/// A turn's length in milliseconds: in a lab, and on a board that counts instructions.
const TURN_MS: u64 = 3000;
const COUNTED_TURN_MS: u64 = 40;
/// The most that the neighbour's devices may add to nine in ten round trips. A microsecond is a thousand instructions.
const MAX_ADDED_US: u64 = 100;
/// Whatever a counted board is to say comes within this.
const LIMIT: Duration = Duration::from_secs(120);
/// Where the guest is that clients want.
const WEB: &str = "10.7.0.11";
const ECHO_MAC: &str = "02:00:00:00:00:11";
/// Values that are written and read back, and the length of each.
const VALUES: usize = 64;
const VALUE_BYTES: usize = 1000;

/// Guests that do their worst to their devices by turns of that length, and only compute in between.
fn neighbours(turn_ms: u64) -> [(&'static str, Guest); 3] {
    let flood = |mode| {
        let words = format!("secs=600 mode={mode} turns={turn_ms}");
        Guest::bare_metal("flood", 1).with(&words).nic()
    };
    let attack = Guest::bare_metal("virtio_attack", 1)
        .named("attack")
        .with(&format!("count=4000000 seed={} turns={turn_ms}", seed()))
        .image(&system::paths::material("root.ext4"));
    [
        ("a_flood", flood("unknown")),
        ("broadcasts", flood("broadcast")),
        ("attacks", attack.nic()),
    ]
}

fn assert_has_not_ended(log: &str) {
    let is_over = log.contains("] PASS ") || log.contains("] FAIL ");
    assert!(!is_over, "the neighbour ended before the client was done");
}

/// The round trips of `pinger` up to the line with `end`, in microseconds. None may be lost.
fn round_trips(board: &mut Board, end: &str) -> Vec<u64> {
    let mut all = Vec::new();
    while let (0, line) = board.expect_any(&["PING ", end], LIMIT) {
        let (_, time) = line.split_once("PING ").expect("just found");
        all.push(time.trim().parse().expect("an answer"));
    }
    all
}

fn ninetieth_percentile(mut of: Vec<u64>) -> u64 {
    of.sort_unstable();
    of[of.len() * 9 / 10]
}

/// All three guests share one core, so each round trip waits for whatever EL2 is doing for the neighbour.
#[test]
fn a_neighbour_that_does_its_worst_does_not_keep_clients_waiting() {
    for (name, neighbour) in some(&neighbours(COUNTED_TURN_MS), 1) {
        let test = format!("pings_beside_{name}");
        let echo = Guest::bare_metal("echo", 1).nic_with_mac(ECHO_MAC);
        let peer = format!("peer={}", ECHO_MAC.replace(':', ""));
        let pinger = Guest::bare_metal("pinger", 1).with(&peer).nic();
        let package = Package::of([echo, pinger, neighbour.clone()]);
        let mut board = Board::boot(&test, Machine::virt(1).counted(), &package);
        // All guests have booted by the neighbour's second turn.
        board.expect("CALM 2", LIMIT);
        let (mut usual, mut disturbed) = (Vec::new(), Vec::new());
        for _ in 0..campaign(ROUNDS.0, ROUNDS.1) {
            usual.extend(round_trips(&mut board, "WORST "));
            disturbed.extend(round_trips(&mut board, "CALM "));
        }
        assert_has_not_ended(board.text());
        let [usual, disturbed] = [usual, disturbed].map(ninetieth_percentile);
        saw!(
            &test,
            "nine in ten answers take {disturbed} us while the neighbour does its worst, {usual} us while it computes"
        );
        assert!(
            disturbed <= usual + MAX_ADDED_US,
            "{disturbed} us beside the neighbour, else {usual} us"
        );
    }
}

/// The neighbour has a core of its own, and contends for the switch and the uplink.
#[test]
fn a_redis_serves_its_clients_beside_a_neighbour_that_does_its_worst() {
    for (name, neighbour) in some(&neighbours(TURN_MS), 1) {
        let web =
            Guest::debian_on("root.ext4", "web", "redis").with(&format!("hearth.ip={WEB}/24"));
        let package = Package::of([web.nic(), neighbour.clone()]);
        let lab = Lab::up(&format!("io_beside_{name}"), &package, 1, 2);
        lab.wait_for_line("board-1", "hearth-guest: redis answers");
        let mut client = lab.client(&format!("{WEB}:6379"));
        let begun = lab.good(&["log", "board-1"]).matches("] CALM ").count();
        for n in begun + 1..=begun + campaign(ROUNDS.0, ROUNDS.1) {
            lab.wait_for_line("board-1", &format!("WORST {n}\r"));
            client.keeps(VALUES, VALUE_BYTES, n);
        }
        assert_has_not_ended(&lab.good(&["log", "board-1"]));
    }
}
