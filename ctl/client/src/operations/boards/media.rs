//! Lists the disks that are attached to a board.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::media::{self, DiskRole, Reply, Request};
use cluster_proto::wire::codec::whole;
use hearth_pack::{Size, secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::diagnostics::{SILENCE_TIMEOUT, unreachable};
use crate::base::ids::identifiers;
use crate::{Client, Code, Result, Text, WithCode as _};

/// The name of a board's SD card.
pub(crate) const CARD: &str = "card";
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// Each disk that hangs takes half a minute.
const SCAN_TIMEOUT: Duration = Duration::from_secs(180);

identifiers! {
    /// What a disk is to its board.
    DiskUse from DiskRole {
        /// It has the board's volumes and journal.
        InUse = "in_use",
        /// It is the board's disk, but has failed or was missing at boot.
        Own = "own",
        /// It has no partitions, pool or known file system.
        Blank = "blank",
        /// It has what a move of this board has left.
        Leftover = "leftover",
        /// It has a pool that the board does not use.
        Pool = "pool",
        /// It has volumes that cannot be adopted, since they are not in a pool.
        Extents = "extents",
        /// It has anything else.
        Foreign = "foreign",
        /// It cannot be used.
        Unusable = "unusable",
    }
}

/// A disk that is attached to a board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttachedDisk {
    /// `card`, or `usb` and its port.
    pub name: String,
    /// Its vendor and product, or nothing.
    pub model: String,
    /// Its serial number, or nothing.
    pub serial: String,
    /// Its capacity.
    pub bytes: u64,
    /// Whether the board boots from it.
    pub boot: bool,
    /// Whether discards were turned on for it.
    pub discard: bool,
    /// What it is to the board.
    pub role: DiskUse,
    /// What is on it, or why it cannot be used.
    pub contents: String,
    /// A digest of its identity and contents.
    #[serde(with = "crate::base::ids::hex")]
    #[schemars(with = "String")]
    pub fingerprint: u64,
    /// Another board of this cluster, if the disk has that one's pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub belongs_to: Option<String>,
}

impl AttachedDisk {
    fn new(disk: &media::AttachedDisk) -> Self {
        Self {
            name: disk.name.to_string(),
            model: disk.model.to_string(),
            serial: disk.serial.to_string(),
            bytes: disk.bytes,
            boot: disk.is_boot,
            discard: disk.discard,
            role: disk.role.into(),
            contents: disk.contents.to_string(),
            fingerprint: disk.fingerprint,
            belongs_to: None,
        }
    }

    /// How a sentence names it.
    pub(crate) fn title(&self) -> String {
        match self.name.as_str() {
            CARD => format!("its SD card ({})", Size(self.bytes)),
            name => format!("{name} ({}, {})", self.model, Size(self.bytes)),
        }
    }
}

/// All that is attached to a board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttachedDisks {
    /// The board.
    pub board: String,
    /// Its disks.
    pub disks: Vec<AttachedDisk>,
    /// The least capacity of a disk to which its pool can move, if it has one.
    pub needed_bytes: Option<u64>,
    /// Why USB does not work.
    pub usb_error: Option<String>,
    /// What the operator can do with these disks.
    pub notes: Vec<Text>,
}

impl AttachedDisks {
    /// The disk with the board's volumes, if that works.
    pub(crate) fn in_use(&self) -> Option<&AttachedDisk> {
        self.disks.iter().find(|it| it.role == DiskUse::InUse)
    }

    /// True if the board has the SD card on which it notes its choice of a disk.
    pub(crate) fn has_card(&self) -> bool {
        self.disks
            .iter()
            .any(|it| it.name == CARD && matches!(it.role, DiskUse::InUse | DiskUse::Leftover))
    }

    /// All advice, from the harmless to the destructive.
    pub(crate) fn advice(&self) -> Vec<Text> {
        let mut disks = Vec::from_iter(&self.disks);
        disks.sort_by_key(|it| match it.role {
            DiskUse::Own => 0,
            DiskUse::Blank | DiskUse::Leftover if self.in_use().is_some() => 1,
            DiskUse::Pool => 2,
            _ => 3,
        });
        let commands = disks.into_iter().filter_map(|it| self.advise(it));
        self.reconnect_note().into_iter().chain(commands).collect()
    }

    /// How a board that lacks its USB disk gets it back without a command.
    fn reconnect_note(&self) -> Option<Text> {
        let board = &self.board;
        let mut usb = self.disks.iter().filter(|it| it.name != CARD);
        match usb.find(|it| it.role == DiskUse::Own) {
            Some(disk) => Some(text!(
                "if {} was unplugged or came late, no command is needed: {board} takes it back by \
                 itself, provided that the adapter is the same",
                disk.name
            )),
            None if self.disks.is_empty() || self.has_card() && self.in_use().is_none() => {
                Some(text!(
                    "the USB disk with the volumes of {board} is missing. Plug it in, check its cable and power, and \
                 repeat this command"
                ))
            }
            None => None,
        }
    }

