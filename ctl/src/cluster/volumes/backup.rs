//! `hearth volume snapshot`, `export` and `import` on boards that run.

pub mod repair;
mod source;

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Phase, VolumeKind, Wanted};
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, Failure};
use hearth_common::whole::{refuse_existing, write_whole};
use hearth_pack::{DiskImage, Size, print_notes};
use serde::Serialize;

use super::super::agreed::{Prompt, confirmed};
use super::super::damage::Damage;
use super::super::orders::Done;
use super::super::reach::Target;
use super::super::session::{ClusterView, Session};
use super::carry_out::Task;
use super::disks::disks;
use super::{Changed, change, export, in_the_way, loss, mib, named};
use repair::{Attempt, damage_of, diagnose, with_repair};

const QUESTION: Prompt = Prompt {
    question: "Replace what it holds?",
    unattended: "--yes carries it out",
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
            .try_for_each(|it| write!(f, "\n  {}", it.location()))
    }
}

/// Makes a volume that holds what another one holds at this moment, on the same disk.
///
/// # Errors
/// There is none of that name, a board has the new name, the volume is damaged, or a board does not do it.
pub fn snapshot(
    target: &Target,
    (name, new): (&Label, &Label),
    boards: &[String],
) -> Result<Answer, Failure> {
    with_repair(target, |client| {
        let view = client.view()?;
        let (named, disks) = (named(client, boards)?, disks(client, &view, &[])?);
        let mut copies = source::choose(&view, name, &disks, &named)?;
        // Whoever goes back to a snapshot gives its name alone.
        if let Some((_, disk)) = disks.iter().find(|it| it.1.volume(new).is_some()) {
            let board = &disk.board;
            return Err(Failure::Trouble(format!(
                "{board} has a volume {new} already: choose another name, or remove it first (`hearth volume remove {new} --board {board}`)"
            )));
        }
        if let Some((guest, owner)) = source::writer(&view, name, &copies) {
            // Another board's copy is of no moment: it gets writes in any order.
            copies.retain(|it| it.0 == owner);
            if copies.is_empty() {
                let (guest, owner) = (view.guest_name(guest), view.board_name(owner));
                return Err(Failure::Trouble(format!(
                    "{guest} runs on {owner}, and a copy of one moment is made there: leave --board out"
                )));
            }
        }
        first_sound(client, name, &copies, |client, (board, bytes)| {
            // Several boards get a snapshot only when they are named. Their copies are in sync, so it is the same one.
            let boards = match named.len() {
                0 => vec![board],
                _ => copies.iter().map(|it| it.0).collect(),
            };
            change(client, new, (mib(bytes)?, Task::Copy(name.clone())), boards)
        })
    })
}

