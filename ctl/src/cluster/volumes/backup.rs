//! `hearth volume snapshot`, `export` and `import` on boards that run.

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::ledger::types::{Phase, VolumeKind, Wanted};
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, Failure};
use hearth_common::whole::{not_there, write_whole};
use hearth_pack::{DiskImage, Size};
use serde::Serialize;

use super::super::agreed::{Question, agreed};
use super::super::orders::Done;
use super::super::reach::Reach;
use super::super::session::{Look, Session};
use super::super::words::listed;
use super::carry_out::Task;
use super::disks::disks;
use super::{Changed, change, expected, export, mib, named};

const QUESTION: Question = Question {
    asks: "Replace what it holds?",
    nobody: "--yes carries it out",
};

/// A volume that was written to a file.
#[derive(Debug, Serialize)]
struct Exported {
    volume: String,
    bytes: u64,
    board: String,
    file: PathBuf,
}

impl fmt::Display for Exported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, board, file) = (&self.volume, &self.board, self.file.display());
        let size = Size(self.bytes);
        write!(f, "wrote volume {volume} of {board} to {file} ({size})")
    }
}

/// Where a volume is.
struct Found {
    /// The boards that have it as it is, and its bytes there.
    boards: Vec<(BoardId, u64)>,
    /// The guest that writes to it, and the board where it does.
    writer: Option<(String, BoardId)>,
}

/// Makes a volume that holds what another one holds at this moment, on the same disk.
///
/// # Errors
/// There is none of that name, or a board does not do it.
pub fn snapshot(
    reach: &Reach,
    (name, new): (&Label, &Label),
    boards: &[String],
) -> Result<Answer, Failure> {
    reach.order(|session| {
        let look = session.look()?;
        let found = find(session, &look, name, named(session, boards)?)?;
        let boards = match &found.writer {
            // Another board's copy is of no moment: it gets writes in any order.
            Some((_, board)) => vec![*board],
            None => found.boards.iter().map(|it| it.0).collect(),
        };
        let bytes = found.boards.iter().find(|it| boards.contains(&it.0));
        let Some((_, bytes)) = bytes else {
            let (guest, board) = found.writer.unwrap_or_default();
            let board = look.board_name(board);
            return Err(Failure::Trouble(format!(
                "{guest} runs on {board}, and a copy of one moment is made there: leave --board out"
            )));
        };
        change(
            session,
            new,
            (mib(*bytes)?, Task::Copy(name.clone())),
            boards,
        )
    })
}

/// Writes what a volume holds to a file.
///
/// # Errors
/// A guest writes to it, several boards have one of that name, or the file cannot be written.
pub fn write_file(
    reach: &Reach,
    name: &Label,
    (file, force): (&Path, bool),
    boards: &[String],
) -> Result<Answer, Failure> {
    not_there(file, force)?;
    reach.order(|session| {
        let look = session.look()?;
        let found = find(session, &look, name, named(session, boards)?)?;
        let mut its = guests(&look, name).map(|it| it.0);
        if let Some(id) = its.find(|it| is_to_run(&look, *it)) {
            let guest = look.guest_name(id);
            let known = look.ledger.guest(id);
            let stops = known.is_some_and(|it| it.wanted == Wanted::Stopped);
            return Err(Failure::Trouble(match stops {
                true => format!(
                    "{guest} has not stopped yet: `hearth guest stop {guest} --wait` waits for that"
                ),
                false => format!(
                    "{guest} runs, and writes to it: `hearth volume snapshot {name} {name}-copy` makes a copy of one moment, which can be exported"
                ),
            }));
        }
        let is_guests = !expected(&look.ledger, name.as_str()).is_empty();
        let (board, bytes) = match &found.boards[..] {
            [one] => *one,
            // They are in step.
            [first, ..] if is_guests => *first,
            all => {
                let names: Vec<_> = all.iter().map(|it| look.board_name(it.0)).collect();
                let all = listed(&names, "and");
                return Err(Failure::Trouble(format!(
                    "{all} have a volume {name}: say which one by --board"
                )));
            }
        };
        // What tells whether the guest was started meanwhile.
        let lives = |look: &Look| {
            let guests = guests(look, name).map(|it| it.0);
            let life = |it: GuestId| (look.ledger.epoch(it), is_to_run(look, it));
            guests.map(life).collect::<Vec<_>>()
        };
        write_whole(file, |beside| {
            export::export(session, board, (name, bytes), beside)?;
            match lives(&session.look()?) == lives(&look) {
                true => Ok(()),
                false => Err(Failure::Trouble(
                    "its guest was started meanwhile, so what was read is of no moment, and no file was written: export it again".into(),
                )),
            }
        })?;
        Ok(Exported {
            volume: name.to_string(),
            bytes,
            board: look.board_name(board),
            file: file.to_path_buf(),
        }
        .into())
    })
}

