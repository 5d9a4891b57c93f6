//! `hearth apply`: makes a cluster that runs as its description says. [`changes`] works out what that takes, [`checks`]
//! and [`capacity`] refuse what would fail halfway, and [`steps`] does it. [`lock`] rebuilds a lost `cluster.lock`.
//!
//! [`machine`], [`groups`] and [`services`] compare one kind of thing each, and [`managers`] says which are the file's.
//! A [`rehearsal`] finds clashes between them, and [`rollout`] has their steps. [`images`] restores lost images.

mod capacity;
mod changes;
mod checks;
mod groups;
mod images;
pub mod lock;
mod machine;
mod managers;
mod rehearsal;
mod rollout;
mod services;
mod starting;
mod steps;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use cluster_proto::guest_from_manifest::device_spec_of;
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Guest, Phase, Wanted};
use cluster_proto::wire::frame::VERSION_6;
use cluster_proto::wire::message::Status;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::{self as pack, FullClusterState, Plan, Size};
use serde::Serialize;

use super::agreed::{Prompt, confirmed};
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::volumes::from_images;
use super::volumes::provision::{Configured, Growth, Provision, Scope, survey};
use capacity::check_capacity;
use changes::{Change, Goal, Step, changes, find_guest, is_standalone};
use checks::{check_data, check_protection, check_removed_boards, check_volumes};
use managers::{Unmanaged, unmanaged};
use rehearsal::rehearsed;
pub use steps::successor_name;

const ABOUT: &str = "\
It shows what differs, asks, and does it: how patient it is, boards and witnesses that are new or removed, guests that are new, removed, renamed (`was = \"NAME\"`) or described otherwise.
What a guest has to start anew for takes effect when it starts next, for whatever reason; with --restart now, one guest after another.

Services and groups' sizes change at once. A group's other keys count for new members; --restart replaces the old ones,
one at a time, and goes on only when the new one is healthy.

It removes what the file had, and guests of `hearth guest create`. Services and groups that a command made are listed
and left alone. If the file names one of them, it takes it over.

It can be interrupted and given again at any time: what is done stays done, and nothing is done twice. Each description that differs from the one before has a number, so that an
older copy of it is not carried out over a newer one. Numbers and other things that have to stay as they are stand in cluster.lock beside the description.

Boards go on with the packages that they have. Pack them anew soon, one after another: new boards get a vote, and removed ones lose theirs, when all have the same description;
and a cluster that has lost all memory begins from its packages.";

const DEFAULT_TIMEOUT_S: u64 = 120;

const QUESTION: Prompt = Prompt {
    question: "carry that out?",
    unattended: "--yes carries it out, --dry-run only shows it",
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
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    /// Restart the guests that need it for what changes, one after another; also to grow their volumes. Replace groups'
    /// outdated members.
    #[arg(long)]
    restart: bool,
    /// Give up when a step makes no progress for so long, such as a new member that does not get healthy.
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TIMEOUT_S)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    timeout: u64,
    #[command(flatten)]
    reach: Target,
    /// Carry out only what follows from giving this board's name to new hardware.
    #[arg(skip)]
    replaced: Option<BoardId>,
}

impl Arguments {
    /// For `hearth board replace`, which does not ask, and so must leave all other differences alone.
    pub fn replacing(target: &Target, board: BoardId) -> Self {
        Self {
            file: None,
            dry_run: false,
            yes: true,
            restart: false,
            timeout: DEFAULT_TIMEOUT_S,
            reach: target.clone(),
            replaced: Some(board),
        }
    }
}

/// A change, as it is told.
#[derive(Debug, Serialize)]
struct PlannedChange {
    /// What is changed: "cluster", "board" (also a witness), "guest", "volume", "image", "group" or "service".
    kind: &'static str,
    /// Its name.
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
    changes: Vec<PlannedChange>,
    /// Whether it was carried out.
    applied: bool,
    /// The description's number.
    edition: u32,
    /// What is left to do by hand.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    next: Vec<String>,
    /// What others manage, which is left alone.
    unmanaged: Vec<Unmanaged>,
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.applied {
            self.changes
                .iter()
                .try_for_each(|line| writeln!(f, "  {line}"))?;
        }
        writeln!(f, "{}", self.done)?;
        self.next
            .iter()
            .try_for_each(|next| writeln!(f, "  {next}"))?;
        self.unmanaged
            .iter()
            .try_for_each(|it| writeln!(f, "not in the file, and left alone: {it}"))
    }
}

