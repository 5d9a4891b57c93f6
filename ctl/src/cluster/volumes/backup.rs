//! `hearth volume snapshot`, `export` and `import` on boards that run.

pub mod repair;
mod source;

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Phase, VolumeKind, Wanted};
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, Failure};
use hearth_common::whole::{not_there, write_whole};
use hearth_pack::{DiskImage, Size, tell};
use serde::Serialize;

use super::super::agreed::{Question, confirmed};
use super::super::damage::Damage;
use super::super::orders::Done;
use super::super::reach::Reach;
use super::super::session::{Look, Session};
use super::carry_out::Task;
use super::disks::disks;
use super::{Changed, change, export, in_the_way, loss, mib, named};
use repair::{Attempt, damage_of, diagnose, with_repair};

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
    /// Where it is known to be damaged, if it was salvaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<Vec<Damage>>,
}

impl fmt::Display for Exported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, board, file) = (&self.volume, &self.board, self.file.display());
        let size = Size(self.bytes);
        write!(f, "wrote volume {volume} of {board} to {file} ({size})")?;
        let Some(damage) = &self.damage else {
            return Ok(());
        };
        write!(
            f,
            "\nit has blocks that fail their checksums, or zeros where the disk could not be read"
        )?;
        damage
            .iter()
            .try_for_each(|it| write!(f, "\n  {}", it.place()))
    }
}

/// Makes a volume that holds what another one holds at this moment, on the same disk.
///
/// # Errors
/// There is none of that name, a board has the new name, the volume is damaged, or a board does not do it.
pub fn snapshot(
    reach: &Reach,
    (name, new): (&Label, &Label),
    boards: &[String],
) -> Result<Answer, Failure> {
    with_repair(reach, |session| {
        let look = session.look()?;
        let (named, disks) = (named(session, boards)?, disks(session, &look, &[])?);
        let mut copies = source::choose(&look, name, &disks, &named)?;
        // Whoever goes back to a snapshot gives its name alone.
        if let Some((_, disk)) = disks.iter().find(|it| it.1.volume(new).is_some()) {
            let board = &disk.board;
            return Err(Failure::Trouble(format!(
                "{board} has a volume {new} already: choose another name, or remove it first (`hearth volume remove {new} --board {board}`)"
            )));
        }
        if let Some((guest, owner)) = source::writer(&look, name, &copies) {
            // Another board's copy is of no moment: it gets writes in any order.
            copies.retain(|it| it.0 == owner);
            if copies.is_empty() {
                let (guest, owner) = (look.guest_name(guest), look.board_name(owner));
                return Err(Failure::Trouble(format!(
                    "{guest} runs on {owner}, and a copy of one moment is made there: leave --board out"
                )));
            }
        }
        first_sound(session, name, &copies, |session, (board, bytes)| {
            // Several boards get a snapshot only when they are named. Their copies are in sync, so it is the same one.
            let boards = match named.len() {
                0 => vec![board],
                _ => copies.iter().map(|it| it.0).collect(),
            };
            change(
                session,
                new,
                (mib(bytes)?, Task::Copy(name.clone())),
                boards,
            )
        })
    })
}

/// Runs `job` on one copy after another, until one is not damaged.
fn first_sound<T>(
    session: &mut Session,
    name: &Label,
    copies: &[(BoardId, u64)],
    mut job: impl FnMut(&mut Session, (BoardId, u64)) -> Result<T, Failure>,
) -> Result<Attempt<T>, Failure> {
    let Some((&copy, others)) = copies.split_first() else {
        return Err(Failure::Trouble(format!("no board has a volume {name}")));
    };
    let result = job(session, copy);
    match diagnose(session, (copy.0, std::slice::from_ref(name)), result)? {
        Err(_) if !others.is_empty() => {
            let board = session.name(copy.0);
            tell([format!(
                "the copy of {name} on {board} fails its checksums: reading another one"
            )]);
            first_sound(session, name, others, job)
        }
        attempt => Ok(attempt),
    }
}

