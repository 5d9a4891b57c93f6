//! Damage as events. It is not in the cluster state, so each board is asked, and the answers are merged by time.

use std::collections::BTreeSet;

use hearth_common::report::Failure;

use super::super::damage::{self, Damage};
use super::super::session::{Look, Session};
use super::super::when::{self, Local};
use super::{Period, Told};

/// Asks boards for damage, and returns each finding once.
#[derive(Default)]
pub struct DamageEvents {
    /// The findings that were returned: board, number, and time by the board's clock.
    seen: BTreeSet<(String, u32, u64)>,
}

impl DamageEvents {
    /// Adds the new findings of that period to `events`.
    ///
    /// # Errors
    /// The network is broken.
    pub(super) fn merge(
        &mut self,
        session: &mut Session,
        look: &Look,
        period: Period,
        events: &mut Vec<Told>,
    ) -> Result<(), Failure> {
        let local = Local::now();
        let boards = damage::ask_all(session, look)?;
        for damage in boards.into_iter().flat_map(|(_, it)| it.findings) {
            let key = (
                damage.board.clone(),
                damage.finding.number,
                damage.finding.at.0,
            );
            let within = period.since.unwrap_or(0)..=period.until.unwrap_or(u64::MAX);
            if self.seen.insert(key) && within.contains(&damage.at) {
                let is_later = |event: &Told| event.at.is_some_and(|at| at > damage.at);
                let place = events.iter().position(is_later).unwrap_or(events.len());
                events.insert(place, event(look, &damage, &local));
            }
        }
        Ok(())
    }
}

fn event(look: &Look, damage: &Damage, local: &Local) -> Told {
    // No log entry made it happen. It gets the index of the event before it, so that indexes never go back.
    let indexes = look.ledger.events.iter().map(|event| event.index);
    let is_earlier = |index: &_| super::happened_at(look, *index).is_none_or(|at| at <= damage.at);
    Told {
        index: indexes
            .take_while(is_earlier)
            .last()
            .map_or(0, |index| index.0),
        what: "damaged".into(),
        reason: damage.outcome,
        board: Some(damage.board.clone()),
        guest: damage.guest.clone(),
        epoch: 0,
        cap_percent: None,
        text: damage.to_string(),
        time: Some(when::rfc3339(damage.at)),
        seen: None,
        at: Some(damage.at),
        when: local.show(damage.at),
    }
}
