//! What the tool asks of a lab.

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Change, SdCardChange};
use crate::switch::{Direction, Segment};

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
    /// Plug a board's USB disks in, or unplug them.
    Plug {
        /// The board's name.
        board: String,
        /// Which of the two.
        is_plugged: bool,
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
    /// Exchange Ethernet frames with the lab's network ([`crate::frames`]).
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

/// What `Request::Datagrams` asks for.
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
