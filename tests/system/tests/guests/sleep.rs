//! Guests that put themselves to sleep, and what wakes them.

use std::time::Duration;

use system::campaign::some;
use system::moves::moves_on;
use system::{Board, Cluster, Guest, Machine, Package};

const ANSWER: Duration = Duration::from_secs(120);
/// Boards of either interrupt controller.
const KINDS: [u8; 2] = [3, 2];

/// Two guests on a board of one core, of which one sleeps most of the time: PSCI's rules, by a bare-metal guest that
/// checks them, and a key that wakes it.
#[test]
fn a_guest_sleeps_and_a_key_wakes_it() {
    for &gic in some(&KINDS, 1) {
        let sleeper = Guest::bare_metal("sleep", 2).named("sleeper").memory(32);
        let other = Guest::bare_metal("timers", 1).named("other").memory(32);
        let machine = Machine::virt(1).gic(gic);
        let package = Package::of([sleeper.with("wakes=3"), other]);
        let mut board = Board::boot(&format!("sleep_on_gicv{gic}"), machine, &package);
        board.expect("[sleeper] PASS sleep\r\n", ANSWER);
        for woken in 0..3 {
            board.expect(&format!("[sleeper] ASLEEP {woken}\r\n"), ANSWER);
            board.sleep(Duration::from_millis(200));
            assert!(!board.status().guest("sleeper").running);
            board.send(b"x");
            board.expect(&format!("[sleeper] WOKE {}\r\n", woken + 1), ANSWER);
        }
        assert!(!board.text().contains("] FAIL "));
        board.power_off();
    }
}

/// Whether the cluster says that a guest sleeps, as it should soon.
#[track_caller]
fn sleeps(cluster: &Cluster, guest: &str) {
    let is_so = || {
        let list = cluster.good(&["guest", "list"]);
        let mut lines = list.lines();
        lines.any(|line| line.starts_with(guest) && line.contains(" suspended "))
    };
    assert!(cluster.until(Duration::from_secs(60), is_so));
}

/// The guest answers a client, who wakes it, and sleeps again when it is told to.
#[track_caller]
fn wakes_and_sleeps(cluster: &Cluster, at: &str, woken: u32) {
    let answers = || cluster.run(&["lab", "ping", "10.7.0.11"]).status.success();
    assert!(cluster.until(Duration::from_secs(60), answers));
    cluster.wait_for_line(at, &format!("[web] WOKE {woken}"));
    // To the only guest that this board has, whatever it had before.
    cluster.good(&["lab", "type", at, r"\x1dn\x1daq"]);
    cluster.wait_for_line(at, &format!("[web] ASLEEP {woken}"));
    sleeps(cluster, "web");
}

/// A client of a guest that sleeps finds it awake, first by a question for its address and then by a frame to its card;
/// so does an operator. Between that it moves as it sleeps, and is saved and goes on from its file asleep.
#[test]
fn a_sleeping_guest_moves_and_is_woken_where_it_is() {
    let guest = Guest::bare_metal("sleep", 1).named("web").memory(32).nic();
    let package = Package::of([guest.with("ip=10.7.0.11")]);
    let cluster = Cluster::up("sleep_moves", package, "web", &["--smp=1", "--memory=384"]);
    let mut at = cluster.owner("web");
    cluster.wait_for_line(at, "[web] ASLEEP 0");
    sleeps(&cluster, "web");
    at = moves_on(&cluster, "web", at, |_| {});
    sleeps(&cluster, "web");
    wakes_and_sleeps(&cluster, at, 1);
    at = moves_on(&cluster, "web", at, |_| {});
    wakes_and_sleeps(&cluster, at, 2);
    let woken = cluster.good(&["guest", "wake", "web"]);
    assert!(woken.starts_with(&format!("web wakes, on {at}")), "{woken}");
    wakes_and_sleeps(&cluster, at, 3);
    cluster.good(&["guest", "save", "web", "--to", "web.hearth", "--force"]);
    cluster.good(&["guest", "stop", "web", "--force", "--timeout", "20"]);
    cluster.good(&[
        "guest",
        "restore",
        "web",
        "--from",
        "web.hearth",
        "--to",
        at,
    ]);
    sleeps(&cluster, "web");
    wakes_and_sleeps(&cluster, at, 4);
    assert!(!cluster.log(at).contains("FAIL"));
}
