//! The metrics of guests' backups.

use super::tables::Metric;
use crate::queries::status::{GuestStatus, TrialId};

pub const METRICS: [Metric<GuestStatus>; 6] = [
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
        "When a backup last booted in a tried restore.",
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
];
