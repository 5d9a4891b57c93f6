//! What the cluster remembers for its operator: when each guest was backed up, and the text of its configuration.
//!
//! No decision of the cluster depends on either. They are here so that they outlive the operator's machine.

use super::ClusterState;
use super::records::{Denied, Digest, NO_NUMBER};
use crate::ids::{GuestId, Uid};
use crate::limits::CONFIGURATION_BYTES;
use crate::wire::codec::{choice, record};

choice! {
    /// How an attempt to boot a guest's backup has ended.
    TrialOutcome {
        /// There has been no attempt.
        None = 0,
        /// The backup booted, and a container's app was healthy.
        Passed = 1,
        /// It could not be restored, did not boot, or its app failed.
        Failed = 2,
        /// It could not be tried.
        Skipped = 3,
        /// It booted, but its app needs a share or the network, which a trial lacks.
        BootedOnly = 4,
    }
}

choice! {
    /// How an attempt to read a part of the repositories back has ended.
    #[derive(Default)]
    VerificationOutcome {
        /// There has been no attempt.
        #[default]
        None = 0,
        /// All that it read was right.
        Sound = 1,
        /// It has found damage.
        Damaged = 2,
        /// It could not finish, and proves nothing.
        Incomplete = 3,
    }
}

record! {
    /// A guest's latest backups and trial restores. Times are seconds since 1970 (UTC), and zero means never.
    #[derive(Copy)]
    BackupRecord {
        /// When backups of this guest were first expected.
        since: u32,
        /// The last complete backup.
        succeeded_at: u32,
        /// The last failed backup.
        failed_at: u32,
        /// The last trial restore.
        trial_at: u32,
        /// How that trial ended.
        trial: TrialOutcome,
        /// The last trial restore that passed.
        trial_passed_at: u32,
        /// The last trial that booted took most of its data from a board.
        is_trial_partial: bool,
        /// The ID in its backups: its own, or that of the guest from whose backup it was restored. It is `None` before
        /// the first backup by a release that has IDs.
        guest_id: Option<Uid>,
        /// The start of the ID of the repository that has the last complete backup, or zero if that is unknown.
        repository_id: u64,
        /// A digest of that repository's location, or zero if that is unknown.
        location: u32,
        /// A restore has stopped the guest, and has yet to start it again. Any start clears this.
        awaits_start: bool,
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
        is_trial_partial: false,
        guest_id: None,
        repository_id: 0,
        location: 0,
        awaits_start: false,
    };

    /// Drops what was true only of a former repository.
    pub fn forget_backups(&mut self) {
        *self = Self {
            since: self.since,
            failed_at: self.failed_at,
            guest_id: self.guest_id,
            awaits_start: self.awaits_start,
            ..Self::NONE
        };
    }
}

record! {
    /// How far the schedule has read the repositories back. A *round* reads all of them, part by part. Times are
    /// seconds since 1970 (UTC), and zero means never.
    #[derive(Copy, Default)]
    Verification {
        /// The last attempt.
        attempted_at: u32,
        /// When the current round began.
        round_began_at: u32,
        /// How many of the [`PARTS`](Self::PARTS) that round has read.
        parts: u16,
        /// Their size in MiB.
        mib: u32,
        /// When the last round that read everything began.
        complete_since: u32,
        /// How the last attempt ended.
        outcome: VerificationOutcome,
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
        outcome: VerificationOutcome::None,
    };
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's backup record; [`BackupRecord::NONE`] if it has none, or does not exist.
    #[must_use]
    pub fn backup_record(&self, id: GuestId) -> BackupRecord {
        self.guest(id).map_or(BackupRecord::NONE, |it| it.backup)
    }

    pub(super) fn record_backup(
        &mut self,
        id: GuestId,
        record: &BackupRecord,
    ) -> Result<u16, Denied> {
        self.guest_mut(id).ok_or(Denied::Unknown)?.backup = *record;
        Ok(id.0)
    }

    pub(super) fn record_backup_damage(&mut self, found_at: u32) -> u16 {
        self.backup_damage_at = found_at;
        NO_NUMBER
    }

    /// How far the schedule has read the backups back.
    #[must_use]
    pub fn verification(&self) -> Verification {
        self.verification
    }

    /// # Errors
    /// `Invalid` if it has more than [`Verification::PARTS`].
    pub(super) fn record_verification(&mut self, record: &Verification) -> Result<u16, Denied> {
        if record.parts > Verification::PARTS {
            return Err(Denied::Invalid);
        }
        self.verification = *record;
        Ok(NO_NUMBER)
    }

    /// The image that holds the text of the configuration that was applied last.
    #[must_use]
    pub fn configuration(&self) -> Option<&Digest> {
        self.configuration.as_ref()
    }

    /// # Errors
    /// `Unknown` if no board holds the image, `Invalid` if it exceeds [`CONFIGURATION_BYTES`].
    pub(super) fn keep_configuration(&mut self, digest: &Digest) -> Result<u16, Denied> {
        let image = self.images.iter().find(|it| it.digest == *digest);
        let held = image.filter(|it| !it.holders().is_empty());
        if held.ok_or(Denied::Unknown)?.size > u64::from(CONFIGURATION_BYTES) {
            return Err(Denied::Invalid);
        }
        self.configuration = Some(*digest);
        Ok(NO_NUMBER)
    }

    /// # Errors
    /// `Superseded` if the configuration is neither `expected` nor `digest`, and those of `keep_configuration`.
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