    /// The command that fits a disk, and what it does.
    pub(crate) fn advise(&self, disk: &AttachedDisk) -> Option<Text> {
        if let Some(owner) = &disk.belongs_to {
            return Some(text!(
                "{} has the volumes of {owner}: attach it to {owner} again, and switch both boards off and on",
                disk.name
            ));
        }
        let fits = disk.name != CARD && self.needed_bytes.is_some_and(|it| it <= disk.bytes);
        let (option, effect) = match disk.role {
            DiskUse::Own => (
                None,
                "restarts the board with its disk. If its volumes stay unreadable, add --empty --erase to destroy them",
            ),
            DiskUse::InUse | DiskUse::Extents | DiskUse::Unusable => return None,
            _ if !self.has_card() => return None,
            DiskUse::Pool if self.in_use().is_some_and(|it| it.name != CARD) => return None,
            DiskUse::Pool => (
                Some("--adopt"),
                "uses the volumes on that disk instead of the present ones. They may be outdated, for example if \
                 the disk was given up with --empty",
            ),
            _ if fits => (
                None,
                "erases that disk, and moves the board's volumes there",
            ),
            _ if self.in_use().is_some() => return None,
            _ => (
                Some("--empty"),
                "gives up all volumes on the board's previous USB disk, and starts without any. Use it only if that \
                 disk is beyond repair",
            ),
        };
        let command = advice!("hearth board use-disk {} {}", self.board, disk.name);
        let command = command.with_flag(option.unwrap_or_default(), option.is_some());
        Some(text!("{command} {effect}"))
    }
}

/// The board of this cluster, other than `board`, whose mark is on a disk with a pool.
fn other_owner(client: &Client, board: &str, disk: &media::AttachedDisk) -> Option<String> {
    let others = client
        .outline
        .used()
        .map(|it| it.name.as_str())
        .filter(|it| *it != board);
    let cluster = client.outline.cluster.as_str();
    others
        .into_iter()
        .find(|it| disk.has_pool_of(it, cluster))
        .map(String::from)
}

/// Sends a request once; `None` if no answer comes.
pub(crate) fn try_ask(
    client: &mut Client,
    board: BoardId,
    request: Request,
) -> Result<Option<Reply>> {
    let reply = client.query(
        board,
        &ServiceMessage::AskMedia { request },
        |it| match it {
            ServiceMessage::Media { id, reply } if id == request.id() => {
                Some(whole::<Reply>(reply).ok())
            }
            _ => None,
        },
    )?;
    let unsupported = || {
        Code::Unsupported.error(format!(
            "{} has no disks to choose from",
            client.board_name(board)
        ))
    };
    reply.map(|it| it.ok_or_else(unsupported)).transpose()
}

/// Repeats a request until the board answers.
pub(crate) fn ask(client: &mut Client, board: BoardId, request: Request) -> Result<Reply> {
    let deadline = client.deadline(SILENCE_TIMEOUT);
    while !deadline.has_passed() {
        if let Some(reply) = try_ask(client, board, request)? {
            return Ok(reply);
        }
        // This starts a new session if the board has restarted.
        client.peers(board)?;
    }
    Err(unreachable(client, board))
}

/// Has a board look for disks. That starts its USB controller, and writes nothing.
///
/// # Errors
/// The board does not answer, or is a witness.
pub fn attached_disks(client: &mut Client, name: &str) -> Result<AttachedDisks> {
    let board = client.board(name)?;
    client
        .peers(board)?
        .ok_or_else(|| unreachable(client, board))?;
    let (id, mut disks) = (secret::random_number().code(Code::Failed)?, Vec::new());
    let (meter, deadline) = (client.meter("scan"), client.deadline(SCAN_TIMEOUT));
    while !deadline.has_passed() {
        let next = disks.len() as u8;
        match ask(client, board, Request::List { id, index: next })? {
            Reply::Disk { index, disk } if index == next => {
                let belongs_to = other_owner(client, name, &disk);
                disks.push(AttachedDisk {
                    belongs_to,
                    ..AttachedDisk::new(&disk)
                });
            }
            Reply::End {
                needed_bytes,
                usb_error,
            } => {
                let mut list = AttachedDisks {
                    board: name.into(),
                    disks,
                    needed_bytes,
                    usb_error: usb_error.map(|it| it.to_string()),
                    notes: Vec::new(),
                };
                list.notes = list.advice();
                return Ok(list);
            }
            _ if client.pause(SCAN_INTERVAL) => return Err(Code::Cancelled.error("cancelled")),
            _ => meter.status(format!("{name} looks for disks")),
        }
    }
    Err(Code::Timeout.error(text!(
        "a USB device of {name} does not answer: unplug it, and try again"
    )))
}
