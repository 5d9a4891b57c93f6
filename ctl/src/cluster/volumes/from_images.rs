//! The volumes that a description makes of images.

use std::path::PathBuf;

use cluster_proto::ids::BoardId;
use cluster_proto::ledger::types::VolumeKind;
use cluster_proto::manifest::Name;
use el2_hyp::volume::Label;
use hearth_common::report::Failure;
use hearth_pack::{DiskImage, FullLedger, NewVolume, tell};

use super::super::session::{Look, Session};
use super::super::words::listed;
use super::carry_out::Task;
use super::disks::{disks, hosts};
use super::{change, expected, export, mib};

/// Where a new volume's data come from.
enum Origin {
    /// An image.
    Image(PathBuf),
    /// Another board's volume, which no guest has used yet.
    Other(BoardId),
    /// The board where its guest runs, by itself.
    Owner,
}

/// A volume that some boards are to have and do not.
pub struct Missing {
    name: Label,
    boards: Vec<BoardId>,
    bytes: u64,
    origin: Origin,
}

/// How a description's volumes stand.
pub struct Volumes {
    /// They are to be made.
    pub new: Vec<Missing>,
    /// What these boards have under these names is nobody's, and will be overwritten.
    pub overwritten: Vec<(Label, BoardId)>,
    /// Nobody knows whether these are there, and why.
    pub unknown: Vec<String>,
    /// No guest that needs them can start for now.
    pub absent: Vec<Absent>,
}

/// A volume that no board has that answers, and that is not made now.
pub struct Absent {
    /// The volume.
    pub name: Name,
    /// The boards that are to have it and do not answer, or have no disk with volumes.
    pub silent: Vec<String>,
}

impl Missing {
    /// The volume.
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// That it will be made.
    pub fn told(&self, look: &Look) -> String {
        let boards: Vec<_> = self.boards.iter().map(|it| look.board_name(*it)).collect();
        let (name, boards) = (&self.name, listed(&boards, "and"));
        match &self.origin {
            Origin::Image(image) => format!(
                "volume {name}: new on {boards}, made of {}",
                image.display()
            ),
            Origin::Other(board) => format!(
                "volume {name}: new on {boards}, a copy of that on {}",
                look.board_name(*board)
            ),
            Origin::Owner => format!("volume {name}: another copy on {boards}"),
        }
    }
}

