//! What earlier releases have stored opens whole: disks, journals, packages and saved guests (`tests/releases`).

mod d9584c5;
mod r384702d;
mod r657d8d4;
mod rack;
mod server_upgrade;
mod shapes;
mod site;
mod upgrade;

use std::fs;
use std::panic::catch_unwind;
use std::time::Duration;

use system::{Cluster, json, paths};

use site::{Site, are_stopped};

/// A cluster is whole within this, and a guest says its next letters.
const WITHIN: Duration = Duration::from_secs(60);
/// The bits of a guest's epoch below its era.
const EPOCH_BITS_PER_ERA: u32 = 32;

/// Checks what only one site has.
type Check = fn(Site, &Cluster);

/// Every site with disks.
const SITES: [(Site, Check); 8] = [
    (Site("d9584c5"), d9584c5::has_all_that_it_held),
    (Site("9d2b74e"), |site, cluster| {
        are_stopped(cluster, &["twin", "late"]);
        site.keeps_its_answers(cluster);
        site.restores_its_saved_guest(cluster);
    }),
    (Site("657d8d4"), r657d8d4::has_all_that_it_held),
    (Site("384702d"), r384702d::has_all_that_it_held),
    (Site("384702d/state-5"), r384702d::matches_its_last_answers),
    (Site("384702d/state-7"), r384702d::matches_its_last_answers),
    (Site("384702d/state-8"), r384702d::matches_its_last_answers),
    (Site("384702d/state-9"), r384702d::matches_its_last_answers),
];

/// Continues each site with these options of `hearth up`. One that fails does not hide the others.
fn all_come_up(test: &str, sites: &[(Site, Check)], options: &[&str]) {
    let fails = |&&(site, check): &&(Site, Check)| {
        println!("site {}", site.0);
        let outcome = catch_unwind(|| {
            let cluster = site.comes_up(&format!("{test}_{}", site.0.replace('/', "_")), options);
            site.survives_another_power_cut(&cluster, options);
            check(site, &cluster);
        });
        outcome.is_err()
    };
    let failed: Vec<_> = sites.iter().filter(fails).map(|it| it.0.0).collect();
    assert!(failed.is_empty(), "these sites have failed: {failed:?}");
}

#[test]
fn every_site_comes_up_with_all_that_it_held() {
    all_come_up("released", &SITES, &[]);
}

/// One site of each release suffices, and `d9584c5` has a test of its own.
#[test]
fn the_packages_of_every_release_still_boot() {
    all_come_up("packaged", &SITES[1..4], &["--package={board}.cpio"]);
}

#[test]
fn a_released_cluster_goes_on_with_its_witness_and_its_saved_guest() {
    let cluster = Site("0dbbcd2").unpacked("released");
    let image = paths::image().display().to_string();
    let options = ["--smp=1", "--memory=256", "--folder=lab", "--image", &image];
    cluster.good(&[&["lab", "up", "cluster.toml"], &options[..]].concat());
    for board in ["alpha", "beta", "desk"] {
        cluster.good(&["lab", "kill", board]);
    }
    let [released, journal] =
        ["witness-journal", "lab/desk.state/journal"].map(|it| cluster.folder().join(it));
    // The witness may have written one of its own by now, which would outrank it.
    let _ = fs::remove_file(journal.with_file_name("cluster.journal"));
    fs::copy(released, journal).expect("a copy");
    for board in ["desk", "alpha", "beta"] {
        let package = format!("{board}.cpio");
        cluster.good(&["lab", "restart", board, "--package", &package]);
    }
    let is_well = || cluster.run(&["status", "--check"]).status.success();
    assert!(cluster.until(WITHIN, is_well), "it is not whole");
    // The boards have no disks, so without the witness's journal they would have founded the first era again.
    let epoch: u64 = json::field(cluster.good(&["status", "--json"]), "/guests/0/epoch");
    assert!(epoch >> EPOCH_BITS_PER_ERA > 1, "{epoch}");

    // On the other board nobody has heard it yet.
    let to = match cluster.good(&["drill", "owner", "tick"]).trim() {
        "alpha" => "beta",
        _ => "alpha",
    };
    cluster.good(&["guest", "stop", "tick", "--wait"]);
    let restore = ["guest", "restore", "tick", "--from=tick.hearth", "--to", to];
    cluster.good(&restore);
    let letters = || -> String {
        let said = cluster.good(&["guest", "console", "tick", "--once"]);
        let lines = said.lines().map(str::trim);
        lines.filter(|line| line.len() == 1).collect()
    };
    // What it had said before it was saved came with it, and it goes on from there.
    let at_once = letters();
    assert!(at_once.starts_with("ABCD"), "{at_once}");
    assert!(cluster.until(WITHIN, || letters().starts_with("ABCDEFGH")));
}
