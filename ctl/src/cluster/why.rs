//! `hearth why`: where a guest is, why, and what keeps it from being elsewhere. [`services`] explains services and
//! groups.

mod services;

use std::fmt;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::placement::{self, Choice, Verdict};
use cluster_proto::state::types::{EventKind, Guest, Phase, Reason, Wanted};
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use serde::Serialize;

use super::addresses::{GuestAddress, LearnedAddressTable};
use super::cards::NicStats;
use super::events::happened_at;
use super::migrate::stage;
use super::protect::standing::ProtectionStatus;
use super::reach::Target;
use super::replicas::{self, ReplicaSetStatus};
use super::service::view::ServiceReports;
use super::session::ClusterView;
use super::survey::quorum;
use super::when::{self, LocalTime};
use super::{
    balance, cards, links, load, lost_images, overlays, scale, silent, table, unstarted, words,
};
use crate::row;

/// Explain where a guest is, and what keeps it from each board; or how a service or group is doing.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The guest, service or group.
    name: String,
    #[command(flatten)]
    reach: Target,
}

/// The explanation.
#[derive(Debug, Serialize)]
pub struct GuestExplanation {
    guest: String,
    manager: &'static str,
    group: Option<String>,
    addresses: Vec<GuestAddress>,
    /// The service or group that has the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    same_name: Option<services::Namesakes>,
    wanted: &'static str,
    phase: &'static str,
    board: Option<String>,
    epoch: u64,
    /// Since when it is there, in UTC, if that is known.
    since: Option<String>,
    /// The same in local time.
    #[serde(skip)]
    came: Option<String>,
    failures: u8,
    /// Why it last changed its place.
    reason: &'static str,
    /// Where it is, and why, in a sentence.
    summary: String,
    /// Where it would go now, if it had no owner.
    would_go: Option<String>,
    /// Whom it would displace there.
    would_displace: Option<String>,
    /// What keeps it from each board.
    boards: Vec<BoardVerdict>,
    no_spare_for: Option<String>,
    /// What else there is to know.
    notes: Vec<String>,
    /// What passed its network cards, if its board tells.
    cards: Vec<NicStats>,
    /// Which boards have its replicated volumes, if it has any.
    replicas: Option<ReplicaSetStatus>,
    /// Whether it goes on when its board is lost, and what that costs.
    protection: ProtectionStatus,
}

/// A board, and what keeps the guest from it.
#[derive(Debug, Serialize)]
struct BoardVerdict {
    board: String,
    fits: bool,
    why: String,
}

/// Explains.
///
/// # Errors
/// Nothing has that name, or nobody answers.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let mut client = arguments.reach.connect()?;
    let view = client.view()?;
    let (name, reports) = (&arguments.name, ServiceReports::ask(&mut client, &view)?);
    let named = services::Namesakes::ask(&mut client, &view, &reports, name)?;
    let Ok(id) = view.guest_named(name) else {
        return named
            .map(Answer::from)
            .ok_or_else(|| services::unknown(&view, name));
    };
    let explanation = explain(&view, id);
    let mut explanation = explanation.ok_or_else(|| view.no_guest(name))?;
    explanation.same_name = named;
    explanation.addresses = reports.learned.addresses(&view, id);
    explanation
        .notes
        .extend(services::guest_notes(&view, &reports, id));
    explanation.cards = cards::ask(&mut client, &view, id)?;
    let notes = explanation.cards.iter().flat_map(NicStats::notes);
    explanation.notes.extend(notes);
    for (board, why) in unstarted::ask(&mut client, &view, id)? {
        let note = format!("{board} could not start it: {why}");
        explanation.notes.push(note);
    }
    let loads = load::ask_all(&mut client, &view)?;
    explanation
        .notes
        .extend(balance::why_not_moved(&view, &loads, id));
    explanation
        .notes
        .extend(balance::why_capped(&view, &loads, id));
    let owner = view.state.guest(id).map(|guest| guest.owner);
    let silent = silent::ask(&mut client, &view, owner)?;
    if let Some((_, seconds)) = silent.iter().find(|it| it.0 == id) {
        let notes = silent::notes(&explanation.guest, *seconds);
        explanation.notes.extend(notes);
    }
    let full = overlays::ask(&mut client, &view, owner)?;
    let full = full.iter().filter(|it| it.0 == id);
    explanation.notes.extend(full.flat_map(|it| it.1.notes()));
    explanation
        .notes
        .extend(super::damage::of_guest(&mut client, &view, id)?);
    let renewing = replicas::ask_resyncs(&mut client, &view, owner)?;
    let renewing = renewing.iter().filter(|it| it.0 == id);
    (explanation.notes)
        .extend(renewing.map(|it| format!("the other copy of its volumes: {}", it.1)));
    let protection = ProtectionStatus::ask(&mut client, &view, id)?;
    let lacks = protection.lacks.iter();
    explanation
        .notes
        .extend(lacks.map(|why| format!("it is not protected yet: {why}")));
    explanation.notes.extend(protection.notes(&view, id));
    explanation.protection = protection;
    Ok(explanation.into())
}

