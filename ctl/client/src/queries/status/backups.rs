//! Each guest's last backup and last tried restore, from the cluster state and the configuration's schedule.
//!
//! They are among the [details](super::StatusDetails), which `up` and `upgrade` do not judge by. So no trouble with
//! a backup holds up either.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{BackupRecord, TrialOutcome, Verification};
use hearth_pack::Size;
use hearth_pack::backup::{BackupConfig, Schedule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::ClusterStatus;
use crate::base::clock::rough_duration;
use crate::base::ids::{TroubleId, identifiers};
use crate::operations::backup_schedule::REPAIR_ADVICE;
use crate::operations::backup_schedule::{is_overdue, is_scheduled};
use crate::{ClusterView, Phrase, Text};

static RESTORE_FIRST: Phrase = Phrase::new(|| {
    text!(
        "this cluster has made no backup yet. If it replaces a lost cluster or SD card, run \
                             `hearth backup restore --all` before anything else"
    )
});

identifiers! {
    /// How a tried restore has ended.
    TrialId {
        Passed = "passed",
        Failed = "failed",
        /// The cluster had no memory or space to spare, or it was cancelled.
        Skipped = "skipped",
    }
}

/// How a guest's backups are going. Times are in seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastBackup {
    /// The schedule as the configuration has it; `null` if this configuration does not back the guest up.
    pub schedule: Option<String>,
    /// The moment that the last good backup holds; `null` also while its repository is damaged.
    pub time: Option<u64>,
    /// When the last attempt has failed, if none has succeeded since.
    pub failed: Option<u64>,
    /// Whether the last good backup is too old for the schedule.
    pub overdue: bool,
    /// When a restore was last tried.
    pub trial_time: Option<u64>,
    /// How that has ended. Only a trial that passes clears a failure.
    pub trial: Option<TrialId>,
    /// When a trial last passed.
    pub trial_passed: Option<u64>,
}

impl LastBackup {
    /// `None` for a guest that neither has backups nor is meant to.
    fn new(schedule: Option<Schedule>, record: &BackupRecord, now: u64) -> Option<Self> {
        let time = |seconds: u32| (seconds != 0).then_some(u64::from(seconds));
        (schedule.is_some() || record.succeeded_at != 0).then(|| Self {
            schedule: schedule.map(|it| it.to_string()),
            time: time(record.succeeded_at),
            failed: time(record.failed_at),
            overdue: schedule.is_some_and(|it| is_overdue(it, record, now)),
            trial_time: time(record.trial_at),
            trial: match record.trial {
                TrialOutcome::None => None,
                TrialOutcome::Passed => Some(TrialId::Passed),
                TrialOutcome::Failed => Some(TrialId::Failed),
                TrialOutcome::Skipped => Some(TrialId::Skipped),
            },
            trial_passed: time(match record.trial {
                TrialOutcome::Passed => record.trial_at,
                _ => record.trial_passed_at,
            }),
        })
    }

    /// True if the last attempt has failed, and the guest is still meant to be backed up.
    pub fn is_failing(&self) -> bool {
        self.schedule.is_some() && self.failed.is_some()
    }

    /// How the last trial has ended, unless it has passed or the guest is no longer meant to be backed up.
    pub fn unpassed_trial(&self) -> Option<TrialId> {
        self.trial
            .filter(|it| self.schedule.is_some() && *it != TrialId::Passed)
    }

    fn overdue_text(&self, guest: &str, now: u64) -> Text {
        let what = match self.time {
            None => "it has no backup".into(),
            Some(time) if time > now => {
                "its last backup is dated in the future, so a clock is or was wrong".into()
            }
            Some(time) => format!(
                "its last good backup is {} old",
                rough_duration((now - time) * 1_000)
            ),
        };
        let run = advice!("hearth backup run {guest}");
        let remedy = match self.failed {
            Some(_) => text!("the last attempt has failed, and {run} shows why"),
            None => text!("{run} makes one, and `hearth serve` keeps the schedule"),
        };
        text!("{what}: {remedy}")
    }
}

/// Says how much of the backups the schedule has read back, and since when.
fn verification_note(record: &Verification, now: u64) -> Option<Text> {
    let age = |time: u32| rough_duration(now.saturating_sub(time.into()) * 1_000);
    let mut text = text!(
        "{} % of the backups' data ({}) has been read back and verified in the last {}",
        record.parts * 100 / Verification::PARTS,
        Size(u64::from(record.mib) << 20),
        age(record.round_began_at)
    );
    if ![0, record.round_began_at].contains(&record.complete_since) {
        text += &format!(", and all of it in the last {}", age(record.complete_since));
    }
    (record.round_began_at != 0).then_some(text)
}