/// Writes what a volume holds to a file. With `salvage`, a volume that is damaged everywhere is written as it is.
///
/// # Errors
/// A guest writes to it, it is not known which copy is meant, it is damaged, or the file cannot be written. As what
/// was found: the salvaged file has damaged blocks.
pub fn write_file(
    reach: &Reach,
    name: &Label,
    (file, force, salvage): (&Path, bool, bool),
    boards: &[String],
) -> Result<Answer, Failure> {
    not_there(file, force)?;
    reach.order(|session| {
        let look = session.look()?;
        let (named, disks) = (named(session, boards)?, disks(session, &look, &[])?);
        let copies = source::choose(&look, name, &disks, &named)?;
        let users = copies.iter().flat_map(|it| source::users(&look, name, it.0));
        let users: Vec<_> = users.collect();
        if let Some(&id) = users.iter().find(|it| is_to_run(&look, **it)) {
            let guest = look.guest_name(id);
            let known = look.ledger.guest(id);
            let stops = known.is_some_and(|it| it.wanted == Wanted::Stopped);
            return Err(Failure::Trouble(match (stops, salvage) {
                (true, _) => format!(
                    "{guest} has not stopped yet: `hearth guest stop {guest} --wait` waits for that"
                ),
                (false, true) => format!(
                    "{guest} runs, and writes to it: `hearth guest stop {guest} --wait` comes first"
                ),
                (false, false) => format!(
                    "{guest} runs, and writes to it: `hearth volume snapshot {name} {name}-copy` makes a copy of one moment, which can be exported"
                ),
            }));
        }
        // What tells whether the guest was started meanwhile.
        let lives = |look: &Look| {
            let users = copies.iter().flat_map(|it| source::users(look, name, it.0));
            let life = |it: GuestId| (look.ledger.epoch(it), is_to_run(look, it));
            users.map(life).collect::<Vec<_>>()
        };
        let write = |session: &mut Session, (board, bytes), task: Task| {
            write_whole(file, |beside| {
                export::export(session, board, (name, bytes), (beside, &task))?;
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
                damage: None,
            })
        };
        match first_sound(session, name, &copies, |session, copy| write(session, copy, Task::Read))? {
            Ok(exported) => Ok(exported.into()),
            Err(unreadable) if !salvage => Err(Failure::Trouble(unreadable.why)),
            Err(_) => {
                let mut exported = write(session, copies[0], Task::Salvage)?;
                let names = std::slice::from_ref(name);
                exported.damage = Some(damage_of(session, &look, copies[0].0, names)?);
                Err(Failure::Found(exported.into()))
            }
        }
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
        let found = unused(session, &look, name, &named(session, boards)?)?;
        let least = found.iter().map(|it| it.1).min().unwrap_or(0);
        let length = DiskImage::open(image)?.length();
        if length > least {
            return Err(Failure::Trouble(format!(
                "the image has {}, and the volume {}: make a larger one (`hearth volume create NAME --from {}`)",
                Size(length),
                Size(least),
                image.display()
            )));
        }
        let lost = found.iter().map(|it| loss(name, &look.board_name(it.0), it.1));
        if !confirmed(&lost.collect::<Vec<_>>(), QUESTION, is_agreed)? {
            return Ok(Done::new("nothing was changed").into());
        }
        let names = found.iter().map(|it| look.board_name(it.0));
        let done = Changed {
            volume: name.to_string(),
            bytes: Some(least),
            boards: names.collect(),
        };
        for (board, bytes) in found {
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

/// The boards that have a volume of that name, of these or of all, and its bytes there.
///
/// # Errors
/// There is none, or one is a guest's.
fn unused(
    session: &mut Session,
    look: &Look,
    name: &Label,
    named: &[BoardId],
) -> Result<Vec<(BoardId, u64)>, Failure> {
    let mut found = Vec::new();
    for (board, mut disk) in disks(session, look, named)? {
        disk.note_guests(look, board);
        if let Some(volume) = disk.volume(name) {
            in_the_way(&disk, name, 0).map_or(Ok(()), |why| Err(Failure::Trouble(why)))?;
            found.push((board, volume.bytes));
        }
    }
    if found.is_empty() {
        return Err(Failure::Trouble(format!(
            "no board that answers has a volume {name}: `hearth volume list` shows what there is"
        )));
    }
    Ok(found)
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

/// Whether a guest runs, or is to.
pub(super) fn is_to_run(look: &Look, id: GuestId) -> bool {
    let guest = look.ledger.guest(id);
    guest.is_some_and(|it| it.phase != Phase::Unowned || it.wanted == Wanted::Running)
}