/// What there is to say of guest `id`.
pub fn explain(view: &ClusterView, id: GuestId) -> Option<GuestExplanation> {
    let why = placement::why(&view.state, id)?;
    let board = |board: BoardId| view.board_name(board);
    let guest = |guest: GuestId| view.guest_name(guest);
    let name = guest(id);
    let reason = match view.is_retiring(id) {
        true => "its group no longer needs it",
        false => words::guest_reason(view.state.guest(id)?),
    };
    let summary = match (why.wanted, why.phase, why.owner) {
        (Wanted::Stopped, Phase::Unowned, _) => {
            format!("{name} is stopped, as an operator wants it: `hearth guest start {name}`")
        }
        (_, Phase::Unowned, _) => format!("{name} should run and does not"),
        (_, phase, owner) => {
            let on = owner.map_or_else(|| "nowhere".into(), board);
            let phase = words::phase(phase);
            let is_balanced = matches!(why.reason, Reason::Balanced | Reason::Needed);
            let strain = view.state.outfits[id.at()].strain.as_ref();
            let strain = strain.filter(|_| is_balanced);
            match strain.and_then(|strain| balance::strain_text(view, id, strain)) {
                Some(strain) => format!("{name} is {phase} on {on}: {reason}; {strain}"),
                None if view.has_failed_over(id) => format!(
                    "{name} is {phase} on {on}, from its backup, since its board was lost: {reason}"
                ),
                None => format!("{name} is {phase} on {on}: {reason}"),
            }
        }
    };
    let (would_go, would_displace) = match why.choice {
        Choice::Board(to) => (Some(board(to)), None),
        Choice::Displace(to, other) => (Some(board(to)), Some(guest(other))),
        Choice::Nowhere => (None, None),
    };
    let judged = view.state.boards().filter_map(|(at, _)| {
        let verdict = why.verdicts.get(at.at())?;
        let fits = matches!(verdict, Verdict::Fits { .. });
        let is_unknown =
            (view.state.replicas(id)).is_some_and(|it| it.in_sync.is_empty() && !it.forced);
        let mut text = match verdict {
            Verdict::NoReplica(_) if is_unknown => "has no copy of the guest's volumes".into(),
            _ => words::verdict(verdict, &board, &guest),
        };
        if let (true, Some(cores)) = (fits, placement::shares_cores(&view.state, id, at)) {
            text += &format!(", but slower: {}", words::shared_cores(cores));
        }
        if let (true, Phase::Running, Verdict::Class(other)) = (
            fits,
            why.phase,
            placement::verdict_live(&view.state, id, at),
        ) {
            let other = words::difference(&other);
            text += &format!(", but only afresh, not while it runs: {other}");
        }
        Some(BoardVerdict {
            board: board(at),
            fits,
            why: text,
        })
    });
    let came = why.owner.and_then(|owner| arrived_at(view, id, owner));
    let mut explanation = GuestExplanation {
        since: came.map(when::rfc3339),
        came: came.map(|came| LocalTime::now().show(came)),
        guest: name,
        manager: words::manager(view.state.manager(id)),
        group: view.state.group_of(id).map(|it| view.group_name(it)),
        addresses: LearnedAddressTable::default().addresses(view, id),
        same_name: None,
        wanted: words::wanted(why.wanted),
        phase: words::phase(why.phase),
        board: why.owner.map(board),
        epoch: view.state.epoch(id).0,
        failures: why.failures,
        reason,
        summary,
        would_go,
        would_displace,
        boards: judged.collect(),
        no_spare_for: why.no_spare_for.map(board),
        notes: Vec::new(),
        cards: Vec::new(),
        replicas: ReplicaSetStatus::of(view, id),
        protection: ProtectionStatus::of(view, id),
    };
    explanation.notes = notes(&explanation, view, id, why.owner);
    let unreached = why.owner.and_then(|owner| links::out_of_reach(view, owner));
    explanation.notes.extend(unreached);
    let moves = view
        .state
        .guest(id)
        .map(|guest| migration_notes(view, guest));
    explanation.notes.extend(moves.into_iter().flatten());
    if view.is_asleep(id) {
        explanation.notes.push(format!(
            "it has put itself to sleep: who speaks with it wakes it, and so does `hearth guest wake {}`",
            explanation.guest
        ));
    }
    Some(explanation)
}

