//! `hearth volume` on boards that run: each board changes its own disk. [`disks`] is what is on them, [`carry_out`] has
//! an order done, [`fill`] sends what a new volume is to hold, [`export`] reads what one holds, [`provision`] and
//! [`attach`] work out which volumes a configuration needs, and [`from_images`] makes them. [`backup`] has snapshots
//! and files, [`compare`] looks whether copies are the same, [`copies`] has a guest that runs get a second one or lose
//! it, [`given_up`] removes one that it has lost, [`grow`] makes one larger, and [`saved`] has them go to a file with
//! their guest, and back.

mod attach;
pub mod backup;
mod carry_out;
pub mod compare;
pub mod copies;
pub mod disks;
mod export;
mod fill;
pub mod from_images;
pub mod given_up;
pub mod grow;
pub mod provision;
pub mod saved;

use std::fmt;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{Guest, Operation, Phase, Reason, VolumeKind, Wanted};
use el2_hyp::volume::Label;
use el2_hyp::volume::table::MAX_VOLUMES;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, Failure};
use hearth_pack::{DiskImage, FullClusterState, Size, print_notes};
use lab_clock::Instant;
use serde::Serialize;

use super::agreed::{Prompt, confirmed};
use super::orders::{self, Done};
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::words::listed;
use carry_out::{Task, carry_out};
pub use disks::{CopyState, copy_state, list};
use disks::{Disk, disk, disks};

/// How long a board may take to let go of a volume that is nobody's any more.
const FREE_TIMEOUT: Duration = Duration::from_secs(10);

const QUESTION: Prompt = Prompt {
    question: "Remove it?",
    unattended: "--yes carries it out",
};

/// What was done.
#[derive(Debug, Serialize)]
struct Changed {
    volume: String,
    /// Its size; nothing if it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    boards: Vec<String>,
}

/// Makes a volume on the disks of these boards, of so many, or of those on which the cluster expects it: of so many
/// bytes, and with what an image holds, or of that image's size.
///
/// # Errors
/// Why that cannot be, before anything was changed; or which board has failed.
pub fn create(
    target: &Target,
    name: &Label,
    (bytes, from): (Option<u64>, Option<&Path>),
    (boards, copies): (&[String], Option<u8>),
) -> Result<Answer, Failure> {
    let source = from.map(DiskImage::open).transpose()?;
    let held = source.as_ref().map_or(0, DiskImage::length);
    let bytes = bytes.unwrap_or(held);
    if bytes < held {
        return Err(Failure::Trouble(format!(
            "the image has {}, more than the {} of the volume: give a larger --size, or none",
            Size(held),
            Size(bytes)
        )));
    }
    let mib = mib(bytes)?;
    let task = source.map_or(Task::Make, Task::Fill);
    target.order(|client| {
        let boards = match copies {
            Some(copies) => boards_for(client, (name, mib), copies.into())?,
            None => named(client, boards)?,
        };
        change(client, name, (mib, task), boards)
    })
}

/// The first boards that have room for so many copies of a new volume; none if a guest says where they are to be.
fn boards_for(
    client: &mut Session,
    (name, mib): (&Label, u32),
    copies: usize,
) -> Result<Vec<BoardId>, Failure> {
    let view = client.view()?;
    match expected_boards(&view.state, name.as_str()).len() {
        0 => {}
        its if its == copies => return Ok(Vec::new()),
        its => {
            return Err(Failure::Trouble(format!(
                "the guest of {name} has `copies = {its}`: leave --copies out, or change its description"
            )));
        }
    }
    let disks = disks(client, &view, &[])?;
    // A board that has it already is in the way, and says so.
    let fits = |disk: &Disk| disk.volume(name).is_some() || in_the_way(disk, name, mib).is_none();
    let mut boards: Vec<_> = disks.iter().filter(|it| fits(&it.1)).collect();
    if boards.len() < copies {
        return Err(Failure::Trouble(format!(
            "only {} of the boards have room for it: `hearth volume list` shows how much each has",
            boards.len()
        )));
    }
    boards.sort_by_key(|it| it.1.volume(name).is_none());
    Ok(boards[..copies].iter().map(|it| it.0).collect())
}

