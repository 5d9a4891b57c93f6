//! `hearth volume move`: another board gets a copy of a guest's replicated volumes, instead of one that has it. A third copy comes and goes in the same way.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{Operation, Phase, Replicas};
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::tell;

use super::agreed::{Question, confirmed};
use super::orders::{Done, order, would_accept};
use super::reach::Reach;
use super::replicas;
use super::session::{Look, Session};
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
pub const REMOVAL: Question = Question {
    asks: "Remove it?",
    nobody: "--yes carries it out",
};

const QUESTION: Question = Question {
    asks: "Use it?",
    nobody: "--yes carries it out",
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
    reach: Reach,
}

/// Has the copy made elsewhere.
///
/// # Errors
/// Why that cannot be, before anything was changed; or which board has failed.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments
        .reach
        .order(|session| relocate(session, arguments))
}

fn relocate(session: &mut Session, arguments: &Arguments) -> Result<Answer, Failure> {
    let look = session.look()?;
    let guest = look.guest_called(&arguments.guest)?;
    let board = |name: &Option<String>| name.as_ref().map(|it| session.board(it)).transpose();
    let (to, from) = (board(&arguments.to)?, board(&arguments.from)?);
    let from = choose_from(&look, guest, from)?;
    let change = Change::plan(session, &look, guest, (Some(from), to))?;
    if arguments.wait && !look.is_owned(guest) {
        return Err(Failure::Trouble(format!(
            "{} does not run, and the new copy gets its data when it does: leave --wait out",
            look.guest_name(guest)
        )));
    }
    if !change.order(session, &look, arguments.yes)? {
        return Ok(Done::new("nothing was changed").into());
    }
    if arguments.wait {
        change.wait(session, &look)?;
    }
    let is_done = if arguments.wait { "is" } else { "will be" };
    Ok(Done::new(change.told(&look, from, is_done)).into())
}

/// Has a copy of the volumes of a guest that runs made on the board to which it is to move, if they are on others, and waits until that has everything.
///
/// # Errors
/// Why that cannot be, or which board has failed.
pub fn bring(
    session: &mut Session,
    look: &Look,
    guest: GuestId,
    to: BoardId,
) -> Result<(), Failure> {
    let is_elsewhere = (look.ledger.replicas(guest)).is_some_and(|it| !it.boards.has(to));
    if !is_elsewhere || !look.is_owned(guest) {
        return Ok(());
    }
    let change = choose_from(look, guest, None).and_then(|from| {
        Ok((
            from,
            Change::plan(session, look, guest, (Some(from), Some(to)))?,
        ))
    });
    let (from, change) = change.map_err(|failure| match failure {
        Failure::Trouble(why) => {
            let boards = look.ledger.with_data(guest);
            let boards: Vec<_> = boards.iter().map(|it| look.board_name(it)).collect();
            let have = if boards.len() == 1 { "has" } else { "have" };
            Failure::Trouble(format!(
                "{} does not have all of the guest's data, which {} {have}, and cannot get a copy: {why}",
                look.board_name(to),
                listed(&boards, "and")
            ))
        }
        other => other,
    })?;
    tell([format!(
        "{} gets a copy of the volumes of {} first, instead of {}",
        look.board_name(to),
        look.guest_name(guest),
        look.board_name(from)
    )]);
    if !change.order(session, look, false)? {
        return Err(Failure::Trouble("nothing was changed".into()));
    }
    change.wait(session, look)
}

/// Gives the replicated volumes of a guest a third copy, on the board `to` or on the one with the most room. If the guest runs, this waits until that has everything.
///
/// # Errors
/// Why that cannot be, or which board has failed.
pub fn add(
    session: &mut Session,
    look: &Look,
    (guest, to): (GuestId, Option<BoardId>),
) -> Result<(), Failure> {
    let change = Change::plan(session, look, guest, (None, to))?;
    let (name, on) = (look.guest_name(guest), look.board_name(change.to));
    if let Some((volume, ..)) = change.volumes.iter().find(|it| it.2) {
        return Err(Failure::Trouble(format!(
            "{on} has a volume {volume} that is nobody's: `hearth volume remove {volume} --board {on}` comes first"
        )));
    }
    tell([format!("{on} gets a copy of the volumes of {name}")]);
    change.order(session, look, false)?;
    match look.is_owned(guest) {
        true => change.wait(session, look),
        false => Ok(()),
    }
}

