//! What a lab answers.

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use lab_clock::Pace;
use serde::{Deserialize, Serialize};

use super::LabEvent;
#[cfg(doc)]
use super::Request;
use crate::pcap::CaptureState;
use crate::sd_card::SdCardKind;
use crate::switch::faults::Faults;
use crate::switch::pipe::Counters;

/// The answer to `Request::SdCard`. The counts are since the lab's start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SdCardState {
    /// Its board.
    pub board: String,
    /// How it stalls by itself.
    pub kind: SdCardKind,
    /// Read commands.
    pub reads: u64,
    /// Write commands.
    pub writes: u64,
    /// Discard commands.
    pub discards: u64,
    /// Its own stalls, and those that were asked for.
    pub stalls: u64,
    /// The sum of the times that its commands take.
    pub service_seconds: f64,
}

/// The answer to [`Request::Datagrams`] and [`Request::Frames`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Opened {
    /// The port that datagrams come from; 0 for frames.
    pub port: u16,
    /// The file by which the lab tells its time.
    pub clock: PathBuf,
}

/// How a board is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// QEMU is being started.
    Starting,
    /// It runs.
    Running,
    /// It is stopped; its clock runs on.
    Paused,
    /// Its process has ended.
    Ended(String),
}

/// A board, for [`Request::List`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BoardState {
    /// Its name, which is also its link's.
    pub name: String,
    /// How it is.
    pub condition: Condition,
    /// QEMU's process.
    pub pid: Option<u32>,
    /// Its NIC's address.
    pub mac: String,
    /// How often it was started.
    pub starts: u32,
    /// All that its console said, in a file.
    pub log: PathBuf,
    /// The place behind the last byte that its console said.
    pub said: u64,
}

/// A forward, for [`Request::List`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForwardState {
    /// This machine's end.
    pub listen: SocketAddr,
    /// The guest's.
    pub to: SocketAddrV4,
    /// As whom the lab talks to the guest.
    pub from: std::net::Ipv4Addr,
    /// Connections that are open.
    pub connections: usize,
    /// Connections that ever were.
    pub total: u64,
}

/// The answer to [`Request::List`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LabState {
    /// Its name.
    pub lab: String,
    /// The supervisor's process.
    pub pid: u32,
    /// Where its logs are.
    pub folder: PathBuf,
    /// The configuration of its cluster, if it has packed its boards from one.
    pub cluster: Option<PathBuf>,
    /// What its dice began with.
    pub seed: u64,
    /// How fast its time may go.
    pub pace: Pace,
    /// How fast it has gone in the last seconds, against this machine's.
    pub speed: f64,
    /// The file from which programs of this machine can read its time, while it is up. Empty of a lab that an earlier
    /// release runs.
    #[serde(default)]
    pub clock: PathBuf,
    /// Its boards.
    pub boards: Vec<BoardState>,
    /// Its forwards.
    pub forwards: Vec<ForwardState>,
    /// Its captures.
    pub captures: Vec<CaptureState>,
}

/// One direction of a link, for [`Request::Links`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DirectionState {
    /// What is wrong.
    pub faults: Faults,
    /// What happened.
    pub counters: Counters,
}

/// A link, for [`Request::Links`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinkState {
    /// Its name: its board's, with `.link` behind it for that of the board's second NIC.
    pub name: String,
    /// What the board sends.
    pub from: DirectionState,
    /// What it receives.
    pub to: DirectionState,
    /// Whether it carries nothing yet because it is coming up.
    #[serde(default)]
    pub coming_up: bool,
    /// Frames that it sent and that were none.
    pub malformed: u64,
    /// Frames that the board did not take in time.
    pub untaken: u64,
    /// The stations behind it.
    pub stations: Vec<String>,
}

/// The answer to [`Request::Links`], [`Request::Faults`] and [`Request::Heal`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinksState {
    /// All of them, or those that changed.
    pub links: Vec<LinkState>,
    /// How often a station moved from one link to another.
    pub moves: u64,
}

/// The answer to what only has to be done.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Done {
    /// In words.
    pub done: String,
}

impl Done {
    pub fn new(what: impl Into<String>) -> Self {
        Self { done: what.into() }
    }
}

/// The answer to [`Request::Wait`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Found {
    /// The line that holds the text.
    pub line: String,
    /// The place behind the text, for the next one to begin at.
    pub at: u64,
}

/// The answer to [`Request::Log`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsoleLog {
    /// What was said.
    pub text: String,
    /// The place behind it.
    pub at: u64,
}

/// The answer to `Request::Events`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Journal {
    /// What happened, in the order in which it did.
    pub happened: Vec<LabEvent>,
    /// What to ask for next.
    pub next: u64,
    /// Entries from before that are not kept any more.
    pub lost: u64,
}

/// The answer to [`Request::Ping`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Echo {
    /// Who answered.
    pub address: std::net::Ipv4Addr,
    /// How long it took, microseconds.
    pub micros: u64,
}