impl fmt::Display for PlannedChange {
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
    let mut target = arguments.reach.clone();
    if let Some(file) = &arguments.file {
        target.cluster.clone_from(file);
    }
    if lock::read(&target.cluster)?.is_none() {
        lock::read_or_rebuild(&target.cluster, &target.view_without_lock()?)?;
    }
    target.order(|client| apply(client, &target, arguments))
}

fn apply(client: &mut Session, target: &Target, arguments: &Arguments) -> Result<Answer, Failure> {
    let (mut plan, mut lock) = pack::whole(&target.cluster)?;
    let view = client.view()?;
    let wanted = plan.first_cluster_state().map_err(Failure::Trouble)?;
    let mut found = compare(client, &view, &plan, &wanted)?;
    let kept = lock.clone();
    // No board has a longer lease than that any more.
    lock.patience = Some(view.state.terms.promise_ms);
    plan.count(&mut lock)?;
    // A refused plan must not reach the lock: a board that was left out by mistake would lose its number.
    let keep_lock = || match arguments.dry_run || lock == kept {
        true => Ok(()),
        false => lock.write(&target.cluster),
    };
    let edition = lock.edition;
    if edition < view.state.terms.edition {
        return Err(Failure::Trouble(format!(
            "this description is number {edition}, and number {} was carried out already: get that one, with its cluster.lock, and change it",
            view.state.terms.edition
        )));
    }
    let mut volumes = match arguments.replaced {
        Some(board) => only_replacement(&view, board, &mut found),
        None => survey(
            client,
            &view,
            &configured(&view, &plan, &wanted),
            Scope::Cluster,
        )?,
    };
    let needs_stop = |it: &mut Growth| it.guest.is_some_and(|guest| is_to_run(&view, guest));
    let postponed = volumes
        .small
        .extract_if(.., |it| !arguments.restart && needs_stop(it));
    volumes.notes.extend(postponed.map(|it| it.advice()));
    let rolls = found.extract_if(.., |it| {
        !arguments.restart && matches!(it.step, Step::Roll { .. })
    });
    volumes.notes.extend(rolls.map(|it| {
        format!(
            "group {} has outdated members: `hearth apply --restart` replaces them, one at a time",
            it.name
        )
    }));
    if arguments.replaced.is_none() {
        found = rehearsed(&view, &plan, &wanted, found, arguments.restart)?;
        found.splice(..0, images::lost(&view.state, &plan));
    }
    let mut answer = Applied {
        done: String::new(),
        changes: lines(&view, &volumes, &found, arguments.restart),
        applied: false,
        edition,
        next: volumes.notes,
        unmanaged: unmanaged(&view.state, &plan),
    };
    let is_lost = volumes.absent.iter().any(|it| it.is_lost);
    let finish = |answer: Applied| match is_lost {
        true => Err(Failure::Found(answer.into())),
        false => Ok(answer.into()),
    };
    let except = if answer.next.is_empty() {
        ""
    } else {
        ", except:"
    };
    if answer.changes.is_empty() {
        keep_lock()?;
        answer.done = format!("the cluster is as its description says{except}");
        return finish(answer);
    }
    check_releases(client, &view)?;
    check_capacity(&view, &wanted, &found, arguments.restart)?;
    check_data(&view, &wanted, &found)?;
    check_removed_boards(&view, &found)?;
    if arguments.restart {
        check_volumes(&view, &found, &volumes.absent)?;
    } else {
        check_protection(&view, &found)?;
    }
    if arguments.dry_run || !confirmed(&answer.changes, QUESTION, arguments.yes)? {
        answer.done = "nothing was changed".into();
        return finish(answer);
    }
    keep_lock()?;
    // Guests that need them start with what follows.
    from_images::make(client, volumes.new)?;
    let interrupt = Interrupt::catch()?;
    let mut carrying = steps::Executor {
        client,
        plan: &plan,
        wanted: &wanted,
        edition,
        restart: arguments.restart,
        changes: &found,
        timeout: Duration::from_secs(arguments.timeout),
        interrupt: &interrupt,
    };
    carrying.run(&volumes.small)?;
    let checked = carrying.confirm_checks(&view.state);
    answer.applied = true;
    answer.done = if let Some(board) = arguments.replaced {
        format!("{} is replaced:", view.board_name(board))
    } else if answer.changes.iter().any(|line| line.at_next_start) {
        format!("description {edition} is carried out, but for what waits for a start:")
    } else if found.iter().any(|it| it.step == Step::Pack) {
        format!(
            "description {edition} is carried out, but for what waits for the boards' packages:"
        )
    } else {
        format!("the cluster is as its description says (number {edition}){except}")
    };
    answer
        .next
        .extend(manual_steps(&found, target, arguments.restart));
    let after = client.view()?;
    answer.next.extend(misplaced(&after));
    answer
        .next
        .extend(images::unpackaged(&view.state, &after.state));
    if found.iter().any(|it| it.step.concerns_packages()) {
        answer
            .next
            .extend(outdated_packages(client, &view, &wanted));
    }
    checked.inspect_err(|_| pack::print_notes(&answer.next))?;
    finish(answer)
}