/// When a guest came to its board, milliseconds since 1970, as far as the cluster state remembers.
fn arrived_at(view: &ClusterView, id: GuestId, owner: BoardId) -> Option<u64> {
    let events = view.state.events.iter();
    let came = events.filter(|event| {
        let came = matches!(
            event.what,
            EventKind::Owned | EventKind::Handed | EventKind::Continued
        );
        came && (event.guest, event.board) == (Some(id), Some(owner))
    });
    happened_at(view, came.last()?.index)
}

/// What there is to know of its moves.
fn migration_notes(view: &ClusterView, guest: &Guest) -> Vec<String> {
    let mut notes = Vec::new();
    let name = &guest.spec.name;
    if let Some(order) = &guest.moving {
        notes.push(format!(
            "it moves to {} while it runs: {} (`hearth migrate {name} --cancel` calls that off)",
            view.board_name(order.to),
            words::migration_reason(order.reason)
        ));
    }
    if let Some(why) = stage::abort_reason(guest) {
        let which = match guest.stays {
            1 => "its last move was given up".to_string(),
            times => format!("its last {times} moves were given up, the newest one"),
        };
        notes.push(format!("{which}: {}", words::abort_reason(why)));
    }
    notes
}

/// What else there is to know.
fn notes(
    explanation: &GuestExplanation,
    view: &ClusterView,
    id: GuestId,
    owner: Option<BoardId>,
) -> Vec<String> {
    let mut notes = Vec::from_iter(lost_images::trouble(&view.state, id));
    let name = &explanation.guest;
    if let Some(holder) = placement::pinned_by_volume(&view.state, id) {
        notes.push(format!(
            "a local volume of {name} is on {}: it runs there or nowhere, and does not fail over",
            view.board_name(holder)
        ));
    }
    notes.extend(replicas::why_waiting(view, id));
    if explanation.failures > 0 {
        notes.push(format!(
            "it failed {} times of late; it is tried again after a pause that grows with each failure, up to 20 s",
            explanation.failures
        ));
    }
    let waits_for_volumes = view.leader.is_some() && replicas::before_placement(view, id).is_some();
    if explanation.wanted == "running" && owner.is_none() && !waits_for_volumes {
        notes.push(match (&explanation.would_go, &explanation.would_displace) {
            _ if view.leader.is_none() => {
                "there is no leader, and only a leader places guests: `hearth status`".into()
            }
            (Some(to), None) => format!("it is about to go to {to}"),
            (Some(to), Some(other)) => format!("it waits for {other} to leave {to}"),
            (None, _) => "no board can run it: each one's reason is below".into(),
        });
    }
    if owner.is_some() && view.leader.is_none() {
        notes.push("there is no leader: this is how it was when there was one".into());
    }
    notes.extend(super::troubles::blocked_return(view));
    if let (Some(owner), true) = (owner, explanation.phase == "running") {
        let elsewhere = placement::fits_elsewhere(&view.state, id, owner);
        let name = view.board_name(owner);
        let votes = view.state.seats.storage_id(owner).is_some();
        notes.push(if votes && !quorum(view).survives_one_more_loss {
            format!("if {name} is lost, too few voters are left to have it go on elsewhere: `hearth status`")
        } else if let Some(outlook) = explanation.protection.outlook() {
            format!("if {name} is lost, {outlook}")
        } else if elsewhere && !view.state.is_copied(id, owner) {
            format!(
                "if {name} is lost, it cannot be started elsewhere yet: an image of it is there only, and another board is to fetch a copy"
            )
        } else if elsewhere && has_one_copy(view, id) {
            format!("if {name} is lost, it waits for that board: no other one has all of its data yet")
        } else if elsewhere {
            format!("if {name} is lost, it is started elsewhere")
        } else {
            format!("if {name} is lost, no other board can run it as things are")
        });
        let board = view.state.board(owner);
        if view.state.disarmed || board.is_some_and(|board| board.disarmed) {
            notes.push(format!(
                "failover from {name} is off: `hearth arm` turns it on"
            ));
        }
    }
    let copies = explanation
        .replicas
        .as_ref()
        .map(ReplicaSetStatus::to_string);
    notes.extend(replicas::degraded(view, id).or(copies));
    notes.extend(owner.and_then(|owner| shared_cores_note(view, id, owner)));
    notes.extend(auto_cap_note(view, id).filter(|_| owner.is_some()));
    if view.state.is_to_stay(id) {
        notes.push(format!(
            "it stays on its board when that is short of cores (`stay` in its description): `hearth migrate {name}` moves it"
        ));
    }
    let guest = view.state.guest(id);
    if let Some((owner, guest)) = owner.zip(guest)
        && view.state.limits(id).is_none()
        && let Some(short) = scale::shortfall(view, owner, (id, guest.into()))
    {
        let cap = guest.share.cap;
        notes.push(format!(
            "{short}: `hearth scale {name} --cpu-cap {cap}` moves it to a board where it has them, if there is one"
        ));
    }
    if let Some(board) = &explanation.no_spare_for {
        notes.push(format!(
            "if {board} is lost, no other board can run all of its guests"
        ));
    }
    notes
}

