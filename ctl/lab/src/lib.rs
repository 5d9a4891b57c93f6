//! `hearth lab`: boards under QEMU on one machine, on an Ethernet that can be made to misbehave.
//!
//! A lab is one process. `up` starts it; every other command is a request to it over a socket.
//!
//! ```text
//! hearth lab VERB ── client ──► supervisor ── board ──► QEMU, one a board
//!   (commands, up, attach)             │ ports ◄──frames──┘
//!                                   ├─ switch      who gets a frame, when, and what is wrong with it
//!                                   ├─ sd_card     a disk file with the timing of an SD card
//!                                   ├─ forwarder   a TCP of its own, for clients of this machine
//!                                   ├─ dhcp        addresses for guests that have none
//!                                   ├─ gateway     a filtered way out, if it is asked for
//!                                   └─ station     datagrams, for tools that speak with boards
//! ```
//!
//! All of them live by a clock that waits for boards that get no core ([`lab_clock`]).
//!
//! Read `switch` first, which is pure logic; then `ports`, `forward` and `station`, what lies behind its ports;
//! `background`, `profile`, `plan`, `spawn`, `scrollback`, `starved`, `sd_card` and `board`;
//! `supervisor`, which has them all;
//! `protocol`, `client`, `datagrams` and `frames`; `configuration`, `emulator`, `disks`, `up`,
//! `misbehave`, `attach` and `commands`, the operator's side. [`carried`] is what boards run unless told
//! otherwise, and [`drill`] judges what a client of theirs saw.

pub mod address;
mod attach;
mod background;
mod board;
pub mod carried;
mod client;
mod commands;
mod configuration;
mod datagrams;
mod dhcp;
mod disks;
pub mod drill;
mod emulator;
mod forward;
mod frames;
mod gateway;
mod misbehave;
mod packet;
mod pcap;
mod plan;
mod ports;
mod profile;
mod protocol;
mod resume;
mod scrollback;
mod sd_card;
mod show;
mod spawn;
mod starved;
mod station;
mod subnet;
mod supervisor;
mod switch;
mod tunnel;
mod up;
mod usb;

use std::path::{Path, PathBuf};

use hearth_common::report::{Answer, Failure};

pub use client::{choose, labs};
pub use commands::{Arguments, run};
pub use datagrams::LabWire;
pub use protocol::{Ask, Journal, LabEventKind, PAUSED, STARVED, SdCardState};
pub use resume::AppliedConfiguration;
pub use sd_card::{ModelSdCard, SdCardKind, SdCardWrite};
pub use switch::faults::duration;
pub use tunnel::{Tunnel, address_of};
pub use up::{Arguments as UpArguments, check_free};

/// What has happened to a lab, from this number on.
///
/// # Errors
/// If the lab does not tell.
pub fn events(lab: &str, after: u64) -> Result<Journal, String> {
    client::get(lab, protocol::Request::Events { after })
}

/// Starts a lab from a configuration, whatever `arguments` name.
///
/// # Errors
/// What is wrong with the configuration, or why the lab does not run.
pub fn up(
    name: Option<&str>,
    arguments: &UpArguments,
    configuration: &Path,
) -> Result<Answer, Failure> {
    let mut arguments = arguments.clone();
    arguments.description = Some(configuration.to_path_buf());
    arguments.is_applied_later = true;
    up::run(name, &arguments)
}

/// The cluster's configuration that a configuration of a lab, or of a cluster itself, is about.
///
/// # Errors
/// What is wrong with it.
pub fn cluster_of(configuration: &Path) -> Result<Option<PathBuf>, Failure> {
    configuration::describe(Some(configuration)).map(|(_, cluster, _)| cluster)
}

/// Checks that the emulator is there which `arguments` name; what there is to say if it is too old.
///
/// # Errors
/// It is not there, and how to install it.
pub fn check_emulator(arguments: &UpArguments) -> Result<Option<String>, String> {
    emulator::check(&arguments.qemu)
}