/// Takes one of three copies away, that of the board `from` or the one that is worth least, and gives its room back. False if somebody said no.
///
/// # Errors
/// Why that cannot be.
pub fn take_away(
    session: &mut Session,
    look: &Look,
    (guest, from): (GuestId, Option<BoardId>),
    is_agreed: bool,
) -> Result<bool, Failure> {
    let from = choose_from(look, guest, from)?;
    let boards = replicas::known(look, guest)?.boards.without(from);
    let relocate = Operation::Relocate { guest, boards };
    would_accept(look, &relocate)?;
    let (name, on) = (look.guest_name(guest), look.board_name(from));
    let lost = format!(
        "the copy on {on} of the volumes of {name} is removed: {}. `hearth volume check` tells whether those that stay are sound",
        with_sizes(session, look, guest)?
    );
    if !confirmed(&[lost], REMOVAL, is_agreed)? {
        return Ok(false);
    }
    order(session, relocate)?;
    remove_given_up(session, guest, BoardSet::of(from))?;
    Ok(true)
}

/// The board whose copy is given up: `from`, if somebody has said it.
///
/// # Errors
/// Why it cannot be, and what to do.
fn choose_from(look: &Look, guest: GuestId, from: Option<BoardId>) -> Result<BoardId, Failure> {
    let known = replicas::known(look, guest)?;
    let from = from
        .or_else(|| given_up(look, guest, known))
        .ok_or_else(|| {
            Failure::Trouble(format!(
                "{} does not run, and both copies are there: say by --from which one is given up",
                look.guest_name(guest)
            ))
        })?;
    in_the_way(look, guest, known, from).map_or(Ok(from), |why| Err(Failure::Trouble(why)))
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
        session: &mut Session,
        look: &Look,
        guest: GuestId,
        (from, to): (Option<BoardId>, Option<BoardId>),
    ) -> Result<Self, Failure> {
        let name = look.guest_name(guest);
        let known = replicas::known(look, guest)?;
        let disks = disks(session, look, &[])?;
        let to = to.or_else(|| roomiest(look, guest, known, &disks)).ok_or_else(|| {
            Failure::Trouble(format!(
                "no other board may run {name}, answers and has a disk with volumes: `hearth volume list`"
            ))
        })?;
        let new = look.board_name(to);
        if known.boards.has(to) {
            return Err(Failure::Trouble(format!("{new} has a copy already")));
        }
        let boards = from.map_or(known.boards, |it| known.boards.without(it)) | BoardSet::of(to);
        would_accept(look, &Operation::Relocate { guest, boards })?;
        let volumes = volumes(look, guest, (known, from), &disks).ok_or_else(|| {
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
    fn order(&self, session: &mut Session, look: &Look, is_agreed: bool) -> Result<bool, Failure> {
        let new = look.board_name(self.to);
        let there = self.volumes.iter().filter(|it| it.2);
        let lost = there.map(|it| loss(&it.0, &new, it.1));
        let lost: Vec<_> = lost.collect();
        if !lost.is_empty() && !confirmed(&lost, QUESTION, is_agreed)? {
            return Ok(false);
        }
        for (volume, bytes, _) in self.volumes.iter().filter(|it| !it.2) {
            make(session, volume, *bytes, self.to).map_err(|failure| match failure {
                Failure::Trouble(why) => Failure::Trouble(format!(
                    "{why}. The copies are where they were: give this order again"
                )),
                other => other,
            })?;
        }
        let (guest, boards) = (self.guest, self.boards);
        order(session, Operation::Relocate { guest, boards })?;
        Ok(true)
    }

    /// Waits until the new copy has everything.
    fn wait(&self, session: &mut Session, look: &Look) -> Result<(), Failure> {
        let new = look.board_name(self.to);
        match replicas::wait_in_sync(session, self.guest, self.to)? {
            true => Ok(()),
            false => Err(Failure::Trouble(format!(
                "not waited for: {new} goes on, and `hearth status` tells how far it is"
            ))),
        }
    }

    fn told(&self, look: &Look, from: BoardId, is_done: &str) -> String {
        let (new, old) = (look.board_name(self.to), look.board_name(from));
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

/// Whose copy is given up if nobody says it: that of a board that is out or lacks something, or else one that neither runs the guest nor is its standby. None if nothing tells two apart; of three the last.
fn given_up(look: &Look, id: GuestId, known: &Replicas) -> Option<BoardId> {
    let guest = look.ledger.guest(id)?;
    let owner = (guest.phase != Phase::Unowned).then_some(guest.owner);
    let is_out = |board: &BoardId| look.ledger.tenure(*board).0 == 0;
    let lacks = |board: &BoardId| !look.ledger.in_sync(id).has(*board);
    let standby = look
        .ledger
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
    let mut boards: Vec<_> = known.boards.iter().collect();
    boards.sort_by_key(|it| (worth(it), std::cmp::Reverse(*it)));
    match boards[..] {
        [least, other] if worth(&least) == worth(&other) => None,
        _ => boards.first().copied(),
    }
}

/// Why a copy cannot be given up, and what to do.
fn in_the_way(look: &Look, id: GuestId, known: &Replicas, from: BoardId) -> Option<String> {
    let (name, on) = (look.guest_name(id), look.board_name(from));
    if !known.boards.has(from) {
        let boards: Vec<_> = known.boards.iter().map(|it| look.board_name(it)).collect();
        let boards = listed(&boards, "and");
        return Some(format!(
            "{on} has no copy of the volumes of {name}: they are on {boards}"
        ));
    }
    let guest = look.ledger.guest(id)?;
    if guest.phase != Phase::Unowned && guest.owner == from {
        return Some(format!(
            "{name} runs on {on}, and writes there: `hearth migrate {name}` comes first"
        ));
    }
    let others: Vec<_> = known.boards.iter().filter(|it| *it != from).collect();
    if known.in_sync.is_empty() {
        return Some(format!(
            "nobody knows yet which copy has the data of {name}: start it first (`hearth why {name}` says what it waits for)"
        ));
    }
    let has_data =
        |it: &&BoardId| look.ledger.has_data_on(id, **it) && look.ledger.tenure(**it).0 != 0;
    let has_data = others.iter().any(|it| has_data(&it));
    (!has_data).then(|| {
        let others: Vec<_> = others.iter().map(|it| look.board_name(*it)).collect();
        format!(
            "only {on} has all of the data of {name}: wait until {} has it, too (`hearth status`)",
            listed(&others, "or")
        )
    })
}

/// A guest's replicated volumes and their bytes, as a board has them that answers: one that stays, if it does.
fn volumes(
    look: &Look,
    id: GuestId,
    (known, from): (&Replicas, Option<BoardId>),
    disks: &[(BoardId, Disk)],
) -> Option<Vec<(Label, u64)>> {
    let mut holders: Vec<_> = disks.iter().filter(|it| known.boards.has(it.0)).collect();
    holders.sort_by_key(|it| Some(it.0) == from);
    let mut all = holders.into_iter().map(|(_, disk)| {
        let volumes = look.ledger.replicated(id).map(|volume| {
            let mut its = disk.volumes.iter();
            let found = its.find(|it| it.name == volume.name.as_str())?;
            Some((Label::new(&volume.name)?, found.bytes))
        });
        volumes.collect::<Option<Vec<_>>>()
    });
    all.find_map(|it| it)
}

/// The board with the most room on its disk, of those that may run the guest and have no copy.
fn roomiest(
    look: &Look,
    id: GuestId,
    known: &Replicas,
    disks: &[(BoardId, Disk)],
) -> Option<BoardId> {
    let allowed = look.ledger.guest(id)?.spec.allowed;
    let may =
        |board: BoardId| !known.boards.has(board) && (allowed.is_empty() || allowed.has(board));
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
        let known = |scene: &Scene| scene.0.ledger.replicas(WEB).cloned().expect("it has some");
        let why = |scene: &Scene, board| {
            in_the_way(&scene.0, WEB, &known(scene), board).unwrap_or_default()
        };
        assert_eq!(
            why(&scene, GAMMA),
            "gamma has no copy of the volumes of web: they are on alpha and beta"
        );
        assert!(why(&scene, ALPHA).starts_with("web runs on alpha, and writes there"));
        assert_eq!(given_up(&scene.0, WEB, &known(&scene)), Some(BETA));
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