/// The volumes of all guests of the configuration.
fn configured(view: &ClusterView, plan: &Plan, wanted: &FullClusterState) -> Vec<Configured> {
    let mut all = Vec::new();
    for ((slot, ..), planned) in wanted.guests().zip(&plan.guests) {
        let names = [Some(&planned.guest.name), planned.former.as_ref()];
        let mut names = names.into_iter().flatten();
        let id = names.find_map(|name| Some(find_guest(&view.state, name.as_str())?.0));
        let (guest, sources) = (&planned.guest, &planned.new_volumes);
        all.extend(Configured::of((wanted, slot), id, guest, sources));
    }
    all
}

/// Drops the changes that do not follow from replacing `board`, and notes that they are left.
fn only_replacement(view: &ClusterView, board: BoardId, found: &mut Vec<Change>) -> Provision {
    let name = view.board_name(board);
    let names_it = |id: GuestId| {
        view.state
            .guest(id)
            .is_some_and(|it| it.spec.allowed.has(board))
    };
    let unrelated = found.extract_if(.., |change| match change.step {
        Step::Admit { .. } | Step::Dismiss { .. } => change.name != name,
        Step::Revise { guest } => !names_it(guest),
        _ => true,
    });
    let notes = unrelated.map(|it| format!("left to `hearth apply`: {}", it.text));
    Provision {
        notes: notes.collect(),
        ..Provision::default()
    }
}

/// The plan: first what happens to volumes, then to boards and guests.
fn lines(
    view: &ClusterView,
    volumes: &Provision,
    found: &[Change],
    restart: bool,
) -> Vec<PlannedChange> {
    let line = |name: &str, change, waits: bool| PlannedChange {
        kind: "volume",
        name: name.into(),
        change,
        at_next_start: waits && !restart,
    };
    let new = (volumes.new.iter()).map(|it| line(it.name(), it.describe(view), false));
    let grown = volumes.small.iter().map(|it| {
        let (name, from, to) = (it.name.as_str(), Size(it.from), Size(it.to));
        let stopped = it.guest.filter(|guest| is_to_run(view, *guest));
        let stopped =
            stopped.map(|it| format!("; guest {} is stopped meanwhile", view.guest_name(it)));
        let stopped = stopped.unwrap_or_default();
        line(
            name,
            format!("volume {name}: grows from {from} to {to}{stopped}"),
            false,
        )
    });
    let effects = volumes.effects.iter();
    let effects = effects.map(|it| line(&it.name, it.text.clone(), it.at_next_start));
    let changes = found.iter().map(|it| {
        let waits = matches!(it.step, Step::Replace { .. });
        PlannedChange {
            kind: it.step.kind(),
            ..line(&it.name, it.text.clone(), waits)
        }
    });
    new.chain(grown).chain(effects).chain(changes).collect()
}

