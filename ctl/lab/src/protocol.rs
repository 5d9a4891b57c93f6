//! What the tool and a lab say to each other.
//!
//! A lab listens on an abstract Unix socket, which has no file and is gone with its process. A connection carries one
//! request, a line of JSON, and its answer, another: `{"ok":true,…}` or `{"ok":false,"trouble":"…"}`. After the answer
//! to [`Request::Console`] the connection is the board's console, byte by byte in both directions; after that to
//! [`Request::Datagrams`] it carries datagrams ([`super::datagrams`]).

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use lab_clock::Pace;
use serde::{Deserialize, Serialize};

use super::pcap::CaptureState;
use super::sd_card::SdCardKind;
use super::switch::faults::{Faults, Mtu, Probability, Rate, Span};
use super::switch::pipe::Counters;
use super::switch::{Direction, Segment};

/// What tool and lab must agree on.
pub const VERSION: u32 = 1;
/// The longest request, bytes.
pub const MAX_REQUEST: usize = 64 << 10;
/// What a lab may be called.
const MAX_NAME: usize = 63;

/// A request with the version of who makes it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// [`VERSION`].
    pub hearth_lab: u32,
    /// What is wanted.
    #[serde(flatten)]
    pub request: Request,
}

/// What is wanted.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "kebab-case")]
pub enum Request {
    /// How the lab is.
    List,
    /// End it.
    Down,
    /// SIGKILL for a board.
    Kill {
        /// Its name.
        board: String,
    },
    /// SIGSTOP for a board.
    Pause {
        /// Its name.
        board: String,
    },
    /// SIGCONT for a board.
    Resume {
        /// Its name.
        board: String,
    },
    /// Restart a board, whether it runs or not.
    Restart {
        /// Its name.
        board: String,
        /// Its image from now on, if it is to have another.
        #[serde(default)]
        image: Option<PathBuf>,
        /// Its boot package from now on, if it is to have another.
        #[serde(default)]
        package: Option<PathBuf>,
    },
    /// Enlarge a board's disk. The board sees that from its next start on.
    EnlargeDisk {
        /// Its name.
        board: String,
        /// The disk's new size.
        bytes: u64,
    },
    /// Start a board again from other files, and from those that it had if it is not kept in time.
    Try {
        /// Its name.
        board: String,
        /// The image, if it is another.
        image: Option<PathBuf>,
        /// The boot package, if it is another.
        package: Option<PathBuf>,
        /// Within how many milliseconds it has to be kept.
        limit_ms: u64,
    },
    /// What a board is on trial with is its own from now on.
    Keep {
        /// Its name.
        board: String,
    },
    /// Give a board another package for its next start.
    Install {
        /// Its name.
        board: String,
        /// The package.
        package: PathBuf,
    },
    /// Start a further board.
    Add {
        /// Its name.
        board: String,
        /// Its package.
        package: PathBuf,
    },
    /// Take a board out of the lab.
    Remove {
        /// Its name.
        board: String,
    },
    /// Change a board's model SD card, and show it.
    SdCard {
        /// The board's name.
        board: String,
        /// What to change.
        change: SdCardChange,
    },
    /// Links, their faults and counters.
    Links,
    /// Change what is wrong with links.
    Faults {
        /// A link, or all.
        link: Option<String>,
        /// A direction, or both.
        direction: Option<Direction>,
        /// Only links of that switch.
        #[serde(default)]
        switch: Option<Segment>,
        /// What to change.
        change: Change,
    },
    /// Nothing is wrong any more.
    Heal {
        /// A link, or all.
        link: Option<String>,
        /// A direction, or both.
        direction: Option<Direction>,
        /// Only links of that switch.
        #[serde(default)]
        switch: Option<Segment>,
    },
    /// Write frames to a file.
    Capture {
        /// It; made or emptied.
        file: PathBuf,
        /// A link, or the whole switch.
        link: Option<String>,
    },
    /// End captures.
    EndCapture {
        /// That to this file, or all.
        file: Option<PathBuf>,
    },
    /// Let a port of this machine lead to a guest's.
    Forward {
        /// This machine's.
        listen: SocketAddr,
        /// The guest's: its address or name, and the port.
        to: String,
    },
    /// Forward a free port to a guest's, for as long as this connection is open.
    Tunnel {
        /// The guest's address and port.
        to: SocketAddrV4,
    },
    /// End a forward.
    EndForward {
        /// This machine's end.
        listen: SocketAddr,
    },
    /// Succeeds if the lab itself knows the address that a name stands for.
    Resolve {
        /// An address, or a guest's name.
        who: String,
    },
    /// Ask an address on the lab's network for an echo.
    Ping {
        /// Whom: an address, or a guest's name.
        who: String,
        /// How long to wait, milliseconds.
        timeout_ms: u64,
    },
    /// Let time pass.
    Sleep {
        /// So much of the lab's, milliseconds.
        time_ms: u64,
    },
    /// What has happened to the lab.
    Events {
        /// From this number on; 0 for all that is kept.
        after: u64,
    },
    /// Exchange datagrams with boards.
    Datagrams(Ask),
    /// Exchange Ethernet frames with the lab's network ([`super::frames`]).
    Frames {
        /// The client's MAC address.
        mac: [u8; 6],
    },
    /// Become the console of a board.
    Console {
        /// Its name, or a guest's.
        who: String,
        /// Which board the guest is to be looked for on.
        board: Option<String>,
        /// How many lines of earlier output to show first.
        lines: usize,
    },
    /// What a board said.
    Log {
        /// Its name.
        board: String,
        /// How many lines, from the end.
        lines: usize,
    },
    /// Type on a board's console.
    Type {
        /// Its name.
        board: String,
        /// What.
        text: String,
    },
    /// Wait for a text on a board's console.
    Wait {
        /// Its name.
        board: String,
        /// What for.
        text: String,
        /// Where on the console to begin; at its start unless told.
        after: Option<u64>,
        /// How long, milliseconds.
        timeout_ms: u64,
    },
}

