//! What the cluster remembers for its operator: when each guest was backed up, and the text of its configuration.

use cluster_proto::ids::GuestId;

use super::ClusterState;
use super::records::{Denied, Digest, NO_NUMBER};
use crate::journal::frozen::codec::{choice, record};
use crate::journal::frozen::limits::CONFIGURATION_BYTES;

choice! {
    /// How an attempt to boot a guest's backup has ended.
    TrialOutcome {
        None = 0,
        Passed = 1,
        Failed = 2,
        Skipped = 3,
    }
}

record! {
    /// A guest's latest backups and trial restores. Times are seconds since 1970 (UTC), and zero means never.
    #[derive(Copy)]
    BackupRecord {
        since: u32,
        succeeded_at: u32,
        failed_at: u32,
        trial_at: u32,
        trial: TrialOutcome,
        trial_passed_at: u32,
    }
}

impl BackupRecord {
    /// That of a guest of which no backup is expected.
    pub const NONE: Self = Self {
        since: 0,
        succeeded_at: 0,
        failed_at: 0,
        trial_at: 0,
        trial: TrialOutcome::None,
        trial_passed_at: 0,
    };
}

record! {
    /// How far the schedule has read the repositories back. A *round* reads all of them, part by part. Times are
    /// seconds since 1970 (UTC), and zero means never.
    #[derive(Copy)]
    Verification {
        attempted_at: u32,
        round_began_at: u32,
        parts: u16,
        mib: u32,
        complete_since: u32,
    }
}

impl Verification {
    /// The number of parts in a round.
    pub const PARTS: u16 = 256;
    /// That of a cluster whose backups have never been read back.
    pub const NONE: Self = Self {
        attempted_at: 0,
        round_began_at: 0,
        parts: 0,
        mib: 0,
        complete_since: 0,
    };
}

impl ClusterState {
    pub(super) fn record_backup(
        &mut self,
        id: GuestId,
        record: &BackupRecord,
    ) -> Result<u16, Denied> {
        self.options_mut(id)?.backup = *record;
        Ok(id.0)
    }

    pub(super) fn record_backup_damage(&mut self, found_at: u32) -> u16 {
        self.require_version_8();
        self.backup_damage_at = found_at;
        NO_NUMBER
    }

    pub(super) fn record_verification(&mut self, record: &Verification) -> Result<u16, Denied> {
        if record.parts > Verification::PARTS {
            return Err(Denied::Invalid);
        }
        self.verification = *record;
        Ok(NO_NUMBER)
    }

    /// The image that holds the text of the configuration that was applied last.
    pub fn configuration(&self) -> Option<&Digest> {
        self.configuration.as_ref()
    }

    pub(super) fn keep_configuration(&mut self, digest: &Digest) -> Result<u16, Denied> {
        let image = self.images.iter().find(|it| it.digest == *digest);
        let held = image.filter(|it| !it.holders().is_empty());
        if held.ok_or(Denied::Unknown)?.size > u64::from(CONFIGURATION_BYTES) {
            return Err(Denied::Invalid);
        }
        self.configuration = Some(*digest);
        Ok(NO_NUMBER)
    }

    pub(super) fn replace_configuration(
        &mut self,
        digest: &Digest,
        expected: Option<&Digest>,
    ) -> Result<u16, Denied> {
        if ![expected, Some(digest)].contains(&self.configuration()) {
            return Err(Denied::Superseded);
        }
        self.keep_configuration(digest)
    }
}
