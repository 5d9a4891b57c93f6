//! Every drill of `scripts/drills`, run and judged as `scripts/drill` does it for an operator.

use std::fs;

use system::campaign::some;
use system::programs::script;
use system::{paths, saw, seed, slots};

/// Losses that are over within half a minute: of the owner, with multicast and without, of the leader, of a link, of
/// one of two boards with a witness, of most memories at once; a copied card; and what an operator does while a guest
/// runs on: moves it, drains its board, gives each board in turn another image, gives it a larger share; describes the
/// cluster anew, with other boards, another key, or more patience. A guest that hangs, and one that is protected.
/// An eavesdropper on a cluster without encryption.
const DRILLS: [&str; 20] = [
    "kill-owner",
    "no-multicast",
    "kill-leader",
    "cut-board",
    "two-and-witness",
    "power-cut-all",
    "power-cut-majority",
    "power-cut-witness",
    "copied-card",
    "migrate",
    "drain",
    "rolling-upgrade",
    "scale",
    "tunnel",
    "slow-network",
    "boards-change",
    "key-change",
    "hang",
    "protect",
    "eavesdropper-clear",
];

/// So many of them are a sample.
const SAMPLE: usize = 2;
/// Guests leave a busy board by themselves, or would if another had cores to spare.
const BALANCING: [&str; 3] = ["balance", "balance-full", "balance-loss"];
const LIFETIME: [&str; 1] = ["lifetime"];
const EAVESDROPPER: [&str; 1] = ["eavesdropper"];

/// Sites that are made by 0.3.0, whose image and tool are compiled for that.
const RELEASED: [&str; 2] = ["release-container", "release-compose"];

const SERVICES: [&str; 7] = [
    "service-failover",
    "service-announcer",
    "service-backend",
    "service-leader",
    "service-partition",
    "service-migrate",
    "service-protect",
];

/// Failovers, outages, migrations, upgrades and backups, which are repeated with `--profile pi4`.
const LIKE_A_PI: [&str; 12] = [
    "kill-owner",
    "cut-board",
    "two-and-witness",
    "power-cut-all",
    "migrate",
    "rolling-upgrade",
    "protect",
    "pi4-failover",
    "pi4-outage",
    "pi4-migrate",
    "pi4-upgrade",
    "pi4-backup",
];

#[test]
fn boards_that_are_lost_cost_a_pause_and_nothing_else() {
    let drills: Vec<_> = some(&DRILLS, SAMPLE).copied().collect();
    all_pass("drills", &drills, &[]);
}

#[test]
fn a_cluster_grows_from_one_board_to_three_and_shrinks_again() {
    all_pass("drills_lifetime", &LIFETIME, &[]);
}

#[test]
fn guests_leave_busy_boards() {
    all_pass("drills_balancing", &BALANCING, &[]);
}

#[test]
fn containers_of_the_last_release_keep_their_data() {
    all_pass("drills_released", &RELEASED, &[]);
}

#[test]
fn services_survive_failures_and_migrations() {
    all_pass("drills_services", &SERVICES, &[]);
}

#[test]
fn an_eavesdropper_finds_nothing_of_a_guest() {
    all_pass("eavesdropper", &EAVESDROPPER, &[]);
}

#[test]
fn the_drills_pass_on_the_links_and_sd_cards_of_a_pi() {
    all_pass("drills_pi4", &LIKE_A_PI, &["--profile=pi4"]);
}

/// A new drill runs here until it joins one of the lists above.
#[test]
fn all_other_drills_pass() {
    let lists: [&[&str]; _] = [
        &DRILLS,
        &BALANCING,
        &LIFETIME,
        &EAVESDROPPER,
        &RELEASED,
        &SERVICES,
        &LIKE_A_PI,
    ];
    let listed = lists.concat();
    let entries = fs::read_dir(paths::project().join("scripts/drills")).unwrap();
    let files: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
    let drills = files
        .iter()
        .filter_map(|file| file.to_str()?.strip_suffix(".sh"));
    let mut others: Vec<_> = drills.filter(|drill| !listed.contains(drill)).collect();
    others.sort_unstable();
    all_pass("drills_others", &others, &[]);
}

fn all_pass(test: &str, drills: &[&str], options: &[&str]) {
    let _slots = slots::take(drills.len().min(2));
    let output = paths::results().join(test);
    let run = script("drill")
        .args(drills)
        .args(options)
        .args(["--seed", &seed().to_string(), "--jobs", "2", "--output"])
        .arg(&output)
        .output()
        .expect("scripts/drill started");
    let said = String::from_utf8_lossy(&run.stdout);
    assert!(
        run.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&run.stderr)
    );
    let passed = said
        .lines()
        .filter(|line| line.starts_with("passed"))
        .count();
    assert_eq!(passed, drills.len(), "{said}");
    saw!(test, "{}", said.trim_end());
}