/// Makes an empty volume of so many bytes on a board.
///
/// # Errors
/// As [`create`].
pub fn make(client: &mut Session, name: &Label, bytes: u64, board: BoardId) -> Result<(), Failure> {
    change(client, name, (mib(bytes)?, Task::Make), vec![board]).map(drop)
}

/// So many bytes in whole MiB.
fn mib(bytes: u64) -> Result<u32, Failure> {
    let mib = u32::try_from(bytes.div_ceil(1 << 20));
    mib.map_err(|_| Failure::Trouble(format!("{} are more than any disk has", Size(bytes))))
}

/// Removes a volume from the disks of these boards, or of all that have it.
///
/// # Errors
/// As [`create`].
pub fn remove(
    target: &Target,
    name: &Label,
    boards: &[String],
    is_agreed: bool,
) -> Result<Answer, Failure> {
    target.order(|client| {
        let boards = named(client, boards)?;
        change(client, name, (0, Task::Remove { is_agreed }), boards)
    })
}

/// The boards of these names.
fn named(client: &Session, boards: &[String]) -> Result<Vec<BoardId>, Failure> {
    boards.iter().map(|board| client.board(board)).collect()
}

/// Does that to a volume of so many MiB, or of none if it is removed: on these boards, or where the cluster expects it.
fn change(
    client: &mut Session,
    name: &Label,
    (mib, task): (u32, Task),
    named: Vec<BoardId>,
) -> Result<Answer, Failure> {
    let view = client.view()?;
    let mut disks = disks(client, &view, &named)?;
    let expected = expected_boards(&view.state, name.as_str());
    for (board, disk) in &mut disks {
        disk.mark_used(&view, *board);
    }
    let asked = match named.is_empty() {
        true => {
            let asked = choose(&view, (name, mib), &disks, &expected);
            let asked = asked.map_err(Failure::Trouble)?;
            let other = expected.iter().find(|it| !asked.contains(it));
            if let (Task::Fill(_), Some(other)) = (&task, other) {
                let board = view.board_name(*other);
                return Err(Failure::Trouble(format!(
                    "{board} may have a volume {name} already, and its guest would begin with that one: remove it first, or leave --from out"
                )));
            }
            asked
        }
        false => named,
    };
    for board in &asked {
        let disk = disks.iter().find(|it| it.0 == *board);
        let disk = disk.ok_or_else(|| no_disk(&view, *board))?;
        if let Some(why) = in_the_way(&disk.1, name, mib) {
            return Err(Failure::Trouble(why));
        }
    }
    if let Task::Remove { is_agreed } = task {
        let chosen = disks.iter().filter(|it| asked.contains(&it.0));
        let lost =
            chosen.filter_map(|(_, disk)| Some(loss(name, &disk.board, disk.volume(name)?.bytes)));
        if !confirmed(&lost.collect::<Vec<_>>(), QUESTION, is_agreed)? {
            return Ok(Done::new("nothing was changed").into());
        }
        // Somebody may have given it to a guest meanwhile.
        if self::expected_boards(&client.view()?.state, name.as_str()) != expected {
            return Err(Failure::Trouble("a guest has the volume by now".into()));
        }
    }
    // An empty volume could count for the guest beside one that holds something and was never used.
    let holder = expected.iter().find(|it| !asked.contains(it));
    let task = match (task, holder) {
        (Task::Make, Some(holder)) if !from_images::is_settled(&view, name) => {
            let disk = disk(client, &view, *holder)?.ok_or_else(|| {
                Failure::Trouble(format!(
                    "{} does not answer, or has no disk with volumes, and is to have the volume, too: nobody knows which one would count. Bring it back first",
                    view.board_name(*holder)
                ))
            })?;
            match disk.volume(name) {
                Some(known) if known.bytes == u64::from(mib) << 20 => {
                    Task::Fill(export::to_temporary(client, *holder, (name, known.bytes))?)
                }
                Some(known) => {
                    return Err(Failure::Trouble(format!(
                        "{} has a volume {name} of {}: the other copy has to be as large (`--size {}M`)",
                        view.board_name(*holder),
                        Size(known.bytes),
                        known.bytes >> 20
                    )));
                }
                None => Task::Make,
            }
        }
        (task, _) => task,
    };
    carry_out(client, &view, (name, mib, task), &asked)?;
    if mib > 0 {
        start_who_waits(client, name)?;
    }
    Ok(Changed {
        volume: name.to_string(),
        bytes: (mib > 0).then_some(u64::from(mib) << 20),
        boards: asked.iter().map(|it| view.board_name(*it)).collect(),
    }
    .into())
}

