//! The figures that Hearth is held to, counted in instructions, so that they are the same on every machine.

use system::cluster::BOARDS;
use system::moves::{heartbeats_late, moves_on};
use system::programs::script;
use system::{Cluster, campaign, saw};

#[test]
fn figures_stay_within_their_budgets() {
    holds(
        "figures_stay_within_their_budgets",
        campaign("traps", "boot"),
    );
}

#[test]
fn the_cipher_stays_within_its_budget() {
    holds("the_cipher_stays_within_its_budget", "crypto");
}

#[test]
fn moves_stay_within_their_budgets() {
    holds("moves_stay_within_their_budgets", "moves");
}

#[test]
fn service_frames_stay_within_their_budgets() {
    holds("service_frames_stay_within_their_budgets", "connections");
}

/// Counts a subject of `scripts/bench` for a test, and fails if a budget is missed.
fn holds(test: &str, subject: &str) {
    let output = script("bench")
        .arg(subject)
        .output()
        .expect("scripts/bench started");
    let table = String::from_utf8_lossy(&output.stdout);
    for line in table.lines() {
        saw!(test, "{line}");
    }
    // It exits with 1 for a budget that is missed, with 2 for what could not be counted.
    assert!(
        output.status.success(),
        "{}\n{table}{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
}

/// On boards whose time passes with their instructions alone, and that never wait: nothing of this machine's is in the
/// figure.
#[test]
fn no_heartbeat_waits_for_guests_or_moves() {
    const NAME: &str = "no_heartbeat_waits_for_guests_or_moves";
    let options = "--smp=1 --memory=512 --qemu-arg=-icount --qemu-arg=shift=0";
    let options: Vec<_> = options.split(' ').collect();
    let cluster = Cluster::from_file(NAME, "scripts/drills/busy.toml", "web", &options);
    for board in BOARDS {
        cluster.good(&["drill", "until", &format!("{board}s"), "--running"]);
    }
    // While they began they waited.
    heartbeats_late(&cluster);
    let mut at = cluster.owner("web");
    for _ in 0..2 {
        at = moves_on(&cluster, "web", at, |_| {});
    }
    let late = cluster.good(&["drill", "late", "--judge"]);
    saw!(NAME, "{}", late.trim_end());
}