/// Looks which of them are missing on the boards that are to have them, for new ones those of the ledger `wanted`.
///
/// # Errors
/// The way to the boards is broken; or a board has a volume of that name that nobody uses, and that may be the newest.
pub fn missing(
    session: &mut Session,
    look: &Look,
    wanted: &FullLedger,
    volumes: Vec<NewVolume>,
) -> Result<Volumes, Failure> {
    let mut found = Volumes {
        new: Vec::new(),
        overwritten: Vec::new(),
        unknown: Vec::new(),
        absent: Vec::new(),
    };
    if volumes.is_empty() {
        return Ok(found);
    }
    let disks = disks(session, look, &[])?;
    for volume in volumes {
        let Some(name) = Label::new(volume.name.as_str()) else {
            continue;
        };
        let is_settled = is_settled(look, &name);
        // Where they are now counts, if a guest has them.
        let boards = match expected(&look.ledger, name.as_str()) {
            boards if boards.is_empty() => expected(wanted, name.as_str()),
            boards => boards,
        };
        let on = |board: &BoardId| {
            let disk = disks.iter().find(|it| it.0 == *board)?;
            disk.1.volume(&name)
        };
        let answers = |board: &BoardId| disks.iter().any(|it| it.0 == *board);
        let silent = boards.iter().filter(|it| !answers(it));
        let silent: Vec<_> = silent.map(|it| look.board_name(*it)).collect();
        let others = hosts(look).into_iter().filter(|it| !boards.contains(it));
        let mut others = others.filter(|it| on(it).is_some_and(|it| !it.used));
        // A ledger that is older than a move of a local volume names the board that it has left.
        let is_gone = silent.is_empty() && boards.iter().all(|it| on(it).is_none());
        if let Some(other) = others.next().filter(|_| !is_settled || is_gone) {
            let other = look.board_name(other);
            return Err(Failure::Trouble(format!(
                "{other} has a volume {name}, too, which nobody uses and which may have the newest data: give the guest `board = \"{other}\"`, or remove that volume (`hearth volume remove {name} --board {other}`). Nothing was changed"
            )));
        }
        // A local volume that gets more copies is written over what their boards have.
        if has(&look.ledger, &name, VolumeKind::Local) && has(wanted, &name, VolumeKind::Replicated)
        {
            let further = expected(wanted, name.as_str()).into_iter();
            let taken = further.filter(|it| !boards.contains(it) && on(it).is_some());
            found.overwritten.extend(taken.map(|it| (name.clone(), it)));
        }
        let there = boards.iter().find_map(|it| Some((*it, on(it)?.bytes)));
        let lacking: Vec<_> = boards
            .iter()
            .copied()
            .filter(|it| on(it).is_none())
            .collect();
        let origin = match (there, volume.image) {
            (Some(_), _) if is_settled => Origin::Owner,
            (Some((board, _)), _) => Origin::Other(board),
            (None, Some(image)) => Origin::Image(image),
            // Somebody makes it, and its guest waits.
            (None, None) => {
                let name = volume.name;
                found.absent.push(Absent { name, silent });
                continue;
            }
        };
        if !silent.is_empty() {
            // It may have the volume, with all that was ever written to it.
            found.unknown.push(format!(
                "volume {name}: {} does not answer, or has no disk with volumes; `hearth apply` looks again",
                listed(&silent, "and")
            ));
            if there.is_none() {
                let name = volume.name;
                found.absent.push(Absent { name, silent });
            }
        } else if !lacking.is_empty() {
            found.new.push(Missing {
                name,
                boards: lacking,
                bytes: there.map_or(volume.bytes, |it| it.1),
                origin,
            });
        }
    }
    Ok(found)
}

/// Whether a guest has a volume of that name and kind.
fn has(ledger: &FullLedger, name: &Label, kind: VolumeKind) -> bool {
    let mut volumes = ledger.volumes.iter().flatten();
    volumes.any(|it| it.name == name.as_str() && it.kind == kind)
}

/// Whether the cluster knows which copy of a volume counts: a guest has used it.
pub fn is_settled(look: &Look, name: &Label) -> bool {
    let volumes = look.ledger.volumes.iter().flatten();
    let mut its = volumes.filter(|it| it.name == name.as_str());
    its.any(|it| match it.kind {
        VolumeKind::Local => true,
        VolumeKind::Replicated => {
            let replicas = look.ledger.replicas(it.guest);
            replicas.is_some_and(|it| !it.in_sync.is_empty())
        }
        VolumeKind::Ephemeral => false,
    })
}

/// Makes them, one after another.
///
/// # Errors
/// Why a board does not make one.
pub fn make(session: &mut Session, volumes: Vec<Missing>) -> Result<(), Failure> {
    for volume in volumes {
        let size = mib(volume.bytes)?;
        let task = match volume.origin {
            Origin::Image(image) => Task::Fill(DiskImage::open(&image)?),
            Origin::Other(board) => {
                let volume = (&volume.name, volume.bytes);
                Task::Fill(export::fetched(session, board, volume)?)
            }
            Origin::Owner => Task::Make,
        };
        change(session, &volume.name, (size, task), volume.boards)?;
    }
    Ok(())
}

/// Makes those that the cluster's guests lack, and says what nobody knows.
///
/// # Errors
/// Why a board does not make one.
pub fn provide(session: &mut Session, look: &Look, volumes: Vec<NewVolume>) -> Result<(), Failure> {
    let found = missing(session, look, &look.ledger, volumes)?;
    tell(&found.unknown);
    make(session, found.new)
}
