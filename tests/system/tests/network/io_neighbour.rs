//! What a guest does to its own devices, its neighbour's clients do not feel.

use system::campaign::some;
use system::{Guest, Lab, Package, campaign, json, saw, seed};

/// Turns of the neighbour that are watched, of each kind (a sample, and the whole campaign), and how long each is,
/// milliseconds.
const ROUNDS: (usize, usize) = (2, 6);
const TURN_MS: u64 = 3000;
/// Questions in a turn whose answers are timed.
const QUESTIONS: usize = 60;
/// Where the guest is that clients want.
const WEB: &str = "10.7.0.11";
/// Values that are written and read back, and the length of each.
const VALUES: usize = 64;
const VALUE_BYTES: usize = 1000;

/// How long answers take, microseconds of the lab's time, one after another.
fn latencies(lab: &Lab) -> Vec<u64> {
    let answer = |_| {
        let said = lab.good(&["ping", WEB, "--json"]);
        json::field::<u64>(said, "/micros")
    };
    (0..QUESTIONS).map(answer).collect()
}

fn middle(mut of: Vec<u64>) -> u64 {
    of.sort_unstable();
    of[of.len() / 2]
}

/// A neighbour that does its worst to its devices costs clients no more than twice what they usually wait. It does so
/// by turns, and computes in between, which keeps as much of this machine busy and has no devices.
fn holds(test: &str, neighbour: Guest) {
    let web = Guest::debian_on("root.ext4", "web", "redis").with(&format!("hearth.ip={WEB}/24"));
    let lab = Lab::up(test, &Package::of([web.nic(), neighbour]), 1, 2);
    lab.wait_for_line("board-1", "hearth-guest: redis answers");
    let mut client = lab.client(&format!("{WEB}:6379"));
    // The first answer is to who has that address.
    latencies(&lab);
    let (mut usual, mut disturbed) = (Vec::new(), Vec::new());
    let begun = turn(&lab.good(&["log", "board-1"]));
    let rounds = campaign(ROUNDS.0, ROUNDS.1);
    for n in begun + 1..=begun + rounds {
        lab.wait_for_line("board-1", &format!("CALM {n}\r"));
        usual.extend(latencies(&lab));
        lab.wait_for_line("board-1", &format!("WORST {n}\r"));
        disturbed.extend(latencies(&lab));
        client.keeps(VALUES, VALUE_BYTES, n);
    }
    let said = lab.good(&["log", "board-1"]);
    let over = said.contains("] PASS ") || said.contains("] FAIL ");
    assert!(!over, "the neighbour ended before the client was done");
    let (usual, disturbed) = (middle(usual), middle(disturbed));
    saw!(
        test,
        "an answer takes {disturbed} us while the neighbour does its worst, {usual} us while it computes"
    );
    assert!(
        disturbed <= 2 * usual,
        "{disturbed} us beside the neighbour, else {usual} us"
    );
}

/// The last turn that a log tells of.
fn turn(log: &str) -> usize {
    log.matches("] CALM ").count()
}

#[test]
fn a_neighbour_that_does_its_worst_does_not_keep_clients_waiting() {
    let flood = |mode| {
        let words = format!("secs=600 mode={mode} turns={TURN_MS}");
        Guest::bare_metal("flood", 1).with(&words)
    };
    let attack = Guest::bare_metal("virtio_attack", 1)
        .named("attack")
        .with(&format!("count=4000000 seed={} turns={TURN_MS}", seed()))
        .image(&system::paths::material("root.ext4"));
    let neighbours = [
        ("io_beside_a_flood", flood("unknown")),
        ("io_beside_broadcasts", flood("broadcast")),
        ("io_beside_attacks", attack),
    ];
    for (test, neighbour) in some(&neighbours, 1) {
        holds(test, neighbour.clone().nic());
    }
}