/// A change of faults, as the options of `hearth lab faults` give it: what is not given stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
#[group(skip)]
pub struct Change {
    /// Nothing passes, and what is in flight is lost; `--cut off` joins it again.
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = on_or_off)]
    pub cut: Option<bool>,
    /// Drop multicast and broadcast frames except ARP, as many wireless and virtual networks do.
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = on_or_off)]
    pub no_multicast: Option<bool>,
    /// The longest IP packet that passes, 576 to 65535 bytes; longer ones are lost, and nobody is told, as in a tunnel
    /// whose ICMP is filtered.
    #[arg(long, value_name = "BYTES")]
    pub mtu: Option<Mtu>,
    /// The share of frames that are lost, such as 20%.
    #[arg(long, value_name = "P")]
    pub loss: Option<Probability>,
    /// The share of frames that have one bit flipped.
    #[arg(long, value_name = "P")]
    pub corrupt: Option<Probability>,
    /// The share of cluster frames that have one bit flipped and their checksum corrected, so that only authentication
    /// catches them.
    #[arg(long, value_name = "P")]
    pub tamper: Option<Probability>,
    /// The share of frames that arrive twice.
    #[arg(long, value_name = "P")]
    pub duplicate: Option<Probability>,
    /// The share of frames that are held back, so that later ones overtake them.
    #[arg(long, value_name = "P")]
    pub reorder: Option<Probability>,
    /// How long those are held back; by default 1ms.
    #[arg(long, value_name = "TIME")]
    pub hold: Option<Span>,
    /// How long every frame takes: 5ms, up to 60s.
    #[arg(long, value_name = "TIME")]
    pub delay: Option<Span>,
    /// A random extra delay of up to this long; frames stay in order.
    #[arg(long, value_name = "TIME")]
    pub jitter: Option<Span>,
    /// How fast the line is: 100mbit. What would wait longer than 50ms for its turn is dropped.
    #[arg(long, value_name = "RATE")]
    pub rate: Option<Rate>,
}