/// On which boards a volume is made of so many MiB, or removed, if nobody says so: where a guest lacks it, or wherever
/// it is.
fn choose(
    view: &ClusterView,
    (name, mib): (&Label, u32),
    disks: &[(BoardId, Disk)],
    expected: &[BoardId],
) -> Result<Vec<BoardId>, String> {
    let has = |disk: &Disk| disk.volume(name).is_some();
    let with = disks.iter().filter(|it| has(&it.1)).map(|it| it.0);
    let with: Vec<_> = with.collect();
    if mib == 0 {
        let none =
            || format!("no board has a volume {name}: `hearth volume list` shows what there is");
        return if with.is_empty() {
            Err(none())
        } else {
            Ok(with)
        };
    }
    let lacking = expected.iter().copied().filter(|it| !with.contains(it));
    let lacking: Vec<_> = lacking.collect();
    if !lacking.is_empty() {
        return Ok(lacking);
    }
    let all: Vec<_> = expected.iter().map(|it| view.board_name(*it)).collect();
    Err(match &all[..] {
        [] => format!(
            "say on which boards: `--board {}`; for a guest with `copies = 2` on two of them",
            disks.first().map_or("BOARD", |it| &it.1.board)
        ),
        [one] => format!("{one} has a volume {name} already, and its guest wants no other"),
        _ => format!("{} have a volume {name} already", listed(&all, "and")),
    })
}

/// A guest's volumes on boards' disks, in the order of its disks.
pub fn names_of(state: &FullClusterState, guest: GuestId) -> Vec<Label> {
    let volumes = state.volumes.iter().flatten();
    let its = volumes.filter(|it| it.guest == guest && it.kind != VolumeKind::Ephemeral);
    its.filter_map(|it| Label::new(&it.name)).collect()
}

/// For a plan: that a board's volume of so many bytes is destroyed.
pub fn loss(name: &Label, board: &str, bytes: u64) -> String {
    format!(
        "whatever is on volume {name} of {board} is lost ({})",
        Size(bytes)
    )
}

/// For a plan: a guest's volumes with their sizes, as "data (8.0 MiB) and logs (2.0 MiB)". A size that no board tells
/// is left out.
///
/// # Errors
/// The way to the boards is broken.
pub fn with_sizes(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
) -> Result<String, Failure> {
    let boards: Vec<_> = boards_of(&view.state, guest).iter().collect();
    let disks = disks(client, view, &boards)?;
    let sized = |name: Label| {
        let sizes = disks
            .iter()
            .filter_map(|it| Some(it.1.volume(&name)?.bytes));
        match sizes.max() {
            Some(bytes) => format!("{name} ({})", Size(bytes)),
            None => name.to_string(),
        }
    };
    let names = names_of(&view.state, guest).into_iter().map(sized);
    Ok(listed(&names.collect::<Vec<_>>(), "and"))
}

