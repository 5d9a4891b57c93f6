//! Turns the events of the cluster state into records with names, times and sentences.

use cluster_proto::ids::Index;
use cluster_proto::service::time::is_time;
use cluster_proto::state::types::{Event, EventKind, Reason};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ClusterView;
use crate::base::clock::rfc3339;
use crate::base::ids::ReasonId;
use crate::cluster::words;

/// One event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventRecord {
    /// The index of the log entry that caused it.
    pub index: u64,
    /// The identifier of its kind, such as `fenced`.
    pub what: String,
    /// Its reason, as one of a fixed set of phrases.
    pub reason: String,
    /// The identifier of `reason`.
    pub reason_id: Option<ReasonId>,
    /// The board concerned.
    pub board: Option<String>,
    /// The guest concerned.
    pub guest: Option<String>,
    /// The service concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The group concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The size that the group should have since then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u8>,
    /// The guest's ownership epoch.
    pub epoch: u64,
    /// The guest's new CPU cap in percent of one core, if its share has changed; zero for no cap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cap_percent: Option<u16>,
    /// The whole event as a sentence.
    pub text: String,
    /// When it happened, in UTC, if the cluster knows.
    pub time: Option<String>,
    /// When a stream first saw it, in seconds since 1970. Absent for events from before the stream.
    pub seen: Option<u64>,
    /// When it happened, milliseconds since 1970.
    pub unix_ms: Option<u64>,
}

/// When the log entry `index` was applied, in milliseconds since 1970, if the cluster knew the time then.
pub(crate) fn happened_at(view: &ClusterView, index: Index) -> Option<u64> {
    view.state.happened_at(index).filter(|&at| is_time(at))
}

impl EventRecord {
    pub(super) fn of(view: &ClusterView, event: &Event) -> Self {
        let event = &Event {
            reason: event.cause(),
            ..event.clone()
        };
        let at = happened_at(view, event.index);
        let named = || event.guest.is_none() && event.service.is_none() && !event.name.is_empty();
        let board = event.board.map(|board| match named() {
            true => event.name.to_string(),
            false => view.board_name(board),
        });
        let guest = event.guest.map(|_| event.name.to_string());
        let service = view.state.service_name_of(event).map(ToString::to_string);
        let text = match (&service, event.size) {
            (Some(service), _) => service_text(event, service, board.as_deref()),
            (None, Some(size)) => group_text(event, size),
            (None, None) if let Some(text) = super::resyncs::text_at_start(view, event) => text,
            (None, None) if let Some(text) = ended_delay_text(view, event) => text,
            (None, None) if let Some(text) = migrated_text(view, event) => text,
            (None, None) if let Some(text) = pulled_plug_text(view, event) => text,
            (None, None) => text(event, board.as_deref(), guest.as_deref()),
        };
        Self {
            index: event.index.0,
            what: format!("{:?}", event.what).to_lowercase(),
            reason: match event.what {
                EventKind::Unbacked => standby_loss_value(event.reason),
                _ => reason(event),
            }
            .into(),
            reason_id: Some(event.reason.into()),
            text,
            service,
            group: event.size.map(|_| event.name.to_string()),
            size: event.size,
            board,
            guest,
            epoch: event.epoch.0,
            cap_percent: event.cap,
            time: at.map(rfc3339),
            seen: None,
            unix_ms: at,
        }
    }
}

/// The sentence for a guest that leaves its board later than the fence, because it has waited for it.
fn ended_delay_text(view: &ClusterView, event: &Event) -> Option<String> {
    if (event.what, event.reason) != (EventKind::Left, Reason::Silent) {
        return None;
    }
    let is_fence = |it: &&Event| {
        (it.what, it.board) == (EventKind::Fenced, event.board) && it.index <= event.index
    };
    let fence = view.state.events.iter().filter(is_fence).last()?;
    let board = view.board_name(event.board?);
    let setting = match event
        .guest
        .is_some_and(|it| view.state.failover_delay(it).0 > 0)
    {
        true => " (`failover_delay`)",
        false => "",
    };
    (fence.index < event.index).then(|| {
        format!(
            "{} has stopped waiting for {board}{setting}, and loses its memory",
            event.name
        )
    })
}

/// The sentence for a shutdown that has failed, if the same log entry has pulled the guest's plug.
fn pulled_plug_text(view: &ClusterView, event: &Event) -> Option<String> {
    let failure = match event.what {
        EventKind::ButtonIgnored => "did not power off in time",
        EventKind::ButtonMissing => "cannot react to its power button",
        _ => return None,
    };
    let is_end = |it: &Event| {
        matches!(it.what, EventKind::Leaving | EventKind::Left)
            && (it.guest, it.index) == (event.guest, event.index)
    };
    let board = view.board_name(event.board?);
    let is_pulled = view.state.events.iter().any(is_end);
    is_pulled.then(|| format!("{} {failure} on {board}, so its plug is pulled", event.name))
}

/// The sentence for a completed migration, if an earlier event still tells where the guest was.
fn migrated_text(view: &ClusterView, event: &Event) -> Option<String> {
    let to = event.board.filter(|_| event.what == EventKind::Handed)?;
    let is_arrival = |it: &&Event| {
        matches!(
            it.what,
            EventKind::Owned | EventKind::Handed | EventKind::Continued | EventKind::Ran
        ) && it.guest == event.guest
            && it.index < event.index
    };
    let from = view.state.events.iter().filter(is_arrival).last()?.board?;
    let [from, to] = [from, to].map(|it| view.board_name(it));
    Some(format!(
        "{} migrated from {from} to {to}{}",
        event.name,
        because(event)
    ))
}

