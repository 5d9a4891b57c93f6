//! What is due and what is overdue, from a guest's policy, its record in the cluster state, and the time.
//!
//! Nothing is remembered between two calls. So a server that was off catches up exactly once, and cron and the server
//! can take turns. All times are in seconds since 1970.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{BackupRecord, Manager, TrialOutcome};
use hearth_pack::FullClusterState;
use hearth_pack::backup::{BackupConfig, BackupPolicy, Schedule};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cluster::key_guard::holds_key;
use crate::cluster::standalone::is_independent;
use crate::{ClusterView, Phrase};

/// What follows every error about a damaged repository.
pub static REPAIR_ADVICE: Phrase =
    Phrase::new(|| text!("`hearth backup repair` repairs the repository, and backs up again"));
const HOUR_S: u64 = 3_600;
/// A recorded time that is further ahead comes from a wrong clock, and counts as none.
pub const CLOCK_TOLERANCE_S: u64 = HOUR_S;
/// A failed backup is tried again after this long, or at its next time if that comes first.
const RETRY_S: u64 = HOUR_S;
/// The same for a trial that has failed or was skipped.
const TRIAL_RETRY_S: u64 = 24 * HOUR_S;
const VERIFICATION_INTERVAL_S: u64 = 24 * HOUR_S;
/// A backup is overdue when it is half a period late, and at least this late.
const MIN_GRACE_S: u64 = HOUR_S;

/// The guests for which something is due, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// Those that are to be backed up.
    pub backups: Vec<String>,
    /// Those whose restore is to be tried.
    pub trials: Vec<String>,
}

/// True for the guests that get backups of their own. A group recreates its members, and the server is installed again.
pub fn is_backed_up(state: &FullClusterState, id: GuestId) -> bool {
    is_independent(state, id) && state.manager(id) != Manager::Trial && !holds_key(state, id)
}

/// True if a guest is backed up without being named. The copy that a move has left is not, since its old data would
/// get a new date.
pub fn is_scheduled(state: &FullClusterState, id: GuestId) -> bool {
    is_backed_up(state, id) && !state.is_held(id)
}

/// What a guest's record keeps of a repository's location. It is never zero.
pub fn location_digest(location: &str) -> u32 {
    let [a, b, c, d, ..] = hearth_pack::digest(location.as_bytes()).0;
    u32::from_le_bytes([a, b, c, d]).max(1)
}

/// A guest's record as far as it holds for the repository in its `policy`. Backups and trials in a former repository do
/// not count.
pub fn record_under(policy: &BackupPolicy, mut record: BackupRecord) -> BackupRecord {
    if ![0, location_digest(&policy.repository.location)].contains(&record.location) {
        record.forget_backups();
    }
    record
}

/// Everything that is due in a cluster.
pub fn due(state: &FullClusterState, config: &BackupConfig, now: u64, zone: &TimeZone) -> Due {
    let mut due = Due::default();
    for (id, _, guest) in state.guests().filter(|it| is_scheduled(state, it.0)) {
        let name = guest.name.to_string();
        let Some(policy) = config.policy(&name) else {
            continue;
        };
        let record = record_under(policy, state.backup_record(id));
        if is_backup_due(policy.schedule, &record, now, zone) {
            due.backups.push(name.clone());
        }
        if is_trial_due(policy, &record, now) {
            due.trials.push(name);
        }
    }
    due
}

/// Whether a backup is to be made now. A guest that has none gets one at once.
pub fn is_backup_due(schedule: Schedule, record: &BackupRecord, now: u64, zone: &TimeZone) -> bool {
    let Some(start) = period_start(schedule, now, zone) else {
        return false;
    };
    let is_since = |recorded, time| plausible(recorded, now).is_some_and(|it| it >= time);
    let retry_start = start.max(now.saturating_sub(RETRY_S - 1));
    !is_since(record.succeeded_at, start) && !is_since(record.failed_at, retry_start)
}

/// Whether a restore is to be tried now.
pub fn is_trial_due(policy: &BackupPolicy, record: &BackupRecord, now: u64) -> bool {
    let Some(interval) = policy.trial.interval.filter(|_| record.succeeded_at != 0) else {
        return false;
    };
    let wait = match record.trial {
        TrialOutcome::Passed | TrialOutcome::BootedOnly => interval.as_secs(),
        _ => interval.as_secs().min(TRIAL_RETRY_S),
    };
    plausible(record.trial_at, now).is_none_or(|it| now >= it + wait)
}

/// Whether a part of the repositories is to be read back now. That begins a day after the first backup, and pauses
/// while they are known to be damaged.
pub fn is_verification_due(view: &ClusterView, config: &BackupConfig, now: u64) -> bool {
    let state = &view.state;
    let is_old = |time| plausible(time, now).is_none_or(|it| now >= it + VERIFICATION_INTERVAL_S);
    let mut records = state.guests().map(|it| state.backup_record(it.0));
    !config.repositories().is_empty()
        && state.backup_damage_at == 0
        && is_old(state.verification().attempted_at)
        && records.any(|it| it.succeeded_at != 0 && it.since != 0 && is_old(it.since))
}

