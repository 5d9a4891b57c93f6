//! Maps what 0.3.0 recorded about backups. It knew no IDs, which the tool fills in when it next opens the repository.

use cluster_proto::state::types::{BackupRecord, TrialOutcome, Verification};
use cluster_proto::wire::codec::Malformed;

use super::{old, transcode};

pub(super) fn map_record(from: &old::backups::BackupRecord) -> Result<BackupRecord, Malformed> {
    let trial = transcode(&from.trial)?;
    // 0.3.0 marked a partial trial by leaving `trial_passed_at` behind.
    let is_trial_partial = trial == TrialOutcome::Passed && from.trial_passed_at != from.trial_at;
    Ok(BackupRecord {
        since: from.since,
        succeeded_at: from.succeeded_at,
        failed_at: from.failed_at,
        trial_at: from.trial_at,
        trial,
        trial_passed_at: match is_trial_partial {
            true => from.trial_at,
            false => from.trial_passed_at,
        },
        is_trial_partial,
        ..BackupRecord::NONE
    })
}

pub(super) fn map_verification(from: &old::backups::Verification) -> Verification {
    Verification {
        attempted_at: from.attempted_at,
        round_began_at: from.round_began_at,
        parts: from.parts,
        mib: from.mib,
        complete_since: from.complete_since,
        ..Verification::NONE
    }
}
