//! `hearth volume copies`: the volumes of a guest that runs get more copies, or fewer. A guest with local volumes moves
//! that way, too.

use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::REPLICAS;
use cluster_proto::placement::{Verdict, verdict_live};
use cluster_proto::state::types::{Operation, Phase, Protection};
use el2_hyp::volume::Label;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::print_notes;

use super::super::agreed::confirmed;
use super::super::orders::{Done, accepted, submit, would_accept};
use super::super::reach::Target;
use super::super::relocate::{self, REMOVAL};
use super::super::replicas::wait_in_sync;
use super::super::session::{ClusterView, Session};
use super::super::words::listed;
use super::backup::guests;
use super::carry_out::{Task, carry_out};
use super::disks::{Disk, disks, hosts};
use super::given_up::remove_given_up;
use super::{clean_up, in_the_way, mib, names_of, no_disk, with_sizes};

const ABOUT: &str = "\
With more than now, other boards get a copy while the guest runs. From then on the guest can move there, and starts there when its board is lost. With fewer, the copy on the guest's board stays, and
others are removed. All volumes of a guest have as many copies. Write the same into its description afterwards (copies = 2), or `hearth apply` wants to change it back.";

/// Change on how many boards the volumes of a guest are kept, while it runs.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// A volume of the guest.
    #[arg(value_parser = crate::volume::parse_name)]
    name: Label,
    /// On how many boards: 1, 2 or 3.
    #[arg(value_parser = clap::value_parser!(u8).range(1..=REPLICAS as i64))]
    copies: u8,
    /// The board that gets the next copy; otherwise the one with the most room on its disk.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// Of three boards the one whose copy is removed; otherwise one that is out of the cluster or lacks something, or
    /// the last.
    #[arg(long, value_name = "BOARD", conflicts_with = "to")]
    from: Option<String>,
    /// Do not ask before a copy is removed.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reach: Target,
}

/// Has the volumes kept on so many boards.
///
/// # Errors
/// Why that cannot be, before anything was changed; or which board has failed.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.order(|client| {
        let (view, name) = (client.view()?, &arguments.name);
        let board = |name: &Option<String>| name.as_ref().map(|it| client.board(it)).transpose();
        let (mut to, from) = (board(&arguments.to)?, board(&arguments.from)?);
        let (guest, ..) = guests(&view, name).next().ok_or_else(|| {
            Failure::Trouble(format!(
                "no guest has a volume {name}: `hearth volume list` shows what there is"
            ))
        })?;
        let (its, copies) = (view.guest_name(guest), arguments.copies);
        let mut has = view.state.replicas(guest).map_or(1, |it| it.rules.copies);
        if to.is_some() && copies <= has || from.is_some() && (has, copies) != (3, 2) {
            return Err(Failure::Trouble(format!(
                "{name} has copies = {has}. --to is for a further one, --from for going from three to two; `hearth volume move {its}` has a copy on another board"
            )));
        }
        let least = |view: &ClusterView| view.state.replicas(guest).map_or(1, |it| it.rules.min_copies);
        let (before, mut view) = (least(&view), view);
        if has == 1 && copies > 1 {
            replicate(client, &view, guest, (to.take(), &|_| None))?;
            (view, has) = (client.view()?, 2);
        }
        let is_agreed = match (has, copies) {
            (2.., 1) => keep_one(client, &view, (guest, name), arguments.yes)?,
            (2, 3) => relocate::add(client, &view, (guest, to)).map(|()| true)?,
            (3, 2) => relocate::take_away(client, &view, (guest, from), arguments.yes)?,
            _ => true,
        };
        if !is_agreed {
            return Ok(Done::new(format!("the volumes of {its} keep the copies that they have")).into());
        }
        let view = client.view()?;
        let volume = view.state.volumes.iter().flatten().find(|it| it.guest == guest && it.name == name.as_str());
        let boards = volume.into_iter().flat_map(|it| view.state.boards_of(it).iter());
        let boards = listed(&boards.map(|it| view.board_name(it)).collect::<Vec<_>>(), "and");
        let lowered = Some(least(&view)).filter(|it| *it < before);
        let lowered = lowered.map_or_else(String::new, |it| format!(". Its min_copies is {it} now"));
        Ok(Done::new(format!(
            "the volumes of {its} are kept on {boards}; its description is to say copies = {copies} for each{lowered}"
        ))
        .into())
    })
}