/// Between what a guest's cap follows its need, if it does.
fn auto_cap_note(view: &ClusterView, id: GuestId) -> Option<String> {
    let limits = view.state.limits(id)?;
    let guest = view.state.guest(id)?;
    let (least, most, cap) = (limits.least, limits.most, guest.share.cap);
    Some(format!(
        "its cap follows its need from {least} to {most} %, and is {cap} %"
    ))
}

/// That a guest's own vCPUs share the cores of its board, if they do, and what would help.
fn shared_cores_note(view: &ClusterView, id: GuestId, owner: BoardId) -> Option<String> {
    let cores = placement::shares_cores(&view.state, id, owner)?;
    let name = view.guest_name(id);
    let has_more = |board| placement::shares_cores(&view.state, id, board).is_none();
    let mut boards = view.state.boards().map(|it| it.0);
    let better = boards.find(|board| {
        let live = placement::verdict_live(&view.state, id, *board);
        has_more(*board) && matches!(live, Verdict::Fits { .. })
    });
    let help = match better.map(|board| view.board_name(board)) {
        Some(to) => format!("{to} has enough: `hearth migrate {name} --to {to}`"),
        None => format!(
            "no board that can take it has enough; room on a larger one would help, or fewer `vcpus` for {name}"
        ),
    };
    let on = view.board_name(owner);
    Some(format!(
        "it shares cores, and is slower for it: {on} {}; {help}",
        words::shared_cores(cores)
    ))
}

impl GuestExplanation {
    /// Where it is, and the first thing that there is to know beyond.
    pub fn in_short(&self) -> String {
        match self.notes.first() {
            Some(note) => format!("{}; {note}", self.summary),
            None => self.summary.clone(),
        }
    }
}

impl fmt::Display for GuestExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} (epoch {})", self.summary, Epoch(self.epoch))?;
        if let Some(came) = &self.came {
            writeln!(f, "  it is there since {came}")?;
        }
        for address in &self.addresses {
            writeln!(f, "  {address}")?;
        }
        for note in &self.notes {
            writeln!(f, "  {note}")?;
        }
        let rows: Vec<_> = self
            .boards
            .iter()
            .map(|judged| row![format!("  {}", judged.board), judged.why])
            .collect();
        table::write(f, &rows)?;
        self.same_name.iter().try_for_each(|it| write!(f, "\n{it}"))
    }
}

/// Whether the guest's volumes are to be in step on several boards, and are on one at most.
fn has_one_copy(view: &ClusterView, id: GuestId) -> bool {
    let is_replicated = view.state.replicas(id).is_some();
    is_replicated && view.state.in_sync(id).len() <= 1
}

#[cfg(test)]
mod tests;
