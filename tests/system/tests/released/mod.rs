//! What an earlier release left behind goes on: its boards' packages, its witness' memory, and a guest that was saved
//! (`tests/releases`).

mod d9584c5;
mod r384702d;
mod r657d8d4;
mod r9d2b74e;
mod shapes;
mod site;

use std::fs;
use std::time::Duration;

use system::{Cluster, Guest, Package, paths};

/// A cluster is whole within this, and a guest says its next letters.
const WITHIN: Duration = Duration::from_secs(60);

/// The first two releases packed their boards without encryption, which `status` accepts only if the file says so.
fn accept_traffic_in_the_clear(cluster: &Cluster) {
    let path = cluster.folder().join("cluster.toml");
    let text = fs::read_to_string(&path).expect("the configuration");
    let text = text.replace("[cluster]\n", "[cluster]\nencrypt = false\n");
    fs::write(path, text).expect("the configuration is written");
}

#[test]
fn a_released_cluster_goes_on_with_its_witness_and_its_saved_guest() {
    let some = Package::of([Guest::bare_metal("count", 1)]);
    let cluster = Cluster::new("released", &some);
    let release = paths::project().join("tests/releases/0dbbcd2");
    for file in fs::read_dir(&release).expect("the release's files") {
        let file = file.expect("a file");
        fs::copy(file.path(), cluster.folder().join(file.file_name())).expect("a copy");
    }
    accept_traffic_in_the_clear(&cluster);
    let image = paths::image().display().to_string();
    let options = ["--smp=1", "--memory=256", "--folder=lab", "--image", &image];
    cluster.good(&[&["lab", "up", "cluster.toml"], &options[..]].concat());
    for board in ["alpha", "beta", "desk"] {
        cluster.good(&["lab", "kill", board]);
    }
    // The lab keeps its witness' memory there.
    let memory = cluster.folder().join("lab/desk.state/journal");
    fs::copy(release.join("witness-journal"), memory).expect("a copy");
    for board in ["desk", "alpha", "beta"] {
        let package = format!("{board}.cpio");
        cluster.good(&["lab", "restart", board, "--package", &package]);
    }
    cluster.wait_for_line("desk", "it remembers what it promised");
    let is_well = || cluster.run(&["status", "--check"]).status.success();
    assert!(cluster.until(WITHIN, is_well), "it is not whole");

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
