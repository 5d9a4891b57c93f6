//! Explains where a guest is and what keeps it from other boards, or how a service or group is doing.

mod notes;
mod services;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::placement::{self, Choice, Verdict};
use cluster_proto::state::types::{EventKind, Origin, Phase, Reason, Wanted};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::clock::rfc3339;
use crate::base::ids::{DesiredState, FormatId, ManagerId, PhaseId, ReasonId, VerdictId};
use crate::cluster::words;
use crate::operations::boards::links::out_of_reach;
use crate::operations::boards::{alerts, damage, load, storage};
use crate::operations::containers::ContainerStatus;
use crate::operations::events::happened_at;
use crate::operations::guest_agent::{ClaimedAddress, claimed_addresses};
use crate::operations::guests::addresses::{GuestAddress, LearnedAddressTable};
use crate::operations::guests::nics::{self, NicStats};
use crate::operations::guests::{boot_failure, health, overlays, silent, stopping, unstarted};
use crate::operations::policy::Policy;
use crate::operations::protection::ProtectionStatus;
use crate::operations::replicas::{self, ReplicaSetStatus};
use crate::operations::scheduling::advice;
use crate::operations::services::ServiceReports;
use crate::operations::snapshots::gaps;
use crate::{Advice, Client, ClusterView, Result, Text};
use notes::{migration_notes, notes};

pub use services::Namesakes;

const NO_BOARD: &str = "no board can run it";
const RETIRING: &str = "its group no longer needs it";

/// The explanation of whatever has a name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Explanation {
    /// A guest has the name.
    Guest(Box<GuestExplanation>),
    /// Only a service or a group has it, or both.
    Other(Box<Namesakes>),
}

/// Where a guest is, why, and where else it could run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GuestExplanation {
    /// The guest's name.
    pub guest: String,
    /// Who manages it.
    #[serde(default)]
    pub manager: ManagerId,
    /// The group of which it is a member.
    pub group: Option<String>,
    /// Its configured and learned IP addresses.
    #[serde(default)]
    pub addresses: Vec<GuestAddress>,
    /// The addresses that its agent claims, which nothing has verified.
    #[serde(default)]
    pub agent_addresses: Vec<ClaimedAddress>,
    /// The service or group that has the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub same_name: Option<Namesakes>,
    /// Its desired state.
    pub wanted: DesiredState,
    /// Its lifecycle phase in words.
    pub phase: String,
    /// The identifier of `phase`.
    #[serde(default)]
    pub phase_id: PhaseId,
    /// Its board, if it has one.
    pub board: Option<String>,
    /// The guest's ownership epoch.
    pub epoch: u64,
    /// When it arrived on its board, in UTC, if that is known.
    pub since: Option<String>,
    /// The same in milliseconds since 1970.
    pub since_unix_ms: Option<u64>,
    /// The number of its recent failures.
    pub failures: u8,
    /// Why its placement last changed.
    pub reason: String,
    /// The identifier of `reason`.
    #[serde(default)]
    pub reason_id: ReasonId,
    /// Where it is, and why, in a sentence.
    pub summary: Text,
    /// Where it would go now, if it had no owner.
    pub would_go: Option<String>,
    /// The guest that it would displace there.
    pub would_displace: Option<String>,
    /// What keeps it from each board.
    pub boards: Vec<BoardVerdict>,
    /// The first board whose guests would not all fit elsewhere if it were lost.
    pub no_spare_for: Option<String>,
    /// Further findings, with advice.
    pub notes: Vec<Text>,
    /// The commands that `summary` and `notes` advise.
    #[serde(default)]
    pub advice: Vec<Advice>,
    /// The counters of its NICs, if its board reports them.
    pub cards: Vec<NicStats>,
    /// The state of the guest's replicated volumes.
    pub replicas: Option<ReplicaSetStatus>,
    /// Its protection against the loss of its board.
    pub protection: ProtectionStatus,
    /// Its failover delay and check.
    #[serde(default)]
    pub policy: Policy,
    /// Its container, if it is a container guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerStatus>,
}

