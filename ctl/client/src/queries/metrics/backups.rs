//! The metrics of guests' backups.

use super::text::{MetricKind, Page};
use crate::queries::status::{ClusterStatus, LastBackup, TrialId};

/// A gauge's name, help and value.
type Gauge = (&'static str, &'static str, fn(&LastBackup) -> Option<u64>);

const GAUGES: [Gauge; 6] = [
    (
        "hearth_guest_backup_timestamp_seconds",
        "The moment that the guest's last good backup holds.",
        |it| it.time,
    ),
    (
        "hearth_guest_backup_overdue",
        "Whether that backup is too old for the schedule.",
        |it| Some(it.overdue.into()),
    ),
    (
        "hearth_guest_backup_failed",
        "Whether the last attempt at a backup has failed.",
        |it| Some(it.is_failing().into()),
    ),
    (
        "hearth_guest_backup_trial_passed_timestamp_seconds",
        "When a backup last booted in a tried restore.",
        |it| it.trial_passed,
    ),
    (
        "hearth_guest_backup_trial_failed",
        "Whether a tried restore has failed, and none has passed since.",
        |it| Some((it.unpassed_trial() == Some(TrialId::Failed)).into()),
    ),
    (
        "hearth_guest_backup_trial_skipped",
        "Whether the last tried restore was skipped.",
        |it| Some((it.unpassed_trial() == Some(TrialId::Skipped)).into()),
    ),
];

/// Adds them to the page.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    for (name, help, value) in GAUGES {
        page.begin(MetricKind::Gauge, name, help);
        for guest in &status.guests {
            if let Some(value) = guest.last_backup.as_ref().and_then(value) {
                page.add(&[("guest", &guest.name)], value as f64);
            }
        }
    }
}