/// Whether a guest runs, or is about to.
fn is_to_run(view: &ClusterView, id: GuestId) -> bool {
    let is_wanted = |it: &Guest| it.wanted == Wanted::Running;
    view.is_owned(id) || view.state.guest(id).is_some_and(is_wanted)
}

/// The names of the boards that say something of themselves of which `is_so` holds; nothing if there are none.
fn boards_where(
    client: &Session,
    view: &ClusterView,
    predicate: impl Fn(&Status) -> bool,
) -> Option<String> {
    let reports = (0..).zip(&view.reports);
    let found = reports.filter(|it| it.1.as_ref().is_some_and(|it| predicate(&it.status)));
    let names: Vec<_> = found.map(|it| client.board_name(BoardId(it.0))).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Which boards begin from another description than this one, should the cluster lose all memory.
fn outdated_packages(
    client: &Session,
    view: &ClusterView,
    wanted: &FullClusterState,
) -> Option<String> {
    let manifest = wanted.package_digest();
    let older = boards_where(client, view, |status| status.manifest != manifest)?;
    Some(format!(
        "{older}: `hearth upgrade` packs them anew, one after another. Who votes follows when all have the same description; and if all lose power and none remembers anything, they begin as they were packed"
    ))
}

/// What the operator has to do beside it.
fn manual_steps(found: &[Change], target: &Target, restart: bool) -> Vec<String> {
    let configuration = target.cluster.display();
    let mut next = Vec::new();
    for Change { step, name, .. } in found {
        match step {
            Step::Admit { .. } => next.push(format!(
                "{name}: `hearth pack {configuration} --board {name} -o {name}.cpio`, and start it with that"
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
fn misplaced(view: &ClusterView) -> Vec<String> {
    let is_misplaced = |guest: &Guest| {
        let allowed = guest.spec.allowed;
        guest.phase == Phase::Running && !allowed.is_empty() && !allowed.has(guest.owner)
    };
    let guests = view.state.guests().map(|it| it.2);
    let line = |guest: &Guest| {
        let (name, board) = (&guest.spec.name, view.board_name(guest.owner));
        format!("{name} runs on {board}, where it may not run any more: `hearth migrate {name}`")
    };
    guests.filter(|it| is_misplaced(it)).map(line).collect()
}

/// What `plan`, whose cluster begins with the cluster state `wanted`, wants otherwise than the cluster is.
fn compare(
    client: &mut Session,
    view: &ClusterView,
    plan: &Plan,
    wanted: &FullClusterState,
) -> Result<Vec<Change>, Failure> {
    let guests = plan.guests.iter().map(|planned| {
        let former = planned.former.as_ref().map(ToString::to_string);
        (former, device_spec_of(&planned.guest))
    });
    let goal = Goal {
        cluster_state: wanted,
        guests: guests.collect(),
    };
    let mut device_specs = std::collections::HashMap::new();
    for (guest, _, _) in view
        .state
        .guests()
        .filter(|it| view.state.device_spec(it.0).is_none() && is_standalone(&view.state, it.0))
    {
        if let Some(device_spec) = client.device_spec(view.source, guest)? {
            device_specs.insert(guest, device_spec);
        }
    }
    Ok(changes(&view.state, &goal, &|guest| {
        device_specs.get(&guest).cloned()
    }))
}

/// Whether all boards know the orders that this takes.
fn check_releases(client: &Session, view: &ClusterView) -> Result<(), Failure> {
    match boards_where(client, view, |status| status.speaks < VERSION_6) {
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
            let guest = scene.0.state.guests[WEB.at()].guest.as_mut();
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
