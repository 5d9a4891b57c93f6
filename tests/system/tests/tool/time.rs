//! The lab's time waits for boards that get no core.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, json, saw};

/// How often all boards are stopped, for how long, and how long they go on in between. A lease lasts for a quarter of a
/// second.
const STOPS: u32 = 8;
const STOPPED: Duration = Duration::from_millis(500);
const BETWEEN: Duration = Duration::from_millis(200);

/// The processes of a lab's boards.
fn processes(cluster: &Cluster) -> Vec<String> {
    let list = cluster.good(&["lab", "list", "--json"]);
    let pid = |at| json::field::<u32>(&list, &format!("/labs/0/boards/{at}/pid")).to_string();
    (0..BOARDS.len()).map(pid).collect()
}

fn signal(name: &str, processes: &[String]) {
    let status = Command::new("kill").arg(name).args(processes).status();
    assert!(status.expect("kill started").success());
}

#[test]
fn no_lease_lapses_while_all_boards_are_stopped() {
    let test = "no_lease_lapses_while_all_boards_are_stopped";
    let web = Guest::bare_metal("answer", 1).named("web").memory(32);
    let package = Package::of([web.with("ip=10.7.0.11").nic()]);
    let cluster = Cluster::up(test, package, "web", &["--smp=1", "--memory=256"]);
    cluster.good(&["drill", "watch", "web", "--service", "10.7.0.11:7007"]);
    let boards = processes(&cluster);
    assert_eq!(boards.len(), BOARDS.len());
    let begun = Instant::now();
    for _ in 0..STOPS {
        signal("-STOP", &boards);
        thread::sleep(STOPPED);
        signal("-CONT", &boards);
        thread::sleep(BETWEEN);
    }
    let took = begun.elapsed();
    let verdict = cluster.good(&["drill", "judge", "--stall", "200ms", "--boots", "1"]);
    saw!(
        test,
        "stopped {STOPS} times in {} ms:\n{}",
        took.as_millis(),
        verdict.trim_end()
    );
    assert!(verdict.contains("leases that lapsed: none"), "{verdict}");
}
