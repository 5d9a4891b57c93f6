//! What an operator sees and types without a serial cable: boards' logs and alerts, and pasted input.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use cluster_proto::ids::Micros;
use cluster_proto::service::alerts::{Alert, Kind};
use cluster_proto::service::log::{LOG_BYTES, LogRing};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::boards::{Boards, Migrations, TIMEOUT};
use super::{NAMES, THREE, named};

fn until(is_so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < TIMEOUT, "it does not come to that");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn end(mut child: Child) {
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
    assert!(child.wait().unwrap().success());
}

/// Pastes 5 KB into the console of `web`.
fn paste(boards: &Boards) -> (Child, Vec<u8>) {
    let text: Vec<u8> = (0..5_000_u32).map(|it| (it % 251) as u8).collect();
    let mut command = boards.command(&["guest", "console", "web"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let console = command.spawn().unwrap();
    console.stdin.as_ref().unwrap().write_all(&text).unwrap();
    (console, text)
}

#[test]
fn a_paste_waits_for_the_guest_and_follows_its_migration() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    boards.consoles(|it| it.input_budget = Some(1_500));
    let (console, text) = paste(&boards);
    until(|| boards.typed().len() == 1_500);
    boards.moves(Migrations::Done);
    let home = &named(&status, "guests", "web")["board"];
    let other = NAMES.iter().find(|it| home != **it).unwrap();
    boards.says(0, &["migrate", "web", "--to", other]);
    boards.eventually(&["status"], |it| {
        named(it, "guests", "web")["board"] == *other
    });
    boards.consoles(|it| it.input_budget = None);
    until(|| boards.typed().len() >= text.len());
    end(console);
    assert_eq!(boards.typed(), text);
}

#[test]
fn a_log_is_read_as_far_as_it_is_kept() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.consoles(|it| (0..4_000).for_each(|n| writeln!(it.log, "line {n:04}").unwrap()));
    let log = boards.eventually(&["board", "log", "beta"], |it| it["ok"] == true);
    let kept = LOG_BYTES / 10;
    let lines: Vec<_> = (4_000 - kept..4_000)
        .map(|n| format!("line {n:04}"))
        .collect();
    assert_eq!(log["lines"], Value::from(lines));
    assert_eq!(log["dropped_bytes"], (4_000 - kept) * 10);
    boards.off("beta");
    let said = boards.says(3, &["board", "log", "beta"]);
    assert!(said.contains("beta does not answer: it is off"), "{said}");
}

#[test]
fn a_log_is_followed_across_a_restart() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.consoles(|it| writeln!(it.log, "first boot").unwrap());
    let path = boards.path("shown");
    let mut command = boards.command(&["board", "log", "beta", "--follow"]);
    let follower = command.stdout(File::create(&path).unwrap()).spawn();
    let shows = |end: &str| until(|| fs::read_to_string(&path).unwrap().ends_with(end));
    shows("first boot\n");
    boards.off("beta");
    shows("-- beta does not answer; waiting for it --\n");
    boards.consoles(|it| {
        *it.log = LogRing::new();
        writeln!(it.log, "the second boot").unwrap();
    });
    boards.on("beta");
    shows("-- beta has restarted --\nthe second boot\n");
    end(follower.unwrap());
}

#[test]
fn the_reason_for_a_restart_is_an_event_and_ends_the_previous_log() {
    const TEXT: &str = "alpha restarted after a bug in Hearth: PANIC";
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.consoles(|it| {
        let alert = Alert {
            kind: "restart_panic".try_into().unwrap(),
            cleared_at: Some(Micros(1)),
            ..Alert::new(Kind::Hardware, Micros(1), format_args!("{}", &TEXT[6..]))
        };
        let mut previous = Box::new(LogRing::new());
        (0..300).for_each(|n| writeln!(previous, "line {n:04}").unwrap());
        it.restart = Some((alert, previous));
        writeln!(it.log, "this boot").unwrap();
    });
    let status = boards.well();
    assert!(!status.to_string().contains("PANIC"), "{status}");

    let command = ["board", "log", "alpha", "--previous"];
    let log = boards.eventually(&command, |it| it["reason"] == "panic");
    let lines = Vec::from_iter((0..300).map(|n| format!("line {n:04}")));
    assert_eq!(log["lines"], Value::from(lines));
    assert_eq!(log["dropped_bytes"], 0);
    let said = boards.says(0, &command);
    assert!(said.contains(&format!("0299\n-- {TEXT} --")), "{said}");

    let events = boards.eventually(&["events"], |it| it.to_string().contains(TEXT));
    let events = events["events"].as_array().unwrap().iter();
    let events = Vec::from_iter(events.filter(|it| it.to_string().contains("PANIC")));
    assert_eq!(events.len(), 1);
    assert!(events[0]["what"] == "booted" && events[0]["reason"] == "panic");

    // This board knows nothing about its previous boot.
    let command = ["board", "log", "beta", "--previous"];
    let log = boards.eventually(&command, |it| it["reason"] == "unknown");
    assert_eq!(log["lines"], Value::Array(Vec::new()));
    boards.off("beta");
    let said = boards.says(3, &command);
    assert!(said.contains("beta does not answer"), "{said}");
}

#[test]
fn alerts_are_in_status_and_events_and_only_failures_fail_the_check() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let raise = |kind, text| {
        boards.consoles(|it| it.alerts.raise(kind, Micros(1), format_args!("{text}")));
    };
    raise(Kind::NoChecksums, "no checksums");
    let status = boards.eventually(&["status"], |it| {
        it["well"] == true && it["notes"].to_string().contains("alpha: no checksums")
    });
    let alerts = &named(&status, "boards", "alpha")["alerts"];
    assert_eq!(alerts[0]["kind"], "no_checksums");
    raise(Kind::Journal, "the journal has failed");
    let said = boards.says(1, &["status", "--check"]);
    assert!(said.contains("! alpha: the journal has failed"), "{said}");
    let said = boards.says(0, &["events"]);
    assert!(said.contains("alpha: the journal has failed"), "{said}");
}

#[test]
fn a_copied_card_is_reported_until_one_of_the_two_is_off() {
    let boards = Boards::start(THREE, &["alpha", "beta", "gamma", "alpha"], &[]);
    let told = "alpha: two boards have this identity";
    let status = boards.eventually(&["status"], |it| it["troubles"].to_string().contains(told));
    assert_eq!(status["well"], false);
    boards.off("alpha");
    boards.well();
    let said = boards.says(0, &["events"]);
    assert!(said.contains(told), "{said}");
    assert!(said.contains("alpha: resolved: two boards"), "{said}");
}

#[test]
fn the_newest_events_have_their_time() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.says(0, &["disarm"]);
    let events = boards.hearth(&["events", "--json"]).stdout;
    let events: Value = serde_json::from_slice(&events).unwrap();
    let newest = events["events"].as_array().unwrap().last().unwrap();
    assert!(newest["time"].is_string(), "{newest:#}");
}