impl ClusterStatus {
    /// Adds the guests' backups as of `now`, in seconds since 1970. One that has merely failed is a note until it is
    /// overdue.
    pub(super) fn add_backups(&mut self, view: &ClusterView, config: &BackupConfig, now: u64) {
        let damage_at = u64::from(view.state.backup_damage_at);
        let mut troubles = Vec::new();
        if damage_at != 0 && !config.repositories().is_empty() {
            let text = text!(
                "a repository is damaged, so earlier backups may not restore: {REPAIR_ADVICE}"
            );
            self.add_trouble(TroubleId::BackupDamaged.with(text));
        }
        if damage_at == 0 && !config.repositories().is_empty() {
            self.notes
                .extend(verification_note(&view.state.verification(), now));
        }
        for row in &mut self.guests {
            let (id, name) = (GuestId(row.number), &row.name);
            let policy = config
                .policy(name)
                .filter(|_| is_scheduled(&view.state, id));
            let record = view.state.backup_record(id);
            row.last_backup = LastBackup::new(policy.map(|it| it.schedule), &record, now);
            if policy.is_some()
                && record.trial == TrialOutcome::Passed
                && record.trial_passed_at != record.trial_at
            {
                self.notes.push(text!(
                    "the last trial restore of {name} was partial, since its backup exceeds `verify_budget`"
                ));
            }
            let Some(last) = &mut row.last_backup else {
                continue;
            };
            if last.overdue {
                let text = last.overdue_text(name, now);
                troubles.push((name.clone(), TroubleId::BackupOverdue.with(text)));
            } else if last.is_failing() {
                let run = advice!("hearth backup run {name}");
                self.notes.push(text!(
                    "the last backup of {name} has failed: {run} shows why"
                ));
            }
            if last.unpassed_trial() == Some(TrialId::Failed) {
                let retry = advice!("hearth backup try {name}");
                let text = text!(
                    "the trial restore of its backup has failed: {retry} shows why, and tries again"
                );
                // A guest that gives no sign of having booted can never pass, and must not stay a trouble for that.
                match policy.is_some_and(|it| it.trial.interval.is_some()) {
                    true => troubles.push((name.clone(), TroubleId::TrialFailed.with(text))),
                    false => self.notes.push(text!("guest {name}: {text}")),
                }
            }
            last.time = last.time.filter(|it| *it > damage_at);
        }
        // The cluster cannot know what the repository holds, and a backup of an empty guest would become the newest.
        let backups = || self.guests.iter().flat_map(|it| &it.last_backup);
        if damage_at == 0 && backups().any(|it| it.overdue) && backups().all(|it| it.time.is_none())
        {
            self.notes.push(Text::from(&RESTORE_FIRST));
        }
        for (guest, trouble) in troubles {
            self.add_guest_trouble(&guest, trouble);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u32 = 1_800_000_000;
    const DAY: u32 = 86_400;

    fn last(schedule: Option<&str>, succeeded_at: u32, failed_at: u32) -> Option<LastBackup> {
        let record = BackupRecord {
            succeeded_at,
            failed_at,
            trial: TrialOutcome::Failed,
            ..BackupRecord::NONE
        };
        LastBackup::new(
            schedule.map(|it| Schedule::parse(it).unwrap()),
            &record,
            NOW.into(),
        )
    }

    #[test]
    fn an_overdue_backup_says_what_to_do() {
        for (succeeded_at, failed_at, expected) in [
            (0, 0, "it has no backup: `hearth backup run db` makes one"),
            (
                NOW - 3 * DAY,
                NOW,
                "is 3 days old: the last attempt has failed",
            ),
            (NOW + DAY, 0, "is dated in the future"),
        ] {
            let last = last(Some("03:00"), succeeded_at, failed_at).unwrap();
            assert!(
                last.overdue && last.overdue_text("db", NOW.into()).contains(expected),
                "{expected}"
            );
        }
        assert!(!last(Some("03:00"), NOW - DAY, NOW).unwrap().overdue);
    }

    #[test]
    fn nothing_is_wrong_with_a_guest_that_is_no_longer_backed_up() {
        assert_eq!(last(None, 0, NOW), None);
        let last = last(None, NOW - 99 * DAY, NOW).unwrap();
        assert!(
            last.time.is_some()
                && !last.overdue
                && !last.is_failing()
                && last.unpassed_trial().is_none()
        );
    }
}
