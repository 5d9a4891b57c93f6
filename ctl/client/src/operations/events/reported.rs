//! Events that are not in the cluster state: damage and alerts. Each board is asked for its own, and the answers are
//! merged by time.

use std::collections::BTreeSet;

use super::Period;
use super::record::EventRecord;
use crate::base::clock::rfc3339;
use crate::operations::boards::{alerts, damage};
use crate::{Client, ClusterView, Result};

/// Asks boards what they have to report, and returns each report once.
#[derive(Default)]
pub struct ReportedEvents {
    /// The reports that were returned: board, what tells it from others of that time, and time by the board's clock.
    seen: BTreeSet<(String, String, u64)>,
}

impl ReportedEvents {
    /// Adds the new reports of that period to `events`.
    pub(super) fn merge(
        &mut self,
        client: &mut Client,
        view: &ClusterView,
        period: Period,
        events: &mut Vec<EventRecord>,
    ) -> Result<()> {
        let within = period.since.unwrap_or(0)..=period.until.unwrap_or(u64::MAX);
        let mut add = |key, event: EventRecord| {
            if self.seen.insert(key) && event.unix_ms.is_some_and(|at| within.contains(&at)) {
                let slot = events.iter().position(|it| it.unix_ms > event.unix_ms);
                events.insert(slot.unwrap_or(events.len()), event);
            }
        };
        let boards = damage::ask_all(client, view)?;
        for damage in boards.into_iter().flat_map(|(_, it)| it.findings) {
            let event = EventRecord {
                what: "damaged".into(),
                reason: damage.outcome.to_string(),
                guest: damage.guest.clone(),
                ..event(view, &damage.board, damage.unix_ms, damage.to_string())
            };

            add(
                (damage.board, damage.number.to_string(), damage.on_board.0),
                event,
            );
        }
        for alert in alerts::ask_all(client, view)? {
            let board = &alert.board;
            if let Some(reason) = alert.restart_reason() {
                let mut text = format!("{board} {}", alert.text);
                if !matches!(reason, "ordered" | "power" | "unknown") {
                    text += &text!("; see `hearth board log {board} --previous`");
                }
                let key = (board.clone(), text.clone(), alert.raised.on_board.0);
                let event = EventRecord {
                    what: "booted".into(),
                    reason: reason.into(),
                    ..event(view, board, alert.raised.unix_ms, text)
                };
                add(key, event);
                continue;
            }
            let raised = ("alert", alert.raised, alert.to_string());
            let cleared = alert.cleared.map(|at| {
                // The advice behind the colon is no longer needed.
                let what = alert.text.rsplit_once(": ").map_or(&*alert.text, |it| it.0);
                ("cleared", at, format!("{board}: resolved: {what}"))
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
        board: Some(board.into()),
        text,
        time: Some(rfc3339(at)),
        unix_ms: Some(at),
        ..EventRecord::default()
    }
}
