//! `hearth volume move`: another board gets a copy of a guest's replicated volumes, instead of one that has it. A third
//! copy comes and goes in the same way.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{Operation, Phase, Replicas};
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::print_notes;

use super::agreed::{Prompt, confirmed};
use super::orders::{Done, submit, would_accept};
use super::reach::Target;
use super::replicas;
use super::session::{ClusterView, Session};
use super::volumes::disks::{Disk, disks};
use super::volumes::given_up::remove_given_up;
use super::volumes::make;
use super::volumes::{loss, with_sizes};
use super::words::listed;

const ABOUT: &str = "\
The volumes of a guest with copies = 2 or 3 are on so many boards. This has one of the copies made on another board, while the guest runs: because its board is gone for good, or because the guest is to
go there (`hearth migrate`). Until the new copy has everything, one board fewer has all of the guest's data; `hearth status` tells how far it is.

The volumes on the board that is given up stay there, and are nobody's: `hearth volume remove` gives their room back.";

/// Before a copy is removed.
pub const REMOVAL: Prompt = Prompt {
    question: "Remove it?",
    unattended: "--yes carries it out",
};

const QUESTION: Prompt = Prompt {
    question: "Use it?",
    unattended: "--yes carries it out",
};

/// Have a copy of a guest's replicated volumes on another board than now, while the guest runs.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The board that is to have a copy; otherwise the one with the most room on its disk.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// The board whose copy is given up; otherwise one that is out of the cluster, or on which the guest does not run.
    #[arg(long, value_name = "BOARD")]
    from: Option<String>,
    /// Wait until the new copy has everything.
    #[arg(long)]
    wait: bool,
    /// Do not ask before an unused volume of the same name is overwritten.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reach: Target,
}

/// Has the copy made elsewhere.
///
/// # Errors
/// Why that cannot be, before anything was changed; or which board has failed.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.order(|client| relocate(client, arguments))
}

fn relocate(client: &mut Session, arguments: &Arguments) -> Result<Answer, Failure> {
    let view = client.view()?;
    let guest = view.guest_named(&arguments.guest)?;
    let board = |name: &Option<String>| name.as_ref().map(|it| client.board(it)).transpose();
    let (to, from) = (board(&arguments.to)?, board(&arguments.from)?);
    let from = choose_from(&view, guest, from)?;
    let change = Change::plan(client, &view, guest, (Some(from), to))?;
    if arguments.wait && !view.is_owned(guest) {
        return Err(Failure::Trouble(format!(
            "{} does not run, and the new copy gets its data when it does: leave --wait out",
            view.guest_name(guest)
        )));
    }
    if !change.order(client, &view, arguments.yes)? {
        return Ok(Done::new("nothing was changed").into());
    }
    if arguments.wait {
        change.wait(client, &view)?;
    }
    let is_done = if arguments.wait { "is" } else { "will be" };
    Ok(Done::new(change.told(&view, from, is_done)).into())
}

/// Has a copy of the volumes of a guest that runs made on the board to which it is to move, if they are on others, and
/// waits until that has everything.
///
/// # Errors
/// Why that cannot be, or which board has failed.
pub fn bring(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
    to: BoardId,
) -> Result<(), Failure> {
    let is_elsewhere = (view.state.replicas(guest)).is_some_and(|it| !it.boards.has(to));
    if !is_elsewhere || !view.is_owned(guest) {
        return Ok(());
    }
    let change = choose_from(view, guest, None).and_then(|from| {
        Ok((
            from,
            Change::plan(client, view, guest, (Some(from), Some(to)))?,
        ))
    });
    let (from, change) = change.map_err(|failure| match failure {
        Failure::Trouble(why) => {
            let boards = view.state.with_data(guest);
            let boards: Vec<_> = boards.iter().map(|it| view.board_name(it)).collect();
            let have = if boards.len() == 1 { "has" } else { "have" };
            Failure::Trouble(format!(
                "{} does not have all of the guest's data, which {} {have}, and cannot get a copy: {why}",
                view.board_name(to),
                listed(&boards, "and")
            ))
        }
        other => other,
    })?;
    print_notes([format!(
        "{} gets a copy of the volumes of {} first, instead of {}",
        view.board_name(to),
        view.guest_name(guest),
        view.board_name(from)
    )]);
    if !change.order(client, view, false)? {
        return Err(Failure::Trouble("nothing was changed".into()));
    }
    change.wait(client, view)
}