/// Runs `job` on one copy after another, until one is not damaged.
fn first_sound<T>(
    client: &mut Session,
    name: &Label,
    copies: &[(BoardId, u64)],
    mut job: impl FnMut(&mut Session, (BoardId, u64)) -> Result<T, Failure>,
) -> Result<Attempt<T>, Failure> {
    let Some((&copy, others)) = copies.split_first() else {
        return Err(Failure::Trouble(format!("no board has a volume {name}")));
    };
    let result = job(client, copy);
    match diagnose(client, (copy.0, std::slice::from_ref(name)), result)? {
        Err(_) if !others.is_empty() => {
            let board = client.board_name(copy.0);
            print_notes([format!(
                "the copy of {name} on {board} fails its checksums: reading another one"
            )]);
            first_sound(client, name, others, job)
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
    target: &Target,
    name: &Label,
    (file, force, salvage): (&Path, bool, bool),
    boards: &[String],
) -> Result<Answer, Failure> {
    refuse_existing(file, force)?;
    target.order(|client| {
        let view = client.view()?;
        let (named, disks) = (named(client, boards)?, disks(client, &view, &[])?);
        let copies = source::choose(&view, name, &disks, &named)?;
        let users = copies.iter().flat_map(|it| source::users(&view, name, it.0));
        let users: Vec<_> = users.collect();
        if let Some(&id) = users.iter().find(|it| is_to_run(&view, **it)) {
            let guest = view.guest_name(id);
            let known = view.state.guest(id);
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
        let lives = |view: &ClusterView| {
            let users = copies.iter().flat_map(|it| source::users(view, name, it.0));
            let life = |it: GuestId| (view.state.epoch(it), is_to_run(view, it));
            users.map(life).collect::<Vec<_>>()
        };
        let write = |client: &mut Session, (board, bytes), task: Task| {
            write_whole(file, |beside| {
                export::export(client, board, (name, bytes), (beside, &task))?;
                match lives(&client.view()?) == lives(&view) {
                    true => Ok(()),
                    false => Err(Failure::Trouble(
                        "its guest was started meanwhile, so what was read is of no moment, and no file was written: export it again".into(),
                    )),
                }
            })?;
            Ok(Exported {
                volume: name.to_string(),
                bytes,
                board: view.board_name(board),
                file: file.to_path_buf(),
                damage: None,
            })
        };
        match first_sound(client, name, &copies, |client, copy| write(client, copy, Task::Read))? {
            Ok(exported) => Ok(exported.into()),
            Err(unreadable) if !salvage => Err(Failure::Trouble(unreadable.why)),
            Err(_) => {
                let mut exported = write(client, copies[0], Task::Salvage)?;
                let names = std::slice::from_ref(name);
                exported.damage = Some(damage_of(client, &view, copies[0].0, names)?);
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
    target: &Target,
    name: &Label,
    (image, is_agreed): (&Path, bool),
    boards: &[String],
) -> Result<Answer, Failure> {
    target.order(|client| {
        let view = client.view()?;
        let found = unused(client, &view, name, &named(client, boards)?)?;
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
        let lost = found.iter().map(|it| loss(name, &view.board_name(it.0), it.1));
        if !confirmed(&lost.collect::<Vec<_>>(), QUESTION, is_agreed)? {
            return Ok(Done::new("nothing was changed").into());
        }
        let names = found.iter().map(|it| view.board_name(it.0));
        let done = Changed {
            volume: name.to_string(),
            bytes: Some(least),
            boards: names.collect(),
        };
        for (board, bytes) in found {
            let remove = Task::Remove { is_agreed: true };
            change(client, name, (0, remove), vec![board])?;
            let task = Task::Fill(DiskImage::open(image)?);
            let made = change(client, name, (mib(bytes)?, task), vec![board]);
            made.map_err(|failure| match failure {
                Failure::Trouble(why) => Failure::Trouble(format!(
                    "{why}. There is no volume {name} now: `hearth volume create {name} --from {} --board {}` makes it",
                    image.display(),
                    view.board_name(board)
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
    client: &mut Session,
    view: &ClusterView,
    name: &Label,
    named: &[BoardId],
) -> Result<Vec<(BoardId, u64)>, Failure> {
    let mut found = Vec::new();
    for (board, mut disk) in disks(client, view, named)? {
        disk.mark_used(view, board);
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
    view: &'a ClusterView,
    name: &Label,
) -> impl Iterator<Item = (GuestId, VolumeKind, BoardId)> + use<'a> {
    let name = name.clone();
    let volumes = view.state.volumes.iter().flatten();
    let its =
        volumes.filter(move |it| it.name == name.as_str() && it.kind != VolumeKind::Ephemeral);
    its.map(|it| (it.guest, it.kind, it.board))
}

/// Whether a guest runs, or is to.
pub(super) fn is_to_run(view: &ClusterView, id: GuestId) -> bool {
    let guest = view.state.guest(id);
    guest.is_some_and(|it| it.phase != Phase::Unowned || it.wanted == Wanted::Running)
}