/// The names of a lab's boards.
///
/// # Errors
/// If the lab does not tell.
pub fn boards(lab: &str) -> Result<Vec<String>, String> {
    packages(lab).map(|(_, names)| names)
}

/// What a lab runs.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The configuration of its cluster, if it has packed its boards from one.
    pub cluster: Option<PathBuf>,
    /// False if all its boards and witnesses have ended.
    pub is_on: bool,
}

/// Asks a lab what it runs.
///
/// # Errors
/// It is not up.
pub fn contents(lab: &str) -> Result<Contents, String> {
    let state: protocol::LabState = client::get(lab, protocol::Request::List)?;
    let mut conditions = state.boards.iter().map(|it| &it.condition);
    Ok(Contents {
        is_on: conditions.any(|it| !matches!(it, protocol::Condition::Ended(_))),
        cluster: state.cluster,
    })
}

/// Ends a lab at once, like a power cut.
///
/// # Errors
/// If it is not up.
pub fn down(lab: &str) -> Result<(), String> {
    client::get::<protocol::Done>(lab, protocol::Request::Down).map(drop)
}

/// An answer as JSON; only maps with keys that are no texts cannot be, and no answer has any.
fn value(answer: impl serde::Serialize) -> serde_json::Value {
    serde_json::to_value(answer).unwrap_or_default()
}

/// A path that means the same to a process with another working directory.
fn absolute(path: &Path) -> Result<PathBuf, String> {
    std::path::absolute(path)
        .map_err(|error| format!("cannot tell where {} is: {error}", path.display()))
}

/// A lab's folder, and the names of its boards and witnesses: the packages in it are called so.
///
/// # Errors
/// If the lab does not tell.
pub fn packages(lab: &str) -> Result<(PathBuf, Vec<String>), String> {
    let state: protocol::LabState = client::get(lab, protocol::Request::List)?;
    let names = state.boards.into_iter().map(|board| board.name).collect();
    Ok((state.folder, names))
}

/// Begins a capture of a lab's switch.
///
/// # Errors
/// Why the lab cannot.
pub fn capture(lab: &str, file: PathBuf) -> Result<(), String> {
    let request = protocol::Request::Capture { file, link: None };
    client::get::<protocol::Done>(lab, request).map(drop)
}

/// Types on a board's console.
///
/// # Errors
/// Why the lab cannot.
pub fn type_in(lab: &str, board: &str, text: &str) -> Result<(), String> {
    let (board, text) = (board.to_string(), text.to_string());
    client::get::<protocol::Done>(lab, protocol::Request::Type { board, text }).map(drop)
}

/// Waits until a board's console has shown `text`.
///
/// # Errors
/// It has not within `timeout_ms` of the lab's time.
pub fn wait_for(lab: &str, board: &str, text: &str, timeout_ms: u64) -> Result<(), String> {
    let request = protocol::Request::Wait {
        board: board.into(),
        text: text.into(),
        after: None,
        timeout_ms,
    };
    client::get::<protocol::Found>(lab, request).map(drop)
}

/// Pulls a board's plug.
///
/// # Errors
/// Why the lab cannot.
pub fn kill(lab: &str, board: &str) -> Result<(), String> {
    let board = board.to_string();
    client::get::<protocol::Done>(lab, protocol::Request::Kill { board }).map(drop)
}

/// What has been done to a board's power and cable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plugs {
    /// The name of the board or witness.
    pub board: String,
    /// False once it was killed, or has ended by itself.
    pub has_power: bool,
    /// Whether its first NIC's link is cut in either direction.
    pub is_cut: bool,
}

/// The plugs of a lab's boards.
///
/// # Errors
/// If the lab does not tell.
pub fn plugs(lab: &str) -> Result<Vec<Plugs>, String> {
    let state: protocol::LabState = client::get(lab, protocol::Request::List)?;
    let links: protocol::LinksState = client::get(lab, protocol::Request::Links)?;
    let plugs = state.boards.into_iter().map(|board| {
        let link = links.links.iter().find(|it| it.name == board.name);
        Plugs {
            has_power: !matches!(board.condition, protocol::Condition::Ended(_)),
            is_cut: link.is_some_and(|it| it.from.faults.cut || it.to.faults.cut),
            board: board.name,
        }
    });
    Ok(plugs.collect())
}