/// The boards that have a guest's volumes, or are to.
pub fn boards_of(state: &FullClusterState, guest: GuestId) -> BoardSet {
    let volumes = state.volumes.iter().flatten();
    let its = volumes.filter(|it| it.guest == guest);
    its.flat_map(|it| state.boards_of(it).iter()).collect()
}

/// The names of these boards, as "alpha and beta".
pub fn board_names(view: &ClusterView, boards: BoardSet) -> String {
    let names: Vec<_> = boards.iter().map(|it| view.board_name(it)).collect();
    listed(&names, "and")
}

/// Removes what an order has made that came to nothing, also after Ctrl-C. What stays is told.
pub fn clean_up(client: &mut Session, view: &ClusterView, names: &[Label], board: BoardId) {
    if let Ok(interrupt) = Interrupt::catch() {
        interrupt.forget();
    }
    for name in names {
        if let Err(Failure::Trouble(why)) = remove_when_free(client, view, name, board) {
            let board = view.board_name(board);
            print_notes([format!(
                "{why}; `hearth volume remove {name} --board {board}` gives the room of {name} back"
            )]);
        }
    }
}

/// Carries out a task on the volume of a guest that has just stopped, whose board may need a moment to let go of it.
/// The task must be safe to repeat.
fn carry_out_when_free(
    client: &mut Session,
    view: &ClusterView,
    (name, mib, task): (&Label, u32, &dyn Fn() -> Task),
    boards: &[BoardId],
) -> Result<(), Failure> {
    let (interrupt, started) = (Interrupt::catch()?, Instant::now());
    loop {
        let done = carry_out(client, view, (name, mib, task()), boards);
        if done.is_ok() || started.elapsed() > FREE_TIMEOUT || interrupt.wait(orders::POLL_INTERVAL)
        {
            return done;
        }
    }
}

/// Removes a volume that is nobody's any more, if it is there. Its board may have to hear of that first, or to end
/// another order.
fn remove_when_free(
    client: &mut Session,
    view: &ClusterView,
    name: &Label,
    board: BoardId,
) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        let found = disk(client, view, board)?;
        let found = found.ok_or_else(|| no_disk(view, board))?;
        let Some(volume) = found.volume(name) else {
            return Ok(());
        };
        let remove = (name, 0, Task::Remove { is_agreed: true });
        let removed = match volume.used {
            true => Err(Failure::Trouble(format!(
                "{} still uses {name}",
                found.board
            ))),
            false => carry_out(client, view, remove, &[board]),
        };
        if removed.is_ok() || started.elapsed() > FREE_TIMEOUT {
            return removed;
        }
        std::thread::sleep(orders::POLL_INTERVAL);
    }
}

/// That nothing is known of a board's disk.
fn no_disk(view: &ClusterView, board: BoardId) -> Failure {
    Failure::Trouble(format!(
        "{} does not answer, or has no disk with volumes: `hearth volume list` shows what there is",
        view.board_name(board)
    ))
}

/// On which boards guests want a volume of that name.
fn expected_boards(state: &FullClusterState, name: &str) -> Vec<BoardId> {
    let volumes = state.volumes.iter().flatten();
    let its = volumes.filter(|it| it.name == name);
    let boards = its.flat_map(|it| state.boards_of(it).iter());
    let mut boards: Vec<_> = boards.collect();
    boards.sort_unstable();
    boards.dedup();
    boards
}