/// Why it happened.
fn reason(event: &Event) -> &'static str {
    match event.what {
        EventKind::Founded if event.reason == Reason::Rebooted => {
            "a majority of its voters had lost their state in a restart or a disk failure"
        }
        EventKind::Moving | EventKind::Handed => words::migration_reason(event.reason),
        EventKind::Stayed => words::abort_reason(event.reason),
        EventKind::Unbacked => words::standby_loss(event.reason),
        _ => words::reason(event.reason),
    }
}

/// The end of an event's sentence, which says why it happened.
fn because(event: &Event) -> String {
    let why = match (event.what, event.reason) {
        (_, Reason::None) => return String::new(),
        (EventKind::Founded, Reason::Rebooted) | (EventKind::Stayed | EventKind::Unbacked, _) => {
            reason(event)
        }
        (EventKind::Vacated | EventKind::Seated, Reason::Rebooted) => {
            "the board had lost its votes in a reboot or a disk failure"
        }
        (_, Reason::Operator) => return format!(" ({})", words::cause(event.reason)),
        (EventKind::Moving | EventKind::Handed, why) => words::migration_cause(why),
        (_, why) => words::cause(why),
    };
    format!(": {why}")
}

/// The `reason` of a lost standby. Scripts compare these values, so they keep the released word "backup".
fn standby_loss_value(why: Reason) -> &'static str {
    match why {
        Reason::DestinationLost => "the backup's board left the cluster or no longer answered",
        Reason::DestinationRefused => "the backup's board had no memory for the copy",
        Reason::Busy => "the guest was being saved, or the stream to its backup was renewed",
        Reason::Drained => "the backup's board is being drained",
        Reason::Displaced => {
            "another guest needed the room on the backup's board, or is kept apart from it"
        }
        Reason::OldVolumes => "the copy of its volumes on the backup's board fell out of step",
        Reason::Operator => "the guest is no longer allowed on the backup's board",
        Reason::CannotMove => words::standby_loss(why),
        other => words::abort_reason(other),
    }
}

/// Whether the guest's own board was lost: only then the reason is that of a fence.
fn is_own_loss(event: &Event) -> bool {
    matches!(
        event.reason,
        Reason::Silent | Reason::Leaseless | Reason::Rebooted | Reason::Reformed
    )
}

fn service_text(event: &Event, service: &str, board: Option<&str>) -> String {
    let what = words::event(event.what);
    match (event.guest, board) {
        (Some(_), _) => format!("{} {what} in service {service}", event.name),
        (None, Some(board)) => format!("service {service} {what} {board}"),
        (None, None) => format!("service {service} {what}"),
    }
}

fn group_text(event: &Event, size: u8) -> String {
    let text = format!("group {} {}", event.name, words::event(event.what));
    match event.what {
        EventKind::GroupCreated | EventKind::GroupChanged | EventKind::GroupResized => {
            format!("{text}: its size is {size}")
        }
        _ => text,
    }
}

/// An event in words.
pub(super) fn text(event: &Event, board: Option<&str>, guest: Option<&str>) -> String {
    let what = words::event(event.what);
    let because = because(event);
    let cap = event.cap.filter(|cap| *cap > 0);
    if let (EventKind::Scaled, Some(guest), Some(cap)) = (event.what, guest, cap) {
        let on = board.map_or_else(String::new, |board| format!(" on {board}"));
        return format!("{guest} may use up to {cap} % of a core{on}{because}");
    }
    match (event.what, guest, board) {
        (EventKind::Founded, _, Some(board)) => match event.reason {
            Reason::Operator => format!("{what} again around {board}{because}"),
            Reason::Rebooted => format!("the cluster came back by itself around {board}{because}"),
            // Events that an earlier release has stored give this reason for both of the above.
            Reason::Reformed => format!("{what} again around {board}"),
            _ => format!("{what} by {board}{because}"),
        },
        (EventKind::ClusterResumed, _, Some(board)) => {
            format!("the cluster starts again after its shutdown, since {board} is back")
        }
        (EventKind::Continued, Some(guest), Some(board)) if event.reason == Reason::PoolFull => {
            format!("{guest} resumes from its standby on {board}")
        }
        (EventKind::Unbacked, Some(guest), Some(board)) if event.reason == Reason::StartFailed => {
            format!(
                "{guest} has lost its memory, and reboots: it could not resume from its standby on {board}"
            )
        }
        (EventKind::Unbacked, Some(guest), Some(board)) if is_own_loss(event) => {
            format!(
                "{guest} has lost its memory with {board}, and reboots, since no standby could take over{because}"
            )
        }
        (_, Some(guest), Some(board)) => {
            format!("{guest} {what} {board}{because}")
        }
        (_, subject, None) | (_, None, subject) => {
            format!("{} {what}{because}", subject.unwrap_or("the cluster"))
        }
    }
}

/// The events in the cluster state, the oldest first.
pub(crate) fn records(view: &ClusterView) -> Vec<EventRecord> {
    let events = view.state.events.iter();
    events.map(|event| EventRecord::of(view, event)).collect()
}
