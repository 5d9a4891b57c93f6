//! Events that are not in the cluster state: damage and alerts. Each board is asked for its own, and the answers are
//! merged by time.

use std::collections::BTreeSet;

use hearth_common::report::Failure;

use super::super::session::{ClusterView, Session};
use super::super::when::{self, LocalTime};
use super::super::{alerts, damage};
use super::{EventRecord, Period};

/// Asks boards what they have to report, and returns each report once.
#[derive(Default)]
pub struct ReportedEvents {
    /// The reports that were returned: board, what tells it from others of that time, and time by the board's clock.
    seen: BTreeSet<(String, String, u64)>,
}

impl ReportedEvents {
    /// Adds the new reports of that period to `events`.
    ///
    /// # Errors
    /// The network is broken.
    pub(super) fn merge(
        &mut self,
        client: &mut Session,
        view: &ClusterView,
        period: Period,
        events: &mut Vec<EventRecord>,
    ) -> Result<(), Failure> {
        let within = period.since.unwrap_or(0)..=period.until.unwrap_or(u64::MAX);
        let mut add = |key, event: EventRecord| {
            if self.seen.insert(key) && event.at.is_some_and(|at| within.contains(&at)) {
                let slot = events.iter().position(|it| it.at > event.at);
                events.insert(slot.unwrap_or(events.len()), event);
            }
        };
        let boards = damage::ask_all(client, view)?;
        for damage in boards.into_iter().flat_map(|(_, it)| it.findings) {
            let event = EventRecord {
                what: "damaged".into(),
                reason: damage.outcome,
                guest: damage.guest.clone(),
                ..event(view, &damage.board, damage.at, damage.to_string())
            };
            let finding = &damage.finding;
            add(
                (damage.board, finding.number.to_string(), finding.at.0),
                event,
            );
        }
        for alert in alerts::ask_all(client, view)? {
            let board = &alert.board;
            let raised = ("alert", alert.raised, alert.to_string());
            let cleared = alert.cleared.map(|at| {
                // The advice behind the colon is no longer needed.
                let what = alert.text.rsplit_once(": ").map_or(&*alert.text, |it| it.0);
                ("cleared", at, format!("{board}: no longer so: {what}"))
            });
            for (what, at, text) in [raised].into_iter().chain(cleared) {
                let key = (board.clone(), text.clone(), at.on_board.0);
                let event = EventRecord {
                    what: what.into(),
                    ..event(view, board, at.unix_ms, text)
                };
                add(key, event);
            }
        }
        Ok(())
    }
}

/// An event of that board at `at`, in milliseconds since 1970.
fn event(view: &ClusterView, board: &str, at: u64, text: String) -> EventRecord {
    // No log entry made it happen. It gets the index of the event before it, so that indexes never go back.
    let indexes = view.state.events.iter().map(|event| event.index);
    let is_earlier = |index: &_| super::happened_at(view, *index).is_none_or(|it| it <= at);
    EventRecord {
        index: indexes
            .take_while(is_earlier)
            .last()
            .map_or(0, |index| index.0),
        what: String::new(),
        reason: "",
        board: Some(board.into()),
        guest: None,
        service: None,
        group: None,
        size: None,
        epoch: 0,
        cap_percent: None,
        text,
        time: Some(when::rfc3339(at)),
        seen: None,
        at: Some(at),
        when: LocalTime::now().show(at),
    }
}