/// The options of `hearth lab sd-card`: what is not given stays.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, clap::Args)]
pub struct SdCardChange {
    /// Complete no new command for this long, from now on: 5s, up to 60s.
    #[arg(long, value_name = "TIME")]
    pub stall: Option<Span>,
    /// How it stalls by itself from now on.
    #[arg(long)]
    pub kind: Option<SdCardKind>,
}

/// The answer to [`Request::SdCard`]. The counts are since the lab's start.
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
    /// Its own stalls, and those that were asked for.
    pub stalls: u64,
}

fn on_or_off(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("write on or off".into()),
    }
}

impl Change {
    /// What it makes of `faults`.
    pub fn apply(&self, faults: Faults) -> Faults {
        Faults {
            cut: self.cut.unwrap_or(faults.cut),
            no_multicast: self.no_multicast.unwrap_or(faults.no_multicast),
            mtu: self.mtu.unwrap_or(faults.mtu),
            loss: self.loss.unwrap_or(faults.loss),
            corrupt: self.corrupt.unwrap_or(faults.corrupt),
            tamper: self.tamper.unwrap_or(faults.tamper),
            duplicate: self.duplicate.unwrap_or(faults.duplicate),
            reorder: self.reorder.unwrap_or(faults.reorder),
            hold: self.hold.unwrap_or(faults.hold),
            delay: self.delay.unwrap_or(faults.delay),
            jitter: self.jitter.unwrap_or(faults.jitter),
            rate: self.rate.unwrap_or(faults.rate),
        }
    }
}

/// What [`Request::Datagrams`] asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ask {
    /// As which witness; otherwise as one of the lab's own clients.
    pub witness: Option<String>,
    /// The port that datagrams come from and answers come to; a free one unless told.
    pub port: Option<u16>,
    /// Groups and ports whose datagrams are wanted, too.
    pub groups: Vec<SocketAddrV4>,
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

/// What happens to a board that gets power, in the words of [`LabEventKind::Lab`].
pub const STARTS: &str = "starts";
/// What happens to a board that loses its power, in the same words.
pub const KILLED: &str = "is killed";
/// What happens to a board that is paused, in the same words.
pub const PAUSED: &str = "is paused; its clock runs on";
/// What happens to a link that has taken time to come up, in the same words.
pub const LINK_IS_UP: &str = "is up";
/// What happens to a board that gets no core, in the same words; so many milliseconds follow.
pub const STARVED: &str = "was kept from a core by this machine for";

/// Something that happened to a lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabEvent {
    /// When, microseconds after the Unix epoch.
    pub at_us: u64,
    /// What.
    #[serde(flatten)]
    pub what: LabEventKind,
}

/// What can happen to a lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LabEventKind {
    /// Faults, and starts and ends of boards, in words.
    Lab(String),
    /// A board said a line of its own, not one of its guests.
    Said {
        /// Which board.
        board: String,
        /// The line, without what it begins with.
        line: String,
    },
    /// A guest's card was heard on another link than before.
    Heard {
        /// Whose.
        guest: String,
        /// Where.
        link: String,
        /// What the frame said that was heard, if it was a short datagram of text.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        datagram: Option<String>,
    },
}

/// The answer to [`Request::Events`].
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

/// Whether labs and boards may be called so.
///
/// # Errors
/// What is wrong, and what is right.
pub fn check_name(name: &str) -> Result<(), String> {
    let right = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(right) || name.starts_with('-')
    {
        return Err(format!(
            "`{name}` cannot be a name: up to {MAX_NAME} letters a to z, digits and hyphens, no hyphen in front"
        ));
    }
    Ok(())
}

/// The error for a new lab whose name another one has.
pub fn name_taken(name: &str) -> String {
    format!(
        "lab {name} is up already: `hearth lab down --name {name}` ends it, `--name` gives another name"
    )
}

/// What all labs' control sockets of this user begin with.
pub fn address_prefix() -> String {
    format!("hearth-lab-{}-", nix::unistd::geteuid())
}
