//! The cluster's recent history, as a [`list`] or an [`EventStream`].
//!
//! `record` describes the events in the cluster state, and `reported` adds those that only a board knows.

mod record;
mod reported;
mod resyncs;
#[cfg(test)]
mod tests;

use std::time::Duration;

use cluster_proto::ids::Era;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Client, ClusterView, Result};
use reported::ReportedEvents;

pub use record::EventRecord;
pub(crate) use record::{happened_at, records};

/// How long to wait for the cluster to timestamp its newest events, and the pause between polls meanwhile.
const DATING_TIMEOUT: Duration = Duration::from_secs(3);

const DATING_PAUSE: Duration = Duration::from_millis(100);

/// The events that the cluster remembers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EventList {
    /// The events, the oldest first.
    pub events: Vec<EventRecord>,
    /// Whether others lie outside the requested period.
    #[serde(default)]
    pub filtered: bool,
}

/// A range of time. The default is unbounded.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Period {
    /// The start, in milliseconds since 1970.
    pub since: Option<u64>,
    /// The inclusive end, in milliseconds since 1970.
    pub until: Option<u64>,
}

impl Period {
    /// Keeps the events of this period. An event without a time counts as old if a dated one follows it, and as having
    /// just happened otherwise.
    fn select(self, mut events: Vec<EventRecord>) -> Vec<EventRecord> {
        if let Some(since) = self.since {
            let older = events
                .iter()
                .rposition(|it| it.unix_ms.is_some_and(|at| at < since));
            let dated = events.iter().position(|it| it.unix_ms.is_some());
            let first = older
                .map(|older| older + 1)
                .or(dated)
                .unwrap_or(events.len());
            events.drain(..first);
        }
        if let Some(until) = self.until {
            let newer = events
                .iter()
                .position(|it| it.unix_ms.is_some_and(|at| at > until));
            let dated = events.iter().rposition(|it| it.unix_ms.is_some());
            let end = newer.or(dated.map(|dated| dated + 1));
            events.truncate(end.unwrap_or(events.len()));
        }
        events
    }
}

/// Returns the events of a period.
///
/// # Errors
/// No board answers.
pub fn list(client: &mut Client, period: Period) -> Result<EventList> {
    let view = dated_view(client)?;
    let all = records(&view);
    let count = all.len();
    let mut events = period.select(all);
    let filtered = events.len() < count;
    ReportedEvents::default().merge(client, &view, period, &mut events)?;
    Ok(EventList { events, filtered })
}

/// Returns each event once, as it happens.
#[derive(Default)]
pub struct EventStream {
    period: Period,
    has_started: bool,
    deduplicator: Deduplicator,
    reported: ReportedEvents,
}

impl EventStream {
    /// A stream that starts at that time, in milliseconds since 1970, or with the oldest event.
    pub fn since(since: Option<u64>) -> Self {
        Self {
            period: Period { since, until: None },
            ..Self::default()
        }
    }

    /// Returns the events since the last call.
    ///
    /// # Errors
    /// No board answers. The stream stays usable.
    pub fn poll(&mut self, client: &mut Client) -> Result<Vec<EventRecord>> {
        let view = if self.has_started {
            client.view()?
        } else {
            dated_view(client)?
        };
        Ok(self.poll_view(client, &view))
    }

    /// Like [`poll`](Self::poll), for a caller that has a view already.
    pub fn poll_view(&mut self, client: &mut Client, view: &ClusterView) -> Vec<EventRecord> {
        let (events, seen) = match std::mem::replace(&mut self.has_started, true) {
            false => (
                self.deduplicator.begin(self.period.select(records(view))),
                None,
            ),
            true => (
                self.deduplicator.dated(records(view)),
                Some(view.unix_ms / 1_000),
            ),
        };
        let mut events = self.deduplicator.take(view.era, events, seen);
        // A board that cannot be asked now is asked again at the next poll.
        let _ = self.reported.merge(client, view, self.period, &mut events);
        stamped(events, seen)
    }
}

/// Whether the leader has yet to date the newest events. It does so a moment after the last of them, and after a
/// power cut only when it has been told the time, perhaps by this very command.
fn awaits_date(view: &ClusterView) -> bool {
    let newest = view.state.events.iter().last().map(|event| event.index);
    let dated = view.state.timestamps.iter().last().map(|mark| mark.index);
    view.leader.is_some() && newest > dated
}

/// Takes a view once the newest events have their time, or after [`DATING_TIMEOUT`].
fn dated_view(client: &mut Client) -> Result<ClusterView> {
    let mut view = client.view()?;
    let until = client.deadline(DATING_TIMEOUT);
    while awaits_date(&view) && !until.has_passed() {
        client.sleep(DATING_PAUSE);
        view = client.view()?;
    }
    Ok(view)
}

/// Separates new events from those that a stream has already returned.
#[derive(Default)]
struct Deduplicator {
    era: Era,
    /// The log index and text of the last event returned.
    newest: Option<(u64, String)>,
    /// The log index of the newest event that had no time at the previous poll.
    undated: u64,
}

impl Deduplicator {
    /// Accepts the events of the first poll, with or without a time.
    fn begin(&mut self, events: Vec<EventRecord>) -> Vec<EventRecord> {
        self.undated = events.last().map_or(0, |event| event.index);
        events
    }

    /// Holds undated events back for one poll, since the cluster is about to timestamp them.
    fn dated(&mut self, mut events: Vec<EventRecord>) -> Vec<EventRecord> {
        let newest = events.last().filter(|event| event.unix_ms.is_none());
        let newest = newest.map_or(0, |event| event.index);
        let shown = std::mem::replace(&mut self.undated, newest);
        let is_due = |event: &EventRecord| event.unix_ms.is_some() || event.index <= shown;
        let end = events.iter().rposition(is_due).map_or(0, |last| last + 1);
        events.truncate(end);
        events
    }

    /// Keeps the events that are new. In a new era all are, since log indexes start over.
    fn take(&mut self, era: Era, events: Vec<EventRecord>, now: Option<u64>) -> Vec<EventRecord> {
        if self.era != era {
            (self.era, self.newest) = (era, None);
        }
        let newest = self.newest.clone();
        let last = events.last().map(|event| (event.index, event.text.clone()));
        self.newest = last.or(newest.clone());
        let Some((index, text)) = newest else {
            return stamped(events, now);
        };
        // One log entry can cause several events, so the index alone does not identify the last one.
        let is_last = |event: &EventRecord| event.index == index && event.text == text;
        let new = match events.iter().rposition(is_last) {
            Some(at) => events.into_iter().skip(at + 1).collect(),
            None => {
                let later = |event: &EventRecord| event.index > index;
                events.into_iter().filter(later).collect()
            }
        };
        stamped(new, now)
    }
}

fn stamped(mut events: Vec<EventRecord>, now: Option<u64>) -> Vec<EventRecord> {
    for event in &mut events {
        event.seen = now;
    }
    events
}