/// Removes all copies of a guest's volumes but that on its board. False if somebody said no.
fn keep_one(
    client: &mut Session,
    view: &ClusterView,
    (guest, name): (GuestId, &Label),
    is_agreed: bool,
) -> Result<bool, Failure> {
    let (owner, its) = (owner(view, guest)?, view.guest_name(guest));
    if view.state.protection_state(guest).wanted != Protection::None {
        return Err(Failure::Trouble(format!(
            "{its} is protected, and its backup needs another copy: `hearth protect {its} --off` comes first"
        )));
    }
    would_accept(view, &Operation::Localize { guest })?;
    let boards = view
        .state
        .replicas(guest)
        .map(|it| it.boards.without(owner));
    let others = boards.into_iter().flat_map(|it| it.iter());
    let others: Vec<_> = others.map(|it| view.board_name(it)).collect();
    let lost = format!(
        "what {} has of the volumes of {its} is removed: {}. `hearth volume check {name}` tells whether the copy that stays is sound",
        listed(&others, "or"),
        with_sizes(client, view, guest)?
    );
    if !confirmed(&[lost], REMOVAL, is_agreed)? {
        return Ok(false);
    }
    localize(client, guest).map(|()| true)
}

/// The board of a guest that runs.
fn owner(view: &ClusterView, id: GuestId) -> Result<BoardId, Failure> {
    let name = view.guest_name(id);
    if view.state.successor(id).is_some() {
        return Err(Failure::Trouble(format!(
            "a change of {name} waits for its next start, and counts on its volumes as they are: `hearth apply --restart` comes first"
        )));
    }
    let guest = view.state.guest(id).filter(|it| it.phase == Phase::Running);
    guest.map(|it| it.owner).ok_or_else(|| {
        Failure::Trouble(format!(
            "{name} does not run, and its volumes are copied by the board that runs it: `hearth guest start {name}`"
        ))
    })
}

/// Has a guest with local volumes moved by `moves`, to the board `to` or to the one with the most room: they get a
/// second copy there for that, and lose the other one afterwards.
///
/// # Errors
/// Why no board can take it, or those of `moves`.
pub fn move_along(
    client: &mut Session,
    view: &ClusterView,
    (guest, to): (GuestId, Option<BoardId>),
    moves: impl FnOnce(&mut Session, BoardId) -> Result<Answer, Failure>,
) -> Result<Answer, Failure> {
    let mut untied = view.state.clone();
    for volume in &mut untied.volumes {
        volume.take_if(|it| it.guest == guest);
    }
    let unfit = |board| match verdict_live(&untied, guest, board) {
        Verdict::Fits { .. } => None,
        verdict => Some(view.verdict_text(board, &verdict)),
    };
    let to = replicate(client, view, guest, (to, &unfit))?;
    let moved = moves(client, to);
    go_on_alone(client, view, guest);
    moved
}

/// Has a guest keep one copy, which it had before. If that cannot be, it is told what to do.
fn go_on_alone(client: &mut Session, view: &ClusterView, guest: GuestId) {
    if let Err(Failure::Trouble(why)) = localize(client, guest) {
        let first = names_of(&view.state, guest).into_iter().next();
        print_notes(first.map(|name| format!(
            "the volumes of {} are still kept on two boards ({why}): `hearth volume copies {name} 1` ends that",
            view.guest_name(guest)
        )));
    }
}