/// Why a volume cannot be made of so many MiB on a disk, or removed, and what to do.
fn in_the_way(disk: &Disk, name: &Label, mib: u32) -> Option<String> {
    let board = &disk.board;
    let known = disk.volume(name);
    let bytes = u64::from(mib) << 20;
    match (mib, known) {
        (0, None) => Some(format!("{board} has no volume {name}")),
        (0, Some(it)) if it.used => Some(format!(
            "the volume {name} of {board} belongs to a guest: `hearth apply` without that guest or disk comes first"
        )),
        (0, Some(_)) => None,
        (_, Some(it)) if !it.ready => Some(format!(
            "{board} is making the volume {name}: wait for that"
        )),
        (_, Some(it)) if it.used => Some(format!(
            "{board} has a volume {name} already, which is a guest's"
        )),
        (_, Some(it)) => Some(format!(
            "{board} has a volume {name} of {} already: choose another name, or remove it first (`hearth volume remove {name} --board {board}`)",
            Size(it.bytes)
        )),
        (_, None) if disk.volumes.len() >= MAX_VOLUMES => Some(format!(
            "{board} has {MAX_VOLUMES} volumes, and no more fit; remove one first"
        )),
        (_, None) if bytes > disk.free_bytes => Some(format!(
            "{board} has no room for {}: the largest volume that fits has {}",
            Size(bytes),
            Size(disk.free_bytes)
        )),
        (_, None) => None,
    }
}

/// Whether a guest is to run, and has failed to start for what may be a missing volume. A cluster that may still have
/// boards of frame version 5 records no more than that the start failed.
fn waits_for_one(guest: &Guest) -> bool {
    (guest.phase, guest.wanted) == (Phase::Unowned, Wanted::Running)
        && matches!(guest.reason, Reason::NoVolume | Reason::StartFailed)
}

/// Guests that could not start for want of the volume are tried again at once.
fn start_who_waits(client: &mut Session, name: &Label) -> Result<(), Failure> {
    let view = client.view()?;
    let volumes = view.state.volumes.iter().flatten();
    for volume in volumes.filter(|it| it.name == name.as_str()) {
        let (guest, wanted) = (volume.guest, Wanted::Running);
        let known = view.state.guest(guest);
        if known.is_some_and(waits_for_one) {
            orders::submit(client, Operation::Want { guest, wanted })?;
        }
    }
    Ok(())
}

impl fmt::Display for Changed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, boards) = (&self.volume, listed(&self.boards, "and"));
        match self.bytes {
            Some(bytes) => write!(f, "made volume {volume} of {} on {boards}", Size(bytes)),
            None => write!(f, "removed volume {volume} from {boards}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, BETA, Scene};
    use super::disks::VolumeInfo;
    use super::*;

    #[test]
    fn what_is_in_the_way_is_said_before_anything_is_changed() {
        let volume = |name: &str, used| VolumeInfo {
            name: name.into(),
            bytes: 64 << 20,
            read_only: false,
            used,
            ready: true,
            replica: 0,
        };
        let disk = Disk {
            board: "alpha".into(),
            bytes: 1 << 30,
            free_bytes: 512 << 20,
            volumes: vec![volume("data", true), volume("old", false)],
        };
        let why = |name, mib| in_the_way(&disk, &Label::new(name).unwrap(), mib);
        let begins = |name, mib, with: &str| {
            let why = why(name, mib).unwrap_or_default();
            assert!(why.starts_with(with), "{why}");
        };
        begins("data", 0, "the volume data of alpha belongs to a guest");
        begins(
            "data",
            8,
            "alpha has a volume data already, which is a guest's",
        );
        begins("old", 8, "alpha has a volume old of 64.0 MiB already");
        begins("new", 513, "alpha has no room for 513.0 MiB");
        begins("new", 0, "alpha has no volume new");
        assert_eq!((why("new", 512), why("old", 0)), (None, None));
    }

    #[test]
    fn a_volume_that_a_guest_waits_for_is_made_where_it_is_to_be() {
        let mut scene = Scene::new();
        let name = Label::new("data").unwrap();
        assert_eq!(expected_boards(&scene.0.state, name.as_str()), []);
        scene.replicate();
        let data = &scene.0.state.volumes.iter().flatten().last();
        let name = Label::new(&data.expect("one").name).unwrap();
        assert_eq!(
            expected_boards(&scene.0.state, name.as_str()),
            [ALPHA, BETA]
        );
    }
}