/// Gives the replicated volumes of a guest a third copy, on the board `to` or on the one with the most room. If the
/// guest runs, this waits until that has everything.
///
/// # Errors
/// Why that cannot be, or which board has failed.
pub fn add(
    client: &mut Session,
    view: &ClusterView,
    (guest, to): (GuestId, Option<BoardId>),
) -> Result<(), Failure> {
    let change = Change::plan(client, view, guest, (None, to))?;
    let (name, on) = (view.guest_name(guest), view.board_name(change.to));
    if let Some((volume, ..)) = change.volumes.iter().find(|it| it.2) {
        return Err(Failure::Trouble(format!(
            "{on} has a volume {volume} that is nobody's: `hearth volume remove {volume} --board {on}` comes first"
        )));
    }
    print_notes([format!("{on} gets a copy of the volumes of {name}")]);
    change.order(client, view, false)?;
    match view.is_owned(guest) {
        true => change.wait(client, view),
        false => Ok(()),
    }
}

/// Takes one of three copies away, that of the board `from` or the one that is worth least, and gives its room back.
/// False if somebody said no.
///
/// # Errors
/// Why that cannot be.
pub fn take_away(
    client: &mut Session,
    view: &ClusterView,
    (guest, from): (GuestId, Option<BoardId>),
    is_agreed: bool,
) -> Result<bool, Failure> {
    let from = choose_from(view, guest, from)?;
    let boards = replicas::require(view, guest)?.boards.without(from);
    let relocate = Operation::Relocate { guest, boards };
    would_accept(view, &relocate)?;
    let (name, on) = (view.guest_name(guest), view.board_name(from));
    let lost = format!(
        "the copy on {on} of the volumes of {name} is removed: {}. `hearth volume check` tells whether those that stay are sound",
        with_sizes(client, view, guest)?
    );
    if !confirmed(&[lost], REMOVAL, is_agreed)? {
        return Ok(false);
    }
    submit(client, relocate)?;
    remove_given_up(client, guest, BoardSet::of(from))?;
    Ok(true)
}

/// The board whose copy is given up: `from`, if somebody has said it.
///
/// # Errors
/// Why it cannot be, and what to do.
fn choose_from(
    view: &ClusterView,
    guest: GuestId,
    from: Option<BoardId>,
) -> Result<BoardId, Failure> {
    let replicas = replicas::require(view, guest)?;
    let from = from
        .or_else(|| least_valuable(view, guest, replicas))
        .ok_or_else(|| {
            Failure::Trouble(format!(
                "{} does not run, and both copies are there: say by --from which one is given up",
                view.guest_name(guest)
            ))
        })?;
    obstacle(view, guest, replicas, from).map_or(Ok(from), |why| Err(Failure::Trouble(why)))
}

/// A copy that is to be on another board.
struct Change {
    guest: GuestId,
    to: BoardId,
    /// All boards that have one then.
    boards: BoardSet,
    /// The volumes and their bytes, and whether the new board has an unused one of that name.
    volumes: Vec<(Label, u64, bool)>,
}

impl Change {
    /// Works out what is to be done, if the copy of `from` is given up for it, or none.
    ///
    /// # Errors
    /// Why that cannot be: nothing was changed.
    fn plan(
        client: &mut Session,
        view: &ClusterView,
        guest: GuestId,
        (from, to): (Option<BoardId>, Option<BoardId>),
    ) -> Result<Self, Failure> {
        let name = view.guest_name(guest);
        let replicas = replicas::require(view, guest)?;
        let disks = disks(client, view, &[])?;
        let to = to.or_else(|| most_free_space(view, guest, replicas, &disks)).ok_or_else(|| {
            Failure::Trouble(format!(
                "no other board may run {name}, answers and has a disk with volumes: `hearth volume list`"
            ))
        })?;
        let new = view.board_name(to);
        if replicas.boards.has(to) {
            return Err(Failure::Trouble(format!("{new} has a copy already")));
        }
        let boards =
            from.map_or(replicas.boards, |it| replicas.boards.without(it)) | BoardSet::of(to);
        would_accept(view, &Operation::Relocate { guest, boards })?;
        let volumes = volumes(view, guest, (replicas, from), &disks).ok_or_else(|| {
            Failure::Trouble(format!(
                "no board answers that has the volumes of {name}: nobody knows how large they are"
            ))
        })?;
        let on = disks.iter().find(|it| it.0 == to).map(|it| &it.1);
        let there = |volume: &Label| on?.volumes.iter().find(|it| it.name == volume.as_str());
        let volumes = volumes.into_iter().map(|(volume, bytes)| match there(&volume) {
            Some(it) if it.used || !it.ready || it.bytes != bytes => Err(Failure::Trouble(format!(
                "{new} has another volume {volume}: `hearth volume list` shows it, and `hearth volume remove {volume} --board {new}` removes it if it is nobody's"
            ))),
            there => Ok((volume, bytes, there.is_some())),
        });
        Ok(Self {
            guest,
            to,
            boards,
            volumes: volumes.collect::<Result<_, _>>()?,
        })
    }