/// Waits until no link of a lab is still coming up, and calls `on_wait` first if one is. It gives up after ten
/// seconds, since the link of a board that keeps resetting never comes up.
///
/// # Errors
/// If the lab does not tell.
pub fn wait_for_links(lab: &str, on_wait: impl FnOnce()) -> Result<(), String> {
    const POLL_INTERVAL_MS: u64 = 100;
    const MAX_POLLS: u32 = 100;
    let mut on_wait = Some(on_wait);
    for _ in 0..MAX_POLLS {
        let state: protocol::LinksState = client::get(lab, protocol::Request::Links)?;
        if !state.links.iter().any(|link| link.coming_up) {
            break;
        }
        if let Some(tell) = on_wait.take() {
            tell();
        }
        let time_ms = POLL_INTERVAL_MS;
        client::get::<protocol::Done>(lab, protocol::Request::Sleep { time_ms })?;
    }
    Ok(())
}

/// Cuts the link of a board's first NIC, or joins it again. Its other faults stay.
///
/// # Errors
/// Why the lab cannot.
pub fn set_cut(lab: &str, board: &str, is_cut: bool) -> Result<(), String> {
    let request = protocol::Request::Faults {
        link: Some(board.into()),
        direction: None,
        switch: None,
        change: protocol::Change {
            cut: Some(is_cut),
            ..Default::default()
        },
    };
    client::ask(lab, request).map(drop)
}

/// Starts a board again.
///
/// # Errors
/// Why the lab cannot.
pub fn restart(lab: &str, board: &str) -> Result<(), String> {
    let request = protocol::Request::Restart {
        board: board.to_string(),
        image: None,
        package: None,
    };
    client::get::<protocol::Done>(lab, request).map(drop)
}

/// Starts a board again from other files, on trial: unless it is [kept](keep) within so much of the lab's time, or is
/// started again otherwise, it has its former ones again.
///
/// # Errors
/// Why the lab cannot.
pub fn try_out(
    lab: &str,
    board: &str,
    image: Option<PathBuf>,
    package: PathBuf,
    limit: std::time::Duration,
) -> Result<(), String> {
    let request = protocol::Request::Try {
        board: board.to_string(),
        image,
        package: Some(package),
        limit_ms: limit.as_millis() as u64,
    };
    client::get::<protocol::Done>(lab, request).map(drop)
}

/// What a board is on trial with is its own from now on.
///
/// # Errors
/// It is not on trial any more.
pub fn keep(lab: &str, board: &str) -> Result<(), String> {
    let board = board.to_string();
    client::get::<protocol::Done>(lab, protocol::Request::Keep { board }).map(drop)
}

/// Gives a board another package for its next start, and leaves it running.
///
/// # Errors
/// Why the lab cannot.
pub fn install(lab: &str, board: &str, package: PathBuf) -> Result<(), String> {
    let board = board.to_string();
    client::get::<protocol::Done>(lab, protocol::Request::Install { board, package }).map(drop)
}

/// Starts a further board from that package. It is built like the lab's first.
///
/// # Errors
/// Why the lab cannot.
pub fn add_board(lab: &str, board: &str, package: PathBuf) -> Result<(), String> {
    let board = board.to_string();
    client::get::<protocol::Done>(lab, protocol::Request::Add { board, package }).map(drop)
}

/// Switches a board off and takes it out of the lab, if that has it. Its disk stays.
///
/// # Errors
/// Why the lab cannot.
pub fn remove_board(lab: &str, board: &str) -> Result<(), String> {
    let board = board.to_string();
    client::get::<protocol::Done>(lab, protocol::Request::Remove { board }).map(drop)
}