/// Gives the local volumes of a guest that runs a second copy, and waits until that has everything; on which board.
/// `unfit` says why a board will not do. What fails leaves nothing behind.
fn replicate(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
    (to, unfit): (Option<BoardId>, &dyn Fn(BoardId) -> Option<String>),
) -> Result<BoardId, Failure> {
    let (from, its) = (owner(view, guest)?, view.guest_name(guest));
    let disks = disks(client, view, &[])?;
    let on = |board| disks.iter().find(|it| it.0 == board).map(|it| &it.1);
    let names = names_of(&view.state, guest);
    let sizes = sizes(on(from).ok_or_else(|| no_disk(view, from))?, &names)?;
    let obstacle = |board: BoardId| {
        let name = view.board_name(board);
        let Some(disk) = on(board) else {
            return Some(format!(
                "{name} does not answer, or has no disk with volumes"
            ));
        };
        let mut volumes = names.iter().zip(&sizes);
        let refused = || match would_accept(view, &Operation::Replicate { guest, to: board }) {
            Err(Failure::Trouble(why)) => Some(format!("{name}: {why}")),
            _ => None,
        };
        let is_in_the_way = || volumes.find_map(|(name, mib)| in_the_way(disk, name, *mib));
        unfit(board).or_else(is_in_the_way).or_else(refused)
    };
    if to == Some(from) {
        return Err(Failure::Trouble(format!(
            "{its} is on {} already",
            view.board_name(from)
        )));
    }
    let hosts = hosts(view).into_iter();
    let asked: Vec<_> = hosts
        .filter(|it| *it != from && to.is_none_or(|to| to == *it))
        .collect();
    let able = asked.iter().filter(|it| obstacle(**it).is_none());
    let Some(&to) = able.max_by_key(|it| on(**it).map(|disk| disk.free_bytes)) else {
        let why: Vec<_> = asked.iter().filter_map(|it| obstacle(*it)).collect();
        return Err(Failure::Trouble(format!(
            "a local volume of {its} is on {}, and no other board can have a copy{}",
            view.board_name(from),
            why.iter().map(|it| format!("; {it}")).collect::<String>()
        )));
    };
    let called_off = || {
        Failure::Trouble(format!(
            "called off: the volumes of {its} have one copy, as before"
        ))
    };
    print_notes([format!(
        "{} gets a copy of the volumes of {its}",
        view.board_name(to)
    )]);
    for (made, (name, mib)) in names.iter().zip(sizes).enumerate() {
        let Err(failure) = carry_out(client, view, (name, mib, Task::Make), &[to]) else {
            continue;
        };
        let is_called_off = Interrupt::catch()?.wait(Duration::ZERO);
        clean_up(client, view, &names[..=made], to);
        return Err(if is_called_off { called_off() } else { failure });
    }
    // Without an answer nobody knows whether they are in use.
    let outcome = client.propose(Operation::Replicate { guest, to })?;
    accepted(outcome).inspect_err(|_| clean_up(client, view, &names, to))?;
    let failure = match wait_in_sync(client, guest, to) {
        Ok(true) => return Ok(to),
        Ok(false) => called_off(),
        Err(failure) => failure,
    };
    go_on_alone(client, view, guest);
    Err(failure)
}

/// How large these volumes are on a disk, MiB, if they can be replicated.
fn sizes(disk: &Disk, names: &[Label]) -> Result<Vec<u32>, Failure> {
    let size = |name| match disk.volume(name) {
        Some(volume) if !volume.read_only => mib(volume.bytes),
        _ => Err(Failure::Trouble(format!(
            "{name} can only be read on {}, and such a volume has one copy",
            disk.board
        ))),
    };
    names.iter().map(size).collect()
}

/// Has a guest that runs keep the copy on its board, and removes the others.
fn localize(client: &mut Session, guest: GuestId) -> Result<(), Failure> {
    let before = client.view()?;
    submit(client, Operation::Localize { guest })?;
    let boards = before.state.replicas(guest).map(|it| it.boards);
    remove_given_up(client, guest, boards.unwrap_or_default())
}
