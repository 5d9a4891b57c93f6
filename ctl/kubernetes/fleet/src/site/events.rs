//! Turns a cluster's events into those of Kubernetes.

use hearth_client::events::EventRecord;
use hearth_client::ids::ReasonId;
use hearth_client::managed::Subject;

use crate::{Event, Now, Reference};

/// The kinds that only lead up to another, or that echo each command of the operator.
const UNREMARKABLE: [&str; 5] = ["created", "revised", "started", "owned", "leaving"];
/// The kinds that mean trouble whatever their reason.
const WARNINGS: [&str; 7] = [
    "fenced",
    "stayed",
    "outofstep",
    "unhealthy",
    "continued",
    "buttonignored",
    "buttonmissing",
];

/// The guest or service that an event concerns.
pub fn subject(record: &EventRecord) -> Option<Subject> {
    let guest = record.guest.clone().map(Subject::Guest);
    guest.or(record.service.clone().map(Subject::Service))
}

/// The event for a record, unless it is not worth a write.
pub fn event(record: &EventRecord, regarding: Reference, now: Now) -> Option<Event> {
    if UNREMARKABLE.contains(&record.what.as_str()) {
        return None;
    }
    let is_failure = matches!(
        record.reason_id,
        Some(
            ReasonId::Silent
                | ReasonId::Leaseless
                | ReasonId::StartFailed
                | ReasonId::Crashed
                | ReasonId::Hung
                | ReasonId::NoImage
                | ReasonId::NoVolume
                | ReasonId::OldVolumes
                | ReasonId::PoolFull
        )
    );
    let mut letters = record.what.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    Some(Event {
        regarding,
        reason: first.into_iter().chain(letters).collect(),
        message: record.text.clone(),
        is_warning: is_failure || WARNINGS.contains(&record.what.as_str()),
        unix_ms: record.unix_ms.unwrap_or(now.unix_ms),
        serial: record.index,
    })
}