    /// Makes the volumes, and has the cluster use them; false if somebody said no.
    fn order(
        &self,
        client: &mut Session,
        view: &ClusterView,
        is_agreed: bool,
    ) -> Result<bool, Failure> {
        let new = view.board_name(self.to);
        let there = self.volumes.iter().filter(|it| it.2);
        let lost = there.map(|it| loss(&it.0, &new, it.1));
        let lost: Vec<_> = lost.collect();
        if !lost.is_empty() && !confirmed(&lost, QUESTION, is_agreed)? {
            return Ok(false);
        }
        for (volume, bytes, _) in self.volumes.iter().filter(|it| !it.2) {
            make(client, volume, *bytes, self.to).map_err(|failure| match failure {
                Failure::Trouble(why) => Failure::Trouble(format!(
                    "{why}. The copies are where they were: give this order again"
                )),
                other => other,
            })?;
        }
        let (guest, boards) = (self.guest, self.boards);
        submit(client, Operation::Relocate { guest, boards })?;
        Ok(true)
    }

    /// Waits until the new copy has everything.
    fn wait(&self, client: &mut Session, view: &ClusterView) -> Result<(), Failure> {
        let new = view.board_name(self.to);
        match replicas::wait_in_sync(client, self.guest, self.to)? {
            true => Ok(()),
            false => Err(Failure::Trouble(format!(
                "not waited for: {new} goes on, and `hearth status` tells how far it is"
            ))),
        }
    }

    fn told(&self, view: &ClusterView, from: BoardId, is_done: &str) -> String {
        let (new, old) = (view.board_name(self.to), view.board_name(from));
        let names = self.volumes.iter().map(|it| it.0.to_string());
        let names: Vec<_> = names.collect();
        let remove = names
            .iter()
            .map(|it| format!("`hearth volume remove {it} --board {old}`"));
        let remove = listed(&remove.collect::<Vec<_>>(), "and");
        let names = listed(&names, "and");
        format!(
            "the copy of {names} that was on {old} {is_done} on {new}. What is on {old} is nobody's now: {remove} gives its room back"
        )
    }
}

/// Whose copy is given up if nobody says it: that of a board that is out or lacks something, or else one that neither
/// runs the guest nor is its standby. None if nothing tells two apart; of three the last.
fn least_valuable(view: &ClusterView, id: GuestId, replicas: &Replicas) -> Option<BoardId> {
    let guest = view.state.guest(id)?;
    let owner = (guest.phase != Phase::Unowned).then_some(guest.owner);
    let is_out = |board: &BoardId| view.state.tenure(*board).0 == 0;
    let lacks = |board: &BoardId| !view.state.in_sync(id).has(*board);
    let standby = view
        .state
        .protection_state(id)
        .backup
        .as_ref()
        .map(|it| it.board);
    let worth = |it: &BoardId| {
        (
            !is_out(it),
            !lacks(it),
            Some(*it) == owner,
            Some(*it) == standby,
        )
    };
    let mut boards: Vec<_> = replicas.boards.iter().collect();
    boards.sort_by_key(|it| (worth(it), std::cmp::Reverse(*it)));
    match boards[..] {
        [least, other] if worth(&least) == worth(&other) => None,
        _ => boards.first().copied(),
    }
}

