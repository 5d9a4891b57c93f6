//! Each guest's last backup and last tried restore, from the cluster state and the configuration's schedule.
//!
//! They are among the [details](super::StatusDetails), which `up` and `upgrade` do not judge by. So no trouble with
//! a backup holds up either.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{
    BackupRecord, TrialOutcome, Verification, VerificationOutcome, Wanted,
};
use hearth_pack::Size;
use hearth_pack::backup::{BackupConfig, Schedule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::ClusterStatus;
use crate::base::clock::rough_duration;
use crate::base::ids::{TroubleId, identifiers};
use crate::operations::backup_schedule::REPAIR_ADVICE;
use crate::operations::backup_schedule::{is_overdue, is_scheduled, record_under};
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
        /// It booted, but its app needs a share or the network, and so was not judged.
        BootedOnly = "booted_only",
    }
}

identifiers! {
    /// How the reading back of backups has ended.
    VerificationId {
        /// All that was read is right.
        Sound = "sound",
        Damaged = "damaged",
        /// A repository could not be read to the end, which proves nothing about it.
        Incomplete = "incomplete",
    }
}

/// How much of the backups the schedule has read back. Times are in seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupVerification {
    /// When it was last attempted.
    pub time: u64,
    /// How that has ended; `null` if an earlier release made the attempt.
    pub outcome: Option<VerificationId>,
    /// When the current round began.
    pub since: Option<u64>,
    /// How much of the repositories that round has read, from 0 to 100.
    pub percent: u16,
    /// About how many bytes that is.
    pub read_bytes: u64,
    /// When the last round that read everything began.
    pub complete_since: Option<u64>,
}

/// A time in a record, unless it is zero.
fn recorded(seconds: u32) -> Option<u64> {
    (seconds != 0).then_some(seconds.into())
}

impl BackupVerification {
    fn new(record: &Verification) -> Option<Self> {
        Some(Self {
            time: recorded(record.attempted_at)?,
            outcome: match record.outcome {
                VerificationOutcome::None => None,
                VerificationOutcome::Sound => Some(VerificationId::Sound),
                VerificationOutcome::Damaged => Some(VerificationId::Damaged),
                VerificationOutcome::Incomplete => Some(VerificationId::Incomplete),
            },
            since: recorded(record.round_began_at),
            percent: record.parts * 100 / Verification::PARTS,
            read_bytes: u64::from(record.mib) << 20,
            complete_since: recorded(record.complete_since),
        })
    }

    fn notes(&self, now: u64) -> impl Iterator<Item = Text> + use<> {
        let age = |time: u64| rough_duration(now.saturating_sub(time) * 1_000);
        let progress = self.since.map(|since| {
            let mut text = text!(
                "{} % of the backups' data ({}) has been read back and verified in the last {}",
                self.percent,
                Size(self.read_bytes),
                age(since)
            );
            if let Some(complete) = self.complete_since.filter(|it| *it != since) {
                text += &format!(", and all of it in the last {}", age(complete));
            }
            text
        });
        let failure = (self.outcome == Some(VerificationId::Incomplete)).then(|| {
            text!("the last verification of the backups could not finish: `hearth backup verify --all` shows why")
        });
        progress.into_iter().chain(failure)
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
    /// Whether the last trial that booted fetched only a sample of the backup, and took the rest from a board.
    #[serde(default)]
    pub trial_partial: bool,
}

impl LastBackup {
    /// `None` for a guest that neither has backups nor is meant to.
    fn new(schedule: Option<Schedule>, record: &BackupRecord, now: u64) -> Option<Self> {
        (schedule.is_some() || record.succeeded_at != 0).then(|| Self {
            schedule: schedule.map(|it| it.to_string()),
            time: recorded(record.succeeded_at),
            failed: recorded(record.failed_at),
            overdue: schedule.is_some_and(|it| is_overdue(it, record, now)),
            trial_time: recorded(record.trial_at),
            trial: match record.trial {
                TrialOutcome::None => None,
                TrialOutcome::Passed => Some(TrialId::Passed),
                TrialOutcome::Failed => Some(TrialId::Failed),
                TrialOutcome::Skipped => Some(TrialId::Skipped),
                TrialOutcome::BootedOnly => Some(TrialId::BootedOnly),
            },
            trial_passed: recorded(record.trial_passed_at),
            trial_partial: record.is_trial_partial,
        })
    }

    /// True if the last attempt has failed, and the guest is still meant to be backed up.
    pub fn is_failing(&self) -> bool {
        self.schedule.is_some() && self.failed.is_some()
    }

    /// How the last trial has ended, unless it has booted or the guest is no longer meant to be backed up.
    pub fn unpassed_trial(&self) -> Option<TrialId> {
        self.trial.filter(|it| {
            self.schedule.is_some() && ![TrialId::Passed, TrialId::BootedOnly].contains(it)
        })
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
        if !config.repositories().is_empty() {
            self.backup_verification = BackupVerification::new(&view.state.verification());
        }
        if let Some(verification) = self.backup_verification.as_ref().filter(|_| damage_at == 0) {
            self.notes.extend(verification.notes(now));
        }
        for row in &mut self.guests {
            let (id, name) = (GuestId(row.number), &row.name);
            let policy = config
                .policy(name)
                .filter(|_| is_scheduled(&view.state, id));
            let record = view.state.backup_record(id);
            let record = policy.map_or(record, |it| record_under(it, record));
            row.last_backup = LastBackup::new(policy.map(|it| it.schedule), &record, now);
            if record.awaits_start
                && view
                    .state
                    .guest(id)
                    .is_some_and(|it| it.wanted == Wanted::Stopped)
            {
                self.notes.push(text!(
                    "a restore has stopped {name}. If that was interrupted, repeat it, or run \
                     `hearth guest start {name}`"
                ));
            }
            match record.trial {
                _ if policy.is_none() => {}
                TrialOutcome::Passed if record.is_trial_partial => self.notes.push(text!(
                    "the last trial restore of {name} was partial, since its backup exceeds `verify_budget`"
                )),
                TrialOutcome::BootedOnly => self.notes.push(text!(
                    "the last trial restore of {name} only booted, since its app needs a share or the network"
                )),
                _ => {}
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
        let mut backups = self.guests.iter().flat_map(|it| &it.last_backup);
        let mut records = view.state.guests().map(|it| view.state.backup_record(it.0));
        let is_new = records.all(|it| it.succeeded_at == 0 && it.repository_id == 0);
        if damage_at == 0 && is_new && backups.any(|it| it.overdue) {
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
