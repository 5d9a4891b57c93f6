//! What a follower knows about its replica, and what a new stream resets.

use heapless::Vec;

use super::pool_tasks::PoolTasks;
use super::rereads::Rereads;
use crate::ids::Incarnation;
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::replication::pool_messages::{DamagedBlock, PoolStatus};
use crate::replication::queue::{DiskState, RequestQueue};
use crate::replication::status::{Extension, FollowerHealth, FollowerStatus};
use crate::replication::{BLOCK, Position, ReplicaMetadata};

/// What a queued request does.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestKind {
    /// A write, of which `received` bytes have arrived.
    Write { received: usize },
    /// A flush of all earlier requests. It has a barrier number if it starts a [barrier](crate::replication::barriers).
    Flush {
        number: u64,
        barrier_number: Option<u32>,
    },
    /// A comparison. In the ring buffer, the owner's digests follow the space for the sectors.
    Compare {
        number: u64,
        rereads: Option<Rereads>,
    },
    /// A metadata write. It `counts` towards the status only if it came by the current stream, and was not deferred.
    Mark {
        metadata: ReplicaMetadata,
        counts: bool,
        ends_resync: bool,
    },
    /// A read of sectors that the owner needs for a repair. If it `has_version`, that follows the space for the sectors
    /// in the ring buffer.
    Fetch { number: u64, has_version: bool },
    /// A change to a pool other than a write.
    Update,
}

/// The state of the replica, which outlives any one stream.
pub(super) struct ReplicaState {
    pub queue: RequestQueue<RequestKind>,
    pub incarnation: Incarnation,
    /// The size of each volume, in sectors.
    pub sizes: Vec<u64, MAX_GUEST_VOLUMES>,
    pub has_hello: bool,
    /// True if the volumes are too small for this stream, and nothing but `Prune` records has followed its `Hello`.
    pub takes_only_prunes: bool,
    /// True while the newest write lacks some of its data. Once it is complete, the replica is at `next_position`.
    pub is_partial: bool,
    pub next_position: Option<Position>,
    pub position: Position,
    /// True if the disk has failed a write, which makes the replica unusable.
    pub has_failed: bool,
    pub was_resynced: bool,
    /// True between the metadata records that start and end a resync.
    pub is_resyncing: bool,
    /// The metadata that the disk gets before this resync first changes the copy. See [`marks`](super::marks).
    pub deferred_mark: Option<ReplicaMetadata>,
    /// The number of the newest entry that marks the copy as incomplete, or ends a resync.
    pub last_boundary: u64,
    /// The number of the newest entry that the guest may be waiting for.
    pub last_urgent: u64,
    pub metadata: ReplicaMetadata,
    pub status: FollowerStatus,
    /// The extension of the status, once the owner's `Hello` has come.
    pub extension: Option<Extension>,
    /// The flush of the barrier whose number is being stored.
    pub saving: Option<u64>,
    /// True if the status has changed, or the owner has asked for it.
    pub is_status_due: bool,
    /// The unsent answer to a fetch: its number, and the data, which is empty if the block is damaged.
    pub fetched: Option<(u64, Vec<u8, BLOCK>)>,
    /// True if this stream's writes belong to the volumes' newest [history](crate::replication::lineage).
    pub is_in_history: bool,
    pub tasks: PoolTasks,
    /// The block that the owner is asked to send, and the number of such reports so far.
    pub damaged: Option<DamagedBlock>,
    pub damage_reports: u32,
}

impl ReplicaState {
    pub(super) fn begin(&mut self) {
        // The copy keeps its replica ID, so it must not claim the position of a flush that came during the resync.
        if self.deferred_mark.take().is_some() {
            self.position = Position::UNKNOWN;
        }
        (self.has_hello, self.is_resyncing, self.fetched) = (false, false, None);
        (self.extension, self.saving) = (None, None);
        self.takes_only_prunes = false;
        (self.is_in_history, self.tasks) = (false, PoolTasks::default());
        if core::mem::take(&mut self.is_partial)
            && let Some(entry) = self.queue.newest_mut()
        {
            // The incomplete write is dropped, so the replica's position becomes unknown.
            entry.disk = DiskState::Done;
            // A repair has no position, so dropping it changes nothing.
            if self.next_position.take().is_some() {
                self.position = Position::UNKNOWN;
            }
        }
        for entry in self.queue.iter_mut() {
            // Requests from the previous stream must not show up in the new stream's status.
            match &mut entry.part {
                RequestKind::Flush {
                    number,
                    barrier_number,
                } => (*number, *barrier_number) = (0, None),
                RequestKind::Compare { number, .. } | RequestKind::Fetch { number, .. } => {
                    *number = 0
                }
                RequestKind::Mark { counts, .. } => *counts = false,
                RequestKind::Write { .. } | RequestKind::Update => {}
            }
        }
        let standing = match self.has_failed {
            true => FollowerHealth::DiskFailed,
            false => FollowerHealth::Ready,
        };
        self.status = FollowerStatus::new(standing, self.position, self.reported_metadata());
        self.is_status_due = true;
    }

    /// The pool's part of the status, once the owner's `Hello` has come.
    pub(super) fn pool_status(&mut self) -> Option<&mut PoolStatus> {
        Some(&mut self.extension.as_mut()?.pool)
    }
}
