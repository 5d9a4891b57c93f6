//! Chooses the schedule's next chore from what is due. It does no I/O.
//!
//! The cluster state says what is due, so nothing here has to outlast a restart. This only keeps a chore that stays
//! due, because its outcome could not be recorded, from running in a loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hearth_client::backup_schedule::Due;

/// The pause before a chore is repeated. It doubles for as long as the chore stays due.
const FIRST_PAUSE: Duration = Duration::from_mins(1);
const LONGEST_PAUSE: Duration = Duration::from_hours(1);
/// The least time between two prunes, since each reads the repositories' whole index.
const PRUNE_INTERVAL: Duration = Duration::from_hours(6);

/// One task of the schedule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    /// Back up this guest.
    Backup(String),
    /// Remove the backups that the retention does not keep.
    Prune,
    /// Try a restore of this guest.
    Trial(String),
    /// Read a part of the repositories back.
    Verify,
}

/// What the schedule remembers. Times are by the monotonic clock.
#[derive(Default)]
pub struct Agenda {
    /// When each chore that is still due has last ended, and the pause from then on.
    pauses: BTreeMap<Chore, (Duration, Duration)>,
    /// The chores that have had their turn. They get the next when no other is due.
    round: BTreeSet<Chore>,
    /// Whether a backup has succeeded since the last prune.
    needs_prune: bool,
    pruned_at: Option<Duration>,
}

impl Agenda {
    /// Backups come first, but a guest that is always due starves no other chore.
    pub fn next(&mut self, due: Due, is_verification_due: bool, now: Duration) -> Option<Chore> {
        let may_prune =
            self.needs_prune && self.pruned_at.is_none_or(|it| now >= it + PRUNE_INTERVAL);
        let backups = due.backups.into_iter().map(Chore::Backup);
        let trials = due.trials.into_iter().map(Chore::Trial);
        let mut due: Vec<_> = backups
            .chain(may_prune.then_some(Chore::Prune))
            .chain(trials)
            .chain(is_verification_due.then_some(Chore::Verify))
            .collect();
        self.pauses.retain(|chore, _| due.contains(chore));
        due.retain(|it| {
            self.pauses
                .get(it)
                .is_none_or(|(ended, pause)| now >= *ended + *pause)
        });
        if due.iter().all(|it| self.round.contains(it)) {
            self.round.clear();
        }
        due.into_iter().find(|it| !self.round.contains(it))
    }

    pub fn record(&mut self, chore: Chore, has_succeeded: bool, now: Duration) {
        match chore {
            Chore::Backup(_) => self.needs_prune |= has_succeeded,
            // One that has failed is repeated after later backups.
            Chore::Prune => (self.needs_prune, self.pruned_at) = (false, Some(now)),
            Chore::Trial(_) | Chore::Verify => {}
        }
        let pause = self
            .pauses
            .get(&chore)
            .map_or(FIRST_PAUSE, |it| LONGEST_PAUSE.min(2 * it.1));
        self.round.insert(chore.clone());
        self.pauses.insert(chore, (now, pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(backups: &[&str], trials: &[&str]) -> Due {
        let names = |it: &[&str]| it.iter().map(ToString::to_string).collect();
        Due {
            backups: names(backups),
            trials: names(trials),
        }
    }

    /// Runs all that is due in that minute.
    fn run(agenda: &mut Agenda, due: &Due, minute: u64, succeeds: bool) -> Vec<Chore> {
        let now = Duration::from_mins(minute);
        let step = || {
            let chore = agenda.next(due.clone(), false, now)?;
            agenda.record(chore.clone(), succeeds, now);
            Some(chore)
        };
        std::iter::from_fn(step).collect()
    }

    #[test]
    fn backups_are_followed_by_one_prune_and_then_by_trials() {
        let (agenda, db) = (&mut Agenda::default(), || Chore::Backup("db".into()));
        assert_eq!(
            run(agenda, &due(&["db", "web"], &["db"]), 0, true),
            [
                db(),
                Chore::Backup("web".into()),
                Chore::Prune,
                Chore::Trial("db".into())
            ]
        );
        assert_eq!(run(agenda, &due(&["db"], &[]), 60, true), [db()]);
        assert_eq!(run(agenda, &due(&[], &[]), 360, true), [Chore::Prune]);
        assert_eq!(run(agenda, &due(&[], &[]), 999, true), []);
    }

    #[test]
    fn backups_that_outlast_their_interval_take_turns_with_the_rest() {
        let (mut agenda, due) = (Agenda::default(), due(&["a", "b", "c"], &["a"]));
        let mut step = |hour| {
            let chore = agenda
                .next(due.clone(), false, Duration::from_hours(hour))
                .unwrap();
            agenda.record(chore.clone(), true, Duration::from_hours(hour + 1));
            chore
        };
        assert_eq!((0..5).map(&mut step).collect::<BTreeSet<_>>().len(), 5);
    }

    #[test]
    fn a_chore_that_stays_due_is_repeated_ever_more_slowly_and_prunes_nothing() {
        let (agenda, due) = (&mut Agenda::default(), due(&["db"], &[]));
        let minutes: Vec<_> = (0..200)
            .filter(|it| run(agenda, &due, *it, false).len() == 1)
            .collect();
        assert_eq!(minutes, [0, 1, 3, 7, 15, 31, 63, 123, 183]);
    }
}
