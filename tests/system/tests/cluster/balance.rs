//! A guest that has too little of its board's cores moves to another by itself, or when an operator says so, and gets
//! what it needs there.

use std::time::Duration;

use system::{Cluster, Guest, Package, saw};

const BUSY: &str = "busy";
/// One that works as much, on the board to which that one goes.
const LATE: &str = "late";
/// A minute of patience, what boards take to tell of their load, and the move.
const MOVED: Duration = Duration::from_secs(90);
/// From a fifth of a core to a whole one, by half as much more every few seconds.
const SCALED: Duration = Duration::from_secs(40);
/// What boards take to tell of another load.
const TOLD: Duration = Duration::from_secs(20);

#[test]
fn a_guest_leaves_a_busy_board_and_its_cap_follows_its_need() {
    let spin = |name| Guest::bare_metal("spin", 1).named(name);
    let package = Package::of([
        spin(BUSY),
        spin("rival").only_on("alpha"),
        spin(LATE).only_on("beta"),
    ]);
    let cluster = Cluster::up("balance", package, BUSY, &["--smp", "1"]);

    // While no other board takes guests, both are on one.
    for guest in [BUSY, LATE] {
        cluster.good(&["guest", "stop", guest, "--wait"]);
    }
    for board in ["beta", "gamma"] {
        cluster.good(&["drain", board]);
    }
    cluster.good(&["guest", "start", BUSY, "--wait"]);
    assert_eq!(cluster.owner(BUSY), "alpha");
    for board in ["beta", "gamma"] {
        cluster.good(&["undrain", board]);
    }
    let left = cluster.until(MOVED, || cluster.owner(BUSY) != "alpha");
    let why = cluster.good(&["why", BUSY]);
    assert!(
        left && why.contains("its board was short of cores; alpha was"),
        "{why}"
    );
    saw!("balance", "{}", why.lines().next().unwrap_or_default());

    cluster.good(&["scale", BUSY, "--auto", "20..100"]);
    let mut why = String::new();
    let scaled = cluster.until(SCALED, || {
        why = cluster.good(&["why", BUSY]);
        why.contains("is 100 %, and follows its demand between 20 and 100 %")
    });
    assert!(scaled, "{why}");

    // An operator has it moved once more, and turns the rest off and on.
    let off = cluster.good(&["balance", "--off"]);
    assert!(off.contains("automatic balancing is now off"), "{off}");
    cluster.good(&["guest", "start", LATE, "--wait"]);
    let mut advice = String::new();
    let helps = cluster.until(TOLD, || {
        advice = cluster.good(&["balance", "--dry-run"]);
        advice.contains("it would help now to migrate busy to gamma")
    });
    assert!(
        helps && advice.contains("`hearth balance --on`"),
        "{advice}"
    );
    assert_eq!(cluster.owner(BUSY), "beta", "that moved nobody");
    let moved = cluster.good(&["balance", "--now"]);
    assert_eq!(cluster.owner(BUSY), "gamma", "{moved}");
    cluster.good(&["balance", "--on"]);
    let on = cluster.good(&["balance"]);
    assert!(on.starts_with("automatic balancing is on"), "{on}");
}