/// Why a copy cannot be given up, and what to do.
fn obstacle(view: &ClusterView, id: GuestId, replicas: &Replicas, from: BoardId) -> Option<String> {
    let (name, on) = (view.guest_name(id), view.board_name(from));
    if !replicas.boards.has(from) {
        let boards: Vec<_> = replicas
            .boards
            .iter()
            .map(|it| view.board_name(it))
            .collect();
        let boards = listed(&boards, "and");
        return Some(format!(
            "{on} has no copy of the volumes of {name}: they are on {boards}"
        ));
    }
    let guest = view.state.guest(id)?;
    if guest.phase != Phase::Unowned && guest.owner == from {
        return Some(format!(
            "{name} runs on {on}, and writes there: `hearth migrate {name}` comes first"
        ));
    }
    let others: Vec<_> = replicas.boards.iter().filter(|it| *it != from).collect();
    if replicas.in_sync.is_empty() {
        return Some(format!(
            "nobody knows yet which copy has the data of {name}: start it first (`hearth why {name}` says what it waits for)"
        ));
    }
    let has_data =
        |it: &&BoardId| view.state.has_data_on(id, **it) && view.state.tenure(**it).0 != 0;
    let has_data = others.iter().any(|it| has_data(&it));
    (!has_data).then(|| {
        let others: Vec<_> = others.iter().map(|it| view.board_name(*it)).collect();
        format!(
            "only {on} has all of the data of {name}: wait until {} has it, too (`hearth status`)",
            listed(&others, "or")
        )
    })
}

/// A guest's replicated volumes and their bytes, as a board has them that answers: one that stays, if it does.
fn volumes(
    view: &ClusterView,
    id: GuestId,
    (replicas, from): (&Replicas, Option<BoardId>),
    disks: &[(BoardId, Disk)],
) -> Option<Vec<(Label, u64)>> {
    let mut holders: Vec<_> = disks
        .iter()
        .filter(|it| replicas.boards.has(it.0))
        .collect();
    holders.sort_by_key(|it| Some(it.0) == from);
    let mut all = holders.into_iter().map(|(_, disk)| {
        let volumes = view.state.replicated(id).map(|volume| {
            let mut its = disk.volumes.iter();
            let found = its.find(|it| it.name == volume.name.as_str())?;
            Some((Label::new(&volume.name)?, found.bytes))
        });
        volumes.collect::<Option<Vec<_>>>()
    });
    all.find_map(|it| it)
}

/// The board with the most room on its disk, of those that may run the guest and have no copy.
fn most_free_space(
    view: &ClusterView,
    id: GuestId,
    replicas: &Replicas,
    disks: &[(BoardId, Disk)],
) -> Option<BoardId> {
    let allowed = view.state.guest(id)?.spec.allowed;
    let may =
        |board: BoardId| !replicas.boards.has(board) && (allowed.is_empty() || allowed.has(board));
    let others = disks.iter().filter(|it| may(it.0));
    others.max_by_key(|it| it.1.free_bytes).map(|it| it.0)
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use super::*;

    #[test]
    fn nobody_gives_up_the_only_copy() {
        let mut scene = Scene::new();
        scene.replicate();
        let replicas = |scene: &Scene| scene.0.state.replicas(WEB).cloned().expect("it has some");
        let why = |scene: &Scene, board| {
            obstacle(&scene.0, WEB, &replicas(scene), board).unwrap_or_default()
        };
        assert_eq!(
            why(&scene, GAMMA),
            "gamma has no copy of the volumes of web: they are on alpha and beta"
        );
        assert!(why(&scene, ALPHA).starts_with("web runs on alpha, and writes there"));
        assert_eq!(least_valuable(&scene.0, WEB, &replicas(&scene)), Some(BETA));
        assert!(why(&scene, BETA).starts_with("nobody knows yet"));
        scene.in_sync(&[ALPHA, BETA]);
        assert_eq!(why(&scene, BETA), "");
        scene.in_sync(&[ALPHA]);
        let boards = [ALPHA, GAMMA].into_iter().collect();
        let relocate = Operation::Relocate { guest: WEB, boards };
        assert!(would_accept(&scene.0, &relocate).is_ok());
        scene.fence(ALPHA);
        assert!(why(&scene, ALPHA).starts_with("only alpha has all of the data of web"));

        assert!(
            would_accept(&scene.0, &relocate).is_err(),
            "alpha may be gone"
        );
    }
}
