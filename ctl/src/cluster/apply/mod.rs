//! `hearth apply`: makes a cluster that runs as its description says. [`changes`] works out what that takes, [`steps`] does it.

mod changes;
mod fits;
mod starting;
mod steps;

use std::fmt;
use std::path::PathBuf;

use cluster_proto::from_manifest::gear_of;
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::ledger::types::{Guest, Phase};
use cluster_proto::manifest::Name;
use cluster_proto::placement::held_by_volume;
use cluster_proto::wire::frame::NEWEST;
use cluster_proto::wire::message::Status;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::{self as pack, FullLedger, Lock, Plan};
use serde::Serialize;

use super::agreed::{Question, agreed};
use super::reach::Reach;
use super::session::{Look, Session};
use super::volumes::from_images::{self, Absent};
use super::volumes::names_of;
use super::words::listed;
use super::{protect, replicas};
use changes::{Change, Goal, Step, changes, find};
use fits::all_fit;

const ABOUT: &str = "\
It shows what differs, asks, and does it: how patient it is, boards and witnesses that are new or removed, guests that are new, removed, renamed (`was = \"NAME\"`) or described otherwise.
What a guest has to start anew for takes effect when it starts next, for whatever reason; with --restart now, one guest after another.

It can be interrupted and given again at any time: what is done stays done, and nothing is done twice. Each description that differs from the one before has a number, so that an
older copy of it is not carried out over a newer one. Numbers and other things that have to stay as they are stand in cluster.lock beside the description.

Boards go on with the packages that they have. Pack them anew soon, one after another: new boards get a vote, and removed ones lose theirs, when all have the same description;
and a cluster that has lost all memory begins from its packages.";

const QUESTION: Question = Question {
    asks: "carry that out?",
    nobody: "--yes carries it out, --dry-run only shows it",
};

/// Make a cluster that runs as its description says.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The cluster's description; otherwise what --cluster says.
    file: Option<PathBuf>,
    /// Only show what differs.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
    /// Start guests anew that have to for what changes, one after another.
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    reach: Reach,
}

impl Arguments {
    /// To carry out the description of that cluster without asking.
    pub fn of(reach: &Reach) -> Self {
        Self {
            file: None,
            dry_run: false,
            yes: true,
            restart: false,
            reach: reach.clone(),
        }
    }
}

/// A change, as it is told.
#[derive(Debug, Serialize)]
struct Told {
    /// What is changed: board, witness or guest.
    name: String,
    /// In words.
    change: String,
    /// Whether it takes effect only when the guest starts next.
    at_next_start: bool,
}

/// What was found and done.
#[derive(Debug, Serialize)]
struct Applied {
    /// In words.
    done: String,
    /// What differed.
    changes: Vec<Told>,
    /// Whether it was carried out.
    applied: bool,
    /// The description's number.
    edition: u32,
    /// What is left to do by hand.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    next: Vec<String>,
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.applied {
            self.changes
                .iter()
                .try_for_each(|told| writeln!(f, "  {told}"))?;
        }
        writeln!(f, "{}", self.done)?;
        self.next
            .iter()
            .try_for_each(|next| writeln!(f, "  {next}"))
    }
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = if self.at_next_start {
            " (when it starts next; --restart: now)"
        } else {
            ""
        };
        write!(f, "{}{when}", self.change)
    }
}

/// Carries the description out.
///
/// # Errors
/// What is wrong with it, that nobody answers, or that the cluster refuses something.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let mut reach = arguments.reach.clone();
    if let Some(file) = &arguments.file {
        reach.cluster.clone_from(file);
    }
    if Lock::read(&reach.cluster)?.is_none() {
        // The boards that run have their numbers from it from here on, whatever is written before them.
        let look = reach.open()?.look()?;
        lock_of(&look).make(&reach.cluster)?;
    }
    reach.order(|session| apply(session, &reach, arguments))
}

/// What is to stay as it is in a cluster that has kept nothing yet.
pub fn lock_of(look: &Look) -> Lock {
    let last = look.ledger.boards().map(|it| it.0.at()).max();
    let names = (0..=last.unwrap_or(0)).map(|at| {
        let board = look.ledger.boards[at].as_ref();
        board.map_or_else(String::new, |board| board.name.to_string())
    });
    Lock {
        edition: look.ledger.terms.edition,
        boards: names.collect(),
        ..Lock::default()
    }
}

