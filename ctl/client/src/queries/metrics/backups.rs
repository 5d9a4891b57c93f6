//! The metrics of guests' backups, and of their verification.

use super::tables::Metric;
use super::text::Page;
use crate::queries::status::{
    BackupVerification, ClusterStatus, GuestStatus, TrialId, VerificationId,
};

const GUESTS: [Metric<GuestStatus>; 8] = [
    (
        "hearth_guest_backup_timestamp_seconds",
        "The moment that the guest's last good backup holds.",
        |it| Some(it.last_backup.as_ref()?.time? as f64),
    ),
    (
        "hearth_guest_backup_overdue",
        "Whether that backup is too old for the schedule.",
        |it| Some(it.last_backup.as_ref()?.overdue.into()),
    ),
    (
        "hearth_guest_backup_failed",
        "Whether the last attempt at a backup has failed.",
        |it| Some(it.last_backup.as_ref()?.is_failing().into()),
    ),
    (
        "hearth_guest_backup_trial_passed_timestamp_seconds",
        "When a backup last passed a tried restore.",
        |it| Some(it.last_backup.as_ref()?.trial_passed? as f64),
    ),
    (
        "hearth_guest_backup_trial_failed",
        "Whether a tried restore has failed, and none has passed since.",
        |it| Some((it.last_backup.as_ref()?.unpassed_trial() == Some(TrialId::Failed)).into()),
    ),
    (
        "hearth_guest_backup_trial_skipped",
        "Whether the last tried restore was skipped.",
        |it| Some((it.last_backup.as_ref()?.unpassed_trial() == Some(TrialId::Skipped)).into()),
    ),
    (
        "hearth_guest_backup_trial_booted_only",
        "Whether the last tried restore booted, but could not judge the app.",
        |it| Some((it.last_backup.as_ref()?.trial == Some(TrialId::BootedOnly)).into()),
    ),
    (
        "hearth_guest_backup_trial_partial",
        "Whether the last tried restore that booted fetched only a sample of the backup.",
        |it| Some(it.last_backup.as_ref()?.trial_partial.into()),
    ),
];

const VERIFICATION: [Metric<BackupVerification>; 4] = [
    (
        "hearth_backup_verification_timestamp_seconds",
        "When the schedule last tried to read backups back.",
        |it| Some(it.time as f64),
    ),
    (
        "hearth_backup_verification_incomplete",
        "Whether that attempt could not finish.",
        |it| Some((it.outcome == Some(VerificationId::Incomplete)).into()),
    ),
    (
        "hearth_backup_verified_ratio",
        "The share of the repositories that the current round has read back.",
        |it| Some(f64::from(it.percent) / 100.0),
    ),
    (
        "hearth_backup_verified_timestamp_seconds",
        "When the last round that read everything back began.",
        |it| Some(it.complete_since? as f64),
    ),
];

/// Adds them to the page.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    page.add_for_guests(status, &GUESTS);
    for (name, help, value) in VERIFICATION {
        page.family(name, help);
        if let Some(value) = status.backup_verification.as_ref().and_then(value) {
            page.add(&[("cluster", &status.cluster)], value);
        }
    }
}