/// Replaces what a volume holds that no guest has: it is removed, and made anew.
///
/// # Errors
/// A guest has it, the image does not fit, or a board does not do it.
pub fn import(
    reach: &Reach,
    name: &Label,
    (image, is_agreed): (&Path, bool),
    boards: &[String],
) -> Result<Answer, Failure> {
    reach.order(|session| {
        let look = session.look()?;
        let found = find(session, &look, name, named(session, boards)?)?;
        let least = found.boards.iter().map(|it| it.1).min().unwrap_or(0);
        let length = DiskImage::open(image)?.length();
        if length > least {
            return Err(Failure::Trouble(format!(
                "the image has {}, and the volume {}: make a larger one (`hearth volume create NAME --from {}`)",
                Size(length),
                Size(least),
                image.display()
            )));
        }
        let lost = found.boards.iter().map(|it| {
            let on = look.board_name(it.0);
            format!("whatever is on volume {name} of {on} is lost")
        });
        if !is_agreed && !agreed(&lost.collect::<Vec<_>>(), QUESTION)? {
            return Ok(Done::new("nothing was changed").into());
        }
        let names = found.boards.iter().map(|it| look.board_name(it.0));
        let done = Changed {
            volume: name.to_string(),
            bytes: Some(least),
            boards: names.collect(),
        };
        for (board, bytes) in found.boards {
            let remove = Task::Remove { is_agreed: true };
            change(session, name, (0, remove), vec![board])?;
            let task = Task::Fill(DiskImage::open(image)?);
            let made = change(session, name, (mib(bytes)?, task), vec![board]);
            made.map_err(|failure| match failure {
                Failure::Trouble(why) => Failure::Trouble(format!(
                    "{why}. There is no volume {name} now: `hearth volume create {name} --from {} --board {}` makes it",
                    image.display(),
                    look.board_name(board)
                )),
                other => other,
            })?;
        }
        Ok(done.into())
    })
}

/// Looks for a volume, on these boards or on all.
fn find(
    session: &mut Session,
    look: &Look,
    name: &Label,
    named: Vec<BoardId>,
) -> Result<Found, Failure> {
    let mut boards = Vec::new();
    for (board, disk) in disks(session, look, &named)? {
        if let Some(volume) = disk.volume(name)
            && has_data(look, name, board)
        {
            boards.push((board, volume.bytes));
        }
    }
    if boards.is_empty() {
        return Err(Failure::Trouble(format!(
            "no board that answers has a volume {name} with all of its data: `hearth volume list` shows what there is"
        )));
    }
    let mut its = guests(look, name);
    let writer = its.find_map(|(id, kind, home)| {
        let guest = look.ledger.guest(id)?;
        let is_here = kind == VolumeKind::Replicated || boards.iter().any(|it| it.0 == home);
        let runs = guest.phase != Phase::Unowned && is_here;
        runs.then(|| (look.guest_name(id), guest.owner))
    });
    drop(its);
    Ok(Found { boards, writer })
}

/// The guests that have a volume of that name, and how it is kept.
pub(super) fn guests<'a>(
    look: &'a Look,
    name: &Label,
) -> impl Iterator<Item = (GuestId, VolumeKind, BoardId)> + use<'a> {
    let name = name.clone();
    let volumes = look.ledger.volumes.iter().flatten();
    let its =
        volumes.filter(move |it| it.name == name.as_str() && it.kind != VolumeKind::Ephemeral);
    its.map(|it| (it.guest, it.kind, it.board))
}

/// Whether a board's copy is not behind another one's.
fn has_data(look: &Look, name: &Label, board: BoardId) -> bool {
    guests(look, name).all(|(guest, kind, _)| {
        let replicas = look
            .ledger
            .replicas(guest)
            .filter(|it| !it.in_sync.is_empty());
        kind != VolumeKind::Replicated
            || replicas.is_none()
            || look.ledger.with_data(guest).has(board)
    })
}

/// Whether a guest runs, or is to.
pub(super) fn is_to_run(look: &Look, id: GuestId) -> bool {
    let guest = look.ledger.guest(id);
    guest.is_some_and(|it| it.phase != Phase::Unowned || it.wanted == Wanted::Running)
}