fn apply(session: &mut Session, reach: &Reach, arguments: &Arguments) -> Result<Answer, Failure> {
    let (mut plan, mut lock) = pack::whole(&reach.cluster)?;
    let look = session.look()?;
    let wanted = plan.first_ledger().map_err(Failure::Trouble)?;
    let found = compare(session, &look, &plan, &wanted)?;
    // No board has a longer lease than that any more.
    lock.patience = Some(look.ledger.terms.promise_ms);
    if arguments.dry_run {
        plan.count(&mut lock)?;
    } else {
        plan.keep(&mut lock, &reach.cluster)?;
    }
    let edition = lock.edition;
    if edition < look.ledger.terms.edition {
        return Err(Failure::Trouble(format!(
            "this description is number {edition}, and number {} was carried out already: get that one, with its cluster.lock, and change it",
            look.ledger.terms.edition
        )));
    }
    let waits = |change: &Change| !arguments.restart && matches!(change.step, Step::Replace { .. });
    let volumes = from_images::missing(session, &look, &wanted, plan.new_volumes())?;
    let made = volumes.new.iter().map(|volume| Told {
        name: volume.name().into(),
        change: volume.told(&look),
        at_next_start: false,
    });
    let overwritten = volumes.overwritten.iter().map(|(name, board)| Told {
        name: name.to_string(),
        change: format!(
            "volume {name}: what {} has under that name is overwritten",
            look.board_name(*board)
        ),
        at_next_start: !arguments.restart,
    });
    let told = made
        .chain(overwritten)
        .chain(found.iter().map(|change| Told {
            name: change.name.clone(),
            change: change.text.clone(),
            at_next_start: waits(change),
        }));
    let mut answer = Applied {
        done: String::new(),
        changes: told.collect(),
        applied: false,
        edition,
        next: volumes.unknown.clone(),
    };
    if answer.changes.is_empty() {
        answer.done = "the cluster is as its description says".into();
        return Ok(answer.into());
    }
    known_by_all(session, &look)?;
    all_fit(&look, &wanted, &found, arguments.restart)?;
    data_for_all(&look, &wanted, &found)?;
    if arguments.restart {
        volumes_for_all(&plan, &found, &volumes.absent)?;
    } else {
        protection_for_all(&look, &found)?;
    }
    if arguments.dry_run {
        answer.done = "nothing was changed".into();
        return Ok(answer.into());
    }
    if !arguments.yes && !agreed(&answer.changes, QUESTION)? {
        answer.done = "nothing was changed".into();
        return Ok(answer.into());
    }
    // Guests that need them start with what follows.
    from_images::make(session, volumes.new)?;
    let interrupt = Interrupt::catch()?;
    let mut carrying = steps::Carrying {
        session,
        plan: &plan,
        wanted: &wanted,
        edition,
        restart: arguments.restart,
        interrupt: &interrupt,
    };
    carrying.all(&found)?;
    answer.applied = true;
    answer.done = if answer.changes.iter().any(|told| told.at_next_start) {
        format!("description {edition} is carried out, but for what waits for a start:")
    } else if found.iter().any(|it| it.step == Step::Pack) {
        format!(
            "description {edition} is carried out, but for what waits for the boards' packages:"
        )
    } else {
        format!("the cluster is as its description says (number {edition})")
    };
    answer.next.extend(next(&found, reach, arguments.restart));
    answer.next.extend(misplaced(&session.look()?));
    if found.iter().any(|it| it.step.concerns_packages()) {
        answer.next.extend(packed_before(session, &look, &wanted));
    }
    Ok(answer.into())
}

