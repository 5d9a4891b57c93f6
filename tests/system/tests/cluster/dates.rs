//! A cluster knows the time of day, and what happened has its time.

use std::time::Duration;

use hearth_client::connection::TimeSource;
use hearth_client::events::EventList;
use hearth_client::ids::PhaseId;
use hearth_client::status::ClusterStatus;
use hearth_client::why::GuestExplanation;
use system::cluster::BOARDS;
use system::{Cluster, Guest, Lab, Package, json, saw, seconds};

const NAME: &str = "dates";
/// On another network than the boards.
const SERVER: &str = "192.0.2.1";
const GATEWAY: &str = "10.7.0.254";
/// All boards are back, and have said so, within this.
const BACK: Duration = Duration::from_secs(60);

/// When each event happened, in UTC, as JSON has it: text that sorts as time does.
fn dates(cluster: &Cluster) -> Vec<String> {
    let events = cluster.query::<EventList>(&["events"]).events.into_iter();
    events.map(|it| it.time.unwrap_or_default()).collect()
}

/// Waits until everything that happened has a time, and more than `count` did.
#[track_caller]
fn all_dated(cluster: &Cluster, count: usize) -> Vec<String> {
    let mut seen = Vec::new();
    let dated = cluster.until(BACK, || {
        seen = dates(cluster);
        seen.len() > count && seen.iter().all(|time| time.starts_with("20"))
    });
    assert!(dated, "{seen:?}");
    seen
}

#[test]
fn events_have_their_time_and_it_does_not_go_back_when_all_boards_restart() {
    let web = Guest::bare_metal("answer", 1).named("web");
    let package = Package::of([web.with("ip=10.7.0.11").nic()]).on(&BOARDS);
    let cluster = Cluster::new(NAME, &package.timed_by(SERVER, GATEWAY));
    let disk = |board: &str| cluster.folder().join(format!("{board}.img"));
    let disk = |board: &str| disk(board).display().to_string();
    for board in BOARDS {
        // One of an earlier run is made anew.
        let _ = std::fs::remove_file(disk(board));
        cluster.good(&["volume", "init", &disk(board), "--size", "64M"]);
    }
    let options = ["--smp", "1", "--memory", "512", "--folder", "lab"];
    let disks = disk("{board}");
    cluster.good(&[&["up"], &options[..], &["--disk", &disks]].concat());
    cluster.settles("web");

    let before = all_dated(&cluster, 1);
    assert!(before.is_sorted(), "{before:?}");
    let status: ClusterStatus = cluster.query(&["status"]);
    assert_eq!(status.clock.and_then(|it| it.source), Some(TimeSource::Ntp));
    cluster.wait_for_line("alpha", "the time server 192.0.2.1 answers");

    for board in BOARDS {
        cluster.good(&["lab", "kill", board]);
    }
    cluster.sleep(Duration::from_secs(1));
    for board in BOARDS {
        cluster.good(&["lab", "restart", board]);
    }
    let last = before.last().expect("it was founded");
    // The guest is started again, and that is the last that happens.
    let again = cluster.until(BACK, || {
        let why = cluster.run(&["why", "web", "--json"]);
        let why = why
            .status
            .success()
            .then(|| json::parse::<GuestExplanation>(why.stdout));
        why.is_some_and(|it| it.phase_id == PhaseId::Running && it.since.as_ref() > Some(last))
    });
    assert!(again, "{}", cluster.good(&["events"]));
    let after = all_dated(&cluster, before.len());
    assert!(after.starts_with(&before), "{before:?} {after:?}");
    assert!(after.is_sorted(), "{after:?}");
    let recent = cluster.good(&["events", "--since", "1h"]);
    assert_eq!(recent.lines().count(), after.len(), "{recent}");
    let old = cluster.good(&["events", "--until", "1h"]);
    assert!(old.starts_with("the cluster has no events"), "{old}");
    saw!(NAME, "{} events from {last} on", after.len() - before.len());
}

/// The clock of a board that stands alone is years ahead. Its guest reads the date as soon as it runs, and gets the
/// time server's.
#[test]
fn a_lone_boards_guest_begins_with_the_time_servers_date() {
    let began = seconds();
    let guest = Guest::bare_metal("count", 1).with("ticks=1 dates=1");
    let package = Package::of([guest]).on(&["alpha"]);
    let package = package.in_lab("qemu = ['-rtc', 'base=2037-01-01']");
    let lab = Lab::up("dates_alone", &package.timed_by(SERVER, GATEWAY), 1, 1);
    lab.wait_for_line("alpha", "PASS count");
    let log = lab.good(&["log", "alpha"]);
    let date = log.lines().find_map(|line| line.split_once("DATE "));
    let date: Option<u64> = date.and_then(|(_, date)| date.trim().parse().ok());
    let is_right = date.is_some_and(|date| (began..=seconds()).contains(&date));
    assert!(is_right, "{log}");
}