impl GuestExplanation {
    fn list_advice(&mut self) {
        let sentences = [&self.summary].into_iter().chain(&self.notes);
        self.advice = Text::join(sentences, "").into_parts().1;
    }

    /// The summary and the first note. If no board would take the guest, it also says where their reasons are.
    pub fn in_short(&self) -> Text {
        let mut text = self.summary.clone();
        if let Some(note) = self.notes.first() {
            text += &text!("; {note}");
        }
        let needs_board = self.wanted == DesiredState::Running && self.board.is_none();
        if needs_board && self.would_go.is_none() || self.notes.iter().any(|it| it == NO_BOARD) {
            text += &text!(". `hearth why {}` lists each board's reason", self.guest);
        }
        text
    }

    /// All its sentences, one per line.
    #[cfg(test)]
    pub(crate) fn sentences(&self) -> String {
        let boards = self.boards.iter().map(|it| &it.why);
        let all = [&self.summary].into_iter().chain(&self.notes).chain(boards);
        all.cloned().collect::<Vec<_>>().join("\n")
    }
}

/// A board, and what keeps the guest from it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BoardVerdict {
    /// The board's name.
    pub board: String,
    /// Whether the board could run the guest.
    pub fits: bool,
    /// The verdict in words.
    pub why: Text,
    /// The identifier of `why`.
    #[serde(default)]
    pub why_id: VerdictId,
}

/// Explains the guest, service or group with that name.
///
/// # Errors
/// Nothing has that name, or no board answers.
pub fn query(client: &mut Client, name: &str) -> Result<Explanation> {
    let view = client.view()?;
    let reports = ServiceReports::ask(client, &view)?;
    let named = services::Namesakes::ask(client, &view, &reports, name)?;
    let Ok(id) = view.guest_named(name) else {
        return named
            .map(|it| Explanation::Other(Box::new(it)))
            .ok_or_else(|| services::unknown(&view, name));
    };
    let explanation = explain(&view, id);
    let mut explanation = explanation.ok_or_else(|| view.no_guest(name))?;
    explanation.same_name = named;
    explanation.addresses = reports.learned.addresses(&view, id);
    if let Some((_, claims)) = claimed_addresses(client, &view, [id])?.pop() {
        explanation.agent_addresses = claims;
    }
    let notes = &mut explanation.notes;
    notes.extend(services::guest_notes(&view, &reports, id));
    explanation.cards = nics::ask(client, &view, id)?;
    notes.extend(explanation.cards.iter().flat_map(NicStats::notes));
    for (board, why) in unstarted::ask(client, &view, id)? {
        notes.push(text!("{board} could not start it: {why}"));
    }
    let is_container = view.state.is_container(id);
    if is_container {
        let container = ContainerStatus::ask(client, &view, id)?;
        notes.splice(..0, container.notes());
        explanation.container = Some(container);
    }
    let loads = load::ask_all(client, &view)?;
    let symptoms = health::ask(client, &view)?;
    if let Some((_, symptom)) = symptoms.iter().find(|it| it.0 == id) {
        notes.insert(0, symptom.explain(name, is_container));
    }
    let unresponsive = health::unresponsive(&symptoms);
    notes.extend(advice::why_not_moved(&view, &loads, unresponsive, id));
    notes.extend(advice::why_capped(&view, &loads, id));
    let owner = view.state.guest(id).map(|guest| guest.owner);
    let silent = silent::ask(client, &view, owner)?;
    if let Some((_, seconds)) = silent.iter().find(|it| it.0 == id) {
        notes.extend(silent::notes(&view, id, *seconds));
    }
    notes.splice(..0, boot_failure::notes(client, &view, id)?);
    let full = overlays::ask(client, &view, owner)?;
    let full = full.iter().filter(|it| it.0 == id);
    notes.extend(full.flat_map(|it| it.1.notes()));
    notes.extend(damage::of_guest(client, &view, id)?);
    if let Some(set) = view.state.replicas(id).filter(|it| it.forced) {
        notes.push(replicas::only_copy_note(name, &view.board_name(set.first)));
    }
    notes.extend(replicas::move_note(&view, id));
    let holders = replicas::boards_of(&view.state, id);
    let lost = alerts::lost_disks(client, &view, holders)?;
    notes.splice(
        ..0,
        lost.iter()
            .map(|it| text!("its volumes are affected on {it}")),
    );
    notes.extend(alerts::waiting_resyncs(
        client,
        &view,
        holders - view.state.in_sync(id),
    )?);
    let mut pools = BoardSet(0);
    for board in holders.iter() {
        if let Some(storage) = storage::ask(client, &view, board)? {
            pools.set(board, storage.format == FormatId::Pool);
            notes.extend(storage.guest_notes(&view.board_name(board), name));
        }
    }
    notes.extend(gaps::Listings::ask(client, &view, pools)?.notes(&view, id));
    let renewing = replicas::ask_resyncs(client, &view, owner)?;
    let renewing = renewing.iter().filter(|it| it.0 == id);
    notes.extend(renewing.map(|it| it.1.to_string().into()));
    let protection = ProtectionStatus::ask(client, &view, id)?;
    let lacks = protection.lacks.iter();
    notes.extend(lacks.map(|why| text!("it is not protected yet: {why}")));
    notes.extend(protection.notes(&view, id));
    explanation.protection = protection;
    explanation.list_advice();
    Ok(Explanation::Guest(Box::new(explanation)))
}

