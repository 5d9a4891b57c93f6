//! What an operator sees and types without a serial cable: boards' logs and alerts, and pasted input.

use std::io::Write as _;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use cluster_proto::ids::Micros;
use cluster_proto::service::alerts::{Alerts, Kind};
use cluster_proto::service::log::LogRing;
use cluster_proto::wire::frame::{HEADER, is_parcel};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::boards::{Boards, Moves, PATIENCE};
use super::{NAMES, THREE, named};

/// The first service message that the previous release does not know.
const FIRST_NEW_MESSAGE: u8 = 54;
/// How many bytes a guest takes at once.
const FIFO: usize = 100;

/// The consoles of the fake boards and their guests.
#[derive(Default)]
pub struct Consoles {
    /// The log of every board.
    pub log: Box<LogRing>,
    /// The first board's alerts.
    pub alerts: Alerts,
    /// How many more bytes guests read; none for all.
    appetite: Option<usize>,
    /// Whether boards have the previous release.
    is_old: bool,
}

impl Consoles {
    /// How many of so many bytes a guest takes now.
    pub fn take(&mut self, offered: usize) -> usize {
        let taken = offered.min(FIFO).min(self.appetite.unwrap_or(FIFO));
        self.appetite = self.appetite.map(|left| left - taken);
        taken
    }

    /// Whether boards do nothing with this frame.
    pub fn ignores(&self, frame: &[u8]) -> bool {
        self.is_old && is_parcel(frame) && frame[HEADER] >= FIRST_NEW_MESSAGE
    }
}

fn until(is_so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE, "it does not come to that");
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
    boards.consoles(|it| it.appetite = Some(1_500));
    let (console, text) = paste(&boards);
    until(|| boards.typed().len() == 1_500);
    boards.moves(Moves::Done);
    let home = &named(&status, "guests", "web")["board"];
    let other = NAMES.iter().find(|it| home != **it).unwrap();
    boards.says(0, &["migrate", "web", "--to", other]);
    boards.eventually(&["status"], |it| {
        named(it, "guests", "web")["board"] == *other
    });
    boards.consoles(|it| it.appetite = None);
    until(|| boards.typed().len() >= text.len());
    end(console);
    assert_eq!(boards.typed(), text);
}

#[test]
fn boards_of_the_previous_release_take_input() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.consoles(|it| it.is_old = true);
    boards.well();
    let (console, text) = paste(&boards);
    until(|| boards.typed().len() >= text.len());
    end(console);
    assert_eq!(boards.typed(), text);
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
    assert!(said.contains("alpha: no longer so: two boards"), "{said}");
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