/// Whether the last good backup is too old. A guest for which none was ever attempted is overdue.
pub fn is_overdue(schedule: Schedule, record: &BackupRecord, now: u64) -> bool {
    let Some(period) = schedule.period().map(|it| it.as_secs()) else {
        return false;
    };
    let grace = (period / 2).max(MIN_GRACE_S);
    match record.succeeded_at {
        0 => plausible(record.since, now).is_none_or(|it| now > it + grace),
        time => plausible(time, now).is_none_or(|it| now > it + period + grace),
    }
}

fn plausible(recorded: u32, now: u64) -> Option<u64> {
    Some(u64::from(recorded)).filter(|it| (1..=now + CLOCK_TOLERANCE_S).contains(it))
}

/// The time from which on a backup satisfies the schedule at `now`.
fn period_start(schedule: Schedule, now: u64, zone: &TimeZone) -> Option<u64> {
    let Schedule::At {
        weekday,
        hour,
        minute,
    } = schedule
    else {
        return Some((now + 1).saturating_sub(schedule.period()?.as_secs()));
    };
    let now = Timestamp::from_second(now.cast_signed()).ok()?;
    let days = std::iter::successors(Some(zone.to_datetime(now).date()), |it| it.yesterday().ok());
    let is_chosen = |day: i8| weekday.is_none_or(|it| it.cast_signed() == day);
    days.filter(|it| is_chosen(it.weekday().to_monday_zero_offset()))
        // Of a time that a day has twice this is the first, and one that it skips is an hour later.
        .filter_map(|it| {
            zone.to_timestamp(it.at(hour.cast_signed(), minute.cast_signed(), 0, 0))
                .ok()
        })
        .find(|it| *it <= now)
        .map(|it| it.as_second().max(0).cast_unsigned())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    pub fn time(text: &str) -> u64 {
        text.parse::<Timestamp>()
            .unwrap()
            .as_second()
            .cast_unsigned()
    }

    /// The times at which backups begin if the schedule is consulted every minute. Each succeeds unless `fails`.
    fn runs(schedule: &str, last: &str, from: &str, hours: u64, fails: bool) -> Vec<String> {
        let (schedule, zone) = (Schedule::parse(schedule).unwrap(), berlin());
        let mut record = BackupRecord {
            succeeded_at: time(last) as u32,
            ..BackupRecord::NONE
        };
        let minutes = (time(from)..).step_by(60).take(hours as usize * 60);
        let is_run = |now: &u64| {
            let is_due = is_backup_due(schedule, &record, *now, &zone);
            if is_due {
                *if fails {
                    &mut record.failed_at
                } else {
                    &mut record.succeeded_at
                } = *now as u32;
            }
            is_due
        };
        let shown = |it: u64| {
            Timestamp::from_second(it as i64)
                .unwrap()
                .strftime("%d %H:%M")
                .to_string()
        };
        minutes.filter(is_run).map(shown).collect()
    }

    #[test]
    fn each_night_has_one_backup_when_daylight_saving_begins_and_ends() {
        let spring = runs("02:30", "2026-03-27T12:00Z", "2026-03-27T12:00Z", 72, false);
        assert_eq!(spring, ["28 01:30", "29 01:30", "30 00:30"]);
        let autumn = runs("02:30", "2026-10-23T12:00Z", "2026-10-23T12:00Z", 72, false);
        assert_eq!(autumn, ["24 00:30", "25 00:30", "26 01:30"]);
        let weekly = runs(
            "Sun 02:30",
            "2026-10-19T12:00Z",
            "2026-10-19T12:00Z",
            14 * 24,
            false,
        );
        assert_eq!(weekly, ["25 00:30", "01 01:30"]);
    }

    #[test]
    fn a_pause_or_a_jump_of_the_clock_costs_one_backup() {
        for last in ["2026-05-01T01:00Z", "2031-01-01T00:00Z"] {
            assert_eq!(
                runs("03:00", last, "2026-06-10T12:00Z", 24, false),
                ["10 12:00", "11 01:00"]
            );
            assert_eq!(
                runs("every 6h", last, "2026-06-10T12:00Z", 7, false),
                ["10 12:00", "10 18:00"]
            );
            assert_eq!(
                runs("manual", last, "2026-06-10T12:00Z", 48, false),
                [""; 0]
            );
        }
    }

    #[test]
    fn a_failure_is_tried_again_every_hour() {
        let tries = runs("03:00", "2026-06-09T01:00Z", "2026-06-10T00:00Z", 4, true);
        assert_eq!(tries, ["10 01:00", "10 02:00", "10 03:00"]);
    }

    #[test]
    fn a_backup_is_overdue_half_a_period_late_or_if_nobody_has_tried() {
        let (nightly, now) = (Schedule::parse("03:00").unwrap(), time("2026-06-10T12:00Z"));
        let ago = |hours: i64| (now as i64 - hours * 3600) as u32;
        let overdue = |since, succeeded_at| {
            is_overdue(
                nightly,
                &BackupRecord {
                    since,
                    succeeded_at,
                    ..BackupRecord::NONE
                },
                now,
            )
        };
        assert!(
            !overdue(ago(99), ago(36)) && overdue(ago(99), ago(37)) && overdue(ago(99), ago(-99))
        );
        assert!(!overdue(ago(12), 0) && overdue(ago(13), 0) && overdue(0, 0));
        assert!(!is_overdue(Schedule::Manual, &BackupRecord::NONE, now));
    }
}