/// The names of the boards that say something of themselves of which `is_so` holds; nothing if there are none.
fn boards_where(session: &Session, look: &Look, is_so: impl Fn(&Status) -> bool) -> Option<String> {
    let reports = (0..).zip(&look.reports);
    let found = reports.filter(|it| it.1.as_ref().is_some_and(|it| is_so(&it.status)));
    let names: Vec<_> = found.map(|it| session.name(BoardId(it.0))).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Which boards begin from another description than this one, should the cluster lose all memory.
fn packed_before(session: &Session, look: &Look, wanted: &FullLedger) -> Option<String> {
    let manifest = wanted.package_digest();
    let older = boards_where(session, look, |status| status.manifest != manifest)?;
    Some(format!(
        "{older}: `hearth upgrade` packs them anew, one after another. Who votes follows when all have the same description; and if all lose power and none remembers anything, they begin as they were packed"
    ))
}

/// What the operator has to do beside it.
fn next(found: &[Change], reach: &Reach, restart: bool) -> Vec<String> {
    let description = reach.cluster.display();
    let mut next = Vec::new();
    for Change { step, name, .. } in found {
        match step {
            Step::Admit { .. } => next.push(format!(
                "{name}: `hearth pack {description} --board {name} -o {name}.cpio`, and start it with that"
            )),
            Step::Dismiss { .. } => next.push(format!("{name}: switch it off")),
            Step::Replace { .. } if !restart => next.push(format!(
                "{name} changes when it starts next: `hearth guest restart {name}`"
            )),
            _ => {}
        }
    }
    next
}

/// The guests that run where they may not any more. They stay until somebody moves them, or their board is lost.
fn misplaced(look: &Look) -> Vec<String> {
    let is_misplaced = |guest: &Guest| {
        let allowed = guest.spec.allowed;
        guest.phase == Phase::Running && !allowed.is_empty() && !allowed.has(guest.owner)
    };
    let guests = look.ledger.guests().map(|it| it.2);
    let told = |guest: &Guest| {
        let (name, board) = (&guest.spec.name, look.board_name(guest.owner));
        format!("{name} runs on {board}, where it may not run any more: `hearth migrate {name}`")
    };
    guests.filter(|it| is_misplaced(it)).map(told).collect()
}

/// What `plan`, whose cluster begins with the ledger `wanted`, wants otherwise than the cluster is.
fn compare(
    session: &mut Session,
    look: &Look,
    plan: &Plan,
    wanted: &FullLedger,
) -> Result<Vec<Change>, Failure> {
    let guests = plan.guests.iter().map(|planned| {
        let former = planned.former.as_ref().map(ToString::to_string);
        (former, gear_of(&planned.guest))
    });
    let goal = Goal {
        ledger: wanted,
        guests: guests.collect(),
    };
    let mut geared = std::collections::HashMap::new();
    for (guest, _, _) in look
        .ledger
        .guests()
        .filter(|it| look.ledger.gear(it.0).is_none())
    {
        if let Some(gear) = session.gear(look.source, guest)? {
            geared.insert(guest, gear);
        }
    }
    Ok(changes(&look.ledger, &goal, &|guest| {
        geared.get(&guest).cloned()
    }))
}

/// That a guest's local volumes are on another board than its description says, where that matters: they are to get a second copy, or others beside them. That board.
fn moved_home(
    now: &FullLedger,
    guest: GuestId,
    wanted: &FullLedger,
    id: GuestId,
) -> Option<BoardId> {
    let home = held_by_volume(now, guest)?;
    let (has, wants) = (names_of(now, guest), names_of(wanted, id));
    let (kept, new): (Vec<_>, Vec<_>) = wants.iter().partition(|it| has.contains(it));
    let is_wrong = match (wanted.replicas(id), held_by_volume(wanted, id)) {
        (Some(set), _) => set.first != home,
        (None, Some(board)) => !new.is_empty() && now.present_home(guest, board) != board,
        (None, None) => false,
    };
    (is_wrong && !kept.is_empty()).then_some(home)
}

/// Whether each guest finds all of its data on the boards that its volumes are to be on.
fn data_for_all(look: &Look, wanted: &FullLedger, found: &[Change]) -> Result<(), Failure> {
    for Change { step, name, .. } in found {
        let Step::Replace { guest, .. } = step else {
            continue;
        };
        let home = find(wanted, name).and_then(|it| moved_home(&look.ledger, *guest, wanted, it.0));
        if let Some(home) = home.map(|it| look.board_name(it)) {
            return Err(Failure::Trouble(format!(
                "the volumes of guest {name} are on {home}: give it `board = \"{home}\"` before its disks change. Nothing was changed"
            )));
        }
        let id = find(wanted, name).map(|it| it.0);
        let names = id.map(|it| names_of(wanted, it)).unwrap_or_default();
        let mut replicated = look.ledger.replicated(*guest);
        let Some(kept) = replicated.find(|it| names.iter().any(|name| name.as_str() == it.name))
        else {
            continue;
        };
        let holder = id.and_then(|it| held_by_volume(wanted, it));
        // Until it starts anew, the copy that is to stay could fall behind.
        if holder.is_some() && look.is_owned(*guest) {
            return Err(Failure::Trouble(format!(
                "guest {name} runs, and is to keep one copy of its volumes: `hearth volume copies {} 1` comes first, or `hearth guest stop {name} --wait`. Nothing was changed",
                kept.name
            )));
        }
        if let Some(holder) = holder.filter(|it| replicas::lacks_data(look, *guest, *it)) {
            let holder = look.board_name(holder);
            return Err(Failure::Trouble(format!(
                "guest {name} is to have its volumes on {holder} only, which does not have all of its data: `hearth why {name}` names a `board` that has. Nothing was changed"
            )));
        }
    }
    Ok(())
}

/// Whether each guest can be protected as it is described without starting anew.
fn protection_for_all(look: &Look, found: &[Change]) -> Result<(), Failure> {
    for Change { step, name, .. } in found {
        if let Step::Protect { guest, wanted } = *step
            && look.is_owned(guest)
            && let Some((why, _)) = protect::against(&look.ledger, guest, wanted)
        {
            return Err(Failure::Trouble(format!(
                "guest {name} cannot be protected before it has its new disks: {why}. --restart does both. Nothing was changed"
            )));
        }
    }
    Ok(())
}

/// Whether there is a volume for each guest that is to be started anew: else it would be stopped, and not come back.
fn volumes_for_all(plan: &Plan, found: &[Change], absent: &[Absent]) -> Result<(), Failure> {
    let replaced = found
        .iter()
        .filter(|it| matches!(it.step, Step::Replace { .. }));
    for name in replaced.map(|it| &it.name) {
        let planned = plan
            .guests
            .iter()
            .find(|it| it.guest.name.as_str() == *name);
        let needs = |volume: &Name| {
            let mut volumes = planned.into_iter().flat_map(|it| &it.new_volumes);
            volumes.any(|it| it.name == *volume)
        };
        if let Some(Absent {
            name: volume,
            silent,
        }) = absent.iter().find(|it| needs(&it.name))
        {
            let why = match silent.as_slice() {
                [] => format!(
                    "no board has: `hearth volume create {volume} --size 8G --board BOARD`, say, makes it on its board, or on both"
                ),
                silent => format!(
                    "is not there: {} does not answer, or has no disk with volumes",
                    listed(silent, "and")
                ),
            };
            return Err(Failure::Trouble(format!(
                "guest {name} is to have a volume {volume}, which {why}. Nothing was changed"
            )));
        }
    }
    Ok(())
}

/// Whether all boards know the orders that this takes.
fn known_by_all(session: &Session, look: &Look) -> Result<(), Failure> {
    match boards_where(session, look, |status| status.speaks < NEWEST) {
        None => Ok(()),
        Some(old) => Err(Failure::Trouble(format!(
            "{old}: of an older release, which cannot be changed while it runs. Start all boards from the present image first"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, Scene, WEB};

    #[test]
    fn a_guest_that_runs_where_it_may_not_is_named() {
        let mut scene = Scene::new();
        let mut allow = |boards| {
            let guest = scene.0.ledger.guests[WEB.at()].guest.as_mut();
            let guest = guest.expect("it is there");
            (guest.phase, guest.owner) = (Phase::Running, ALPHA);
            guest.spec.allowed = boards;
            misplaced(&scene.0)
        };
        assert!(allow(BoardSet(0)).is_empty());
        assert!(allow(BoardSet(ALPHA.bit())).is_empty());
        assert_eq!(
            allow(BoardSet(BETA.bit())),
            ["web runs on alpha, where it may not run any more: `hearth migrate web`"]
        );
    }
}