/// Explains a guest from the view alone, without further queries.
pub fn explain(view: &ClusterView, id: GuestId) -> Option<GuestExplanation> {
    explainer(view)(id)
}

/// Returns [`explain`] for many guests of one view. It works out only once whether a board can be spared.
pub(crate) fn explainer(view: &ClusterView) -> impl Fn(GuestId) -> Option<GuestExplanation> {
    let no_spare_for = placement::missing_spare(&view.state);
    move |id| explain_with_spare(view, id, no_spare_for)
}

fn explain_with_spare(
    view: &ClusterView,
    id: GuestId,
    no_spare_for: Option<BoardId>,
) -> Option<GuestExplanation> {
    let why = placement::why_with_spare(&view.state, id, no_spare_for)?;
    let board = |board: BoardId| view.board_name(board);
    let guest = |guest: GuestId| view.guest_name(guest);
    let name = guest(id);
    let entry = view.state.guest(id)?;
    let (reason, cause) = match entry.origin {
        _ if view.is_retiring(id) => (RETIRING, RETIRING),
        Origin::Arrived { .. } => (
            words::guest_reason(entry),
            words::migration_cause(entry.cause()),
        ),
        _ => (words::guest_reason(entry), words::cause(entry.cause())),
    };
    let summary = match (why.wanted, why.phase, why.owner) {
        (Wanted::Stopped, Phase::Unowned, _) => {
            let start = advice!("hearth guest start {name}");
            match why.reason {
                Reason::PoweredOff | Reason::ShutDown => {
                    text!("{name} is stopped, because {cause}. {start} starts it")
                }
                _ => text!("{name} is stopped. {start} starts it"),
            }
        }
        (_, Phase::Unowned, _) => text!("{name} is waiting to start"),
        _ if let Some(wait) = view.failover_wait(id) => text!("{name} is {wait}"),
        (_, _, Some(owner)) if view.leader.is_none() && !view.is_heard(owner) => {
            text!("{name} was last seen on {}, which is offline", board(owner))
        }
        (_, phase, owner) => {
            let on = owner.map_or_else(|| "nowhere".into(), board);
            let phase = words::phase(phase);
            let is_balanced = matches!(why.reason, Reason::Balanced | Reason::Needed);
            let strain = view.state.guest(id).and_then(|it| it.strain.as_ref());
            let strain = strain.filter(|_| is_balanced);
            match strain.and_then(|strain| advice::strain_text(view, id, strain)) {
                Some(strain) => text!("{name} is {phase} on {on}: {cause}; {strain}"),
                None if view.has_failed_over(id) => {
                    text!("{name} is {phase} on {on}, after a failover to its standby: {cause}")
                }
                None if why.reason == Reason::Drained && view.state.is_live(id) => {
                    text!("{name} is {phase} on {on}: its former board was drained")
                }
                None => text!("{name} is {phase} on {on}: {cause}"),
            }
        }
    };
    let (would_go, would_displace) = match view.prefer_steady(id, why.choice) {
        Choice::Board(to) => (Some(board(to)), None),
        Choice::Displace(to, other) => (Some(board(to)), Some(guest(other))),
        Choice::Nowhere => (None, None),
    };
    let judged = view.state.boards().filter_map(|(at, _)| {
        let verdict = why.verdicts.get(at.at())?;
        let fits = matches!(verdict, Verdict::Fits { .. });
        let is_unknown = (view.state.replicas(id)).is_some_and(|it| !it.is_decided());
        let mut text = match verdict {
            Verdict::NoReplica(_) if is_unknown => "has no copy of the guest's volumes".into(),
            Verdict::NoReplica(_) if let Some(why) = replicas::unverified(view, id, at) => {
                why.into()
            }
            _ => view.verdict_phrase(at, verdict),
        };
        if fits && view.grace_left_s(at).is_some() {
            text += ", but has not returned from a network outage yet";
        } else if fits && view.unsteady_boards().has(at) {
            text += ", but keeps dropping out, and is chosen last";
        }
        if fits && let Some((vcpus, cores)) = placement::shares_cores(&view.state, id, at) {
            text += &format!(", but slower: {}", words::shared_cores(vcpus, cores));
        }
        if fits
            && why.phase == Phase::Running
            && let Verdict::Class(other) = placement::verdict_live(&view.state, id, at)
        {
            let other = words::difference(&other);
            text += &format!(", but only by a restart, not by live migration: {other}");
        }
        Some(BoardVerdict {
            board: board(at),
            fits,
            why: text,
            why_id: (*verdict).into(),
        })
    });
    let arrived = why.owner.and_then(|owner| arrived_at(view, id, owner));
    let mut explanation = GuestExplanation {
        since: arrived.map(rfc3339),
        since_unix_ms: arrived,
        guest: name,
        manager: ManagerId::from(view.state.manager(id)),
        group: view.state.group_of(id).map(|it| view.group_name(it)),
        addresses: LearnedAddressTable::default().addresses(view, id),
        agent_addresses: Vec::new(),
        same_name: None,
        wanted: DesiredState::from(why.wanted),
        phase: words::phase(why.phase).into(),
        phase_id: why.phase.into(),
        board: why.owner.map(board),
        epoch: view.state.epoch(id).0,
        failures: why.failures,
        reason: reason.into(),
        reason_id: why.reason.into(),
        summary,
        would_go,
        would_displace,
        boards: judged.collect(),
        no_spare_for: why.no_spare_for.map(board),
        notes: Vec::new(),
        advice: Vec::new(),
        cards: Vec::new(),
        replicas: ReplicaSetStatus::of(view, id),
        protection: ProtectionStatus::of(view, id),
        policy: view.state.guest_policy(id).into(),
        container: None,
    };
    let mut notes = notes(&explanation, view, id, why.owner);
    notes.splice(..0, stopping::progress(view, id));
    notes.extend(why.owner.and_then(|owner| out_of_reach(view, owner)));
    notes.extend(migration_notes(view, entry));
    if view.is_asleep(id) {
        let wake = advice!("hearth guest wake {}", explanation.guest);
        notes.push(text!(
            "it has suspended itself. Network traffic or console input wakes it, as does {wake}"
        ));
    }
    explanation.notes = notes;
    explanation.list_advice();
    Some(explanation)
}

/// When a guest came to its board, milliseconds since 1970, as far as the cluster state remembers.
fn arrived_at(view: &ClusterView, id: GuestId, owner: BoardId) -> Option<u64> {
    let events = view.state.events.iter();
    let arrived = events.filter(|event| {
        let arrived = matches!(
            event.what,
            EventKind::Owned | EventKind::Handed | EventKind::Continued
        );
        arrived && (event.guest, event.board) == (Some(id), Some(owner))
    });
    happened_at(view, arrived.last()?.index)
}
