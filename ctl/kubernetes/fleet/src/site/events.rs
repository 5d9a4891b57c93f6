//! Turns a cluster's events into those of Kubernetes.

use std::collections::BTreeSet;

use hearth_client::events::EventRecord;
use hearth_client::ids::ReasonId;
use hearth_client::managed::Subject;

use crate::resources::Kind;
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

/// Picks the records that are worth a write.
#[derive(Default)]
pub struct EventFilter {
    /// The guests that were created, and to which nothing remarkable has happened since.
    new_guests: BTreeSet<String>,
}

impl EventFilter {
    /// The event for the next record, if it gets one. The smooth first start of a placed guest does not, since its
    /// status tells of that.
    pub fn pass(&mut self, record: &EventRecord, regarding: Reference, now: Now) -> Option<Event> {
        let what = record.what.as_str();
        let guest = record.guest.as_deref();
        if what == "created" {
            self.new_guests.extend(guest.map(String::from));
        }
        if UNREMARKABLE.contains(&what) {
            return None;
        }
        let is_new = guest.is_some_and(|it| self.new_guests.remove(it));
        let is_first_start = is_new && what == "ran" && regarding.kind == Kind::Placement;
        (!is_first_start).then(|| event(record, regarding, now))
    }
}

fn event(record: &EventRecord, regarding: Reference, now: Now) -> Event {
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
                | ReasonId::DiskFailed
        )
    );
    let mut letters = record.what.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    Event {
        regarding,
        reason: first.into_iter().chain(letters).collect(),
        message: record.text.clone(),
        is_warning: is_failure || WARNINGS.contains(&record.what.as_str()),
        unix_ms: record.unix_ms.unwrap_or(now.unix_ms),
        serial: record.index,
    }
}
