//! When a follower's disk records that its copy is incomplete.
//!
//! A resync begins with metadata that has no replica ID. A pool defers writing that until the resync first changes the
//! copy. Until then the copy is what it was before, and may be the only one left if the owner's disk fails.

use super::state::{ReplicaState, RequestKind};
use crate::replication::ReplicaMetadata;
use crate::replication::queue::{Entry, SectorRange};
use crate::wire::codec::Malformed;

impl ReplicaState {
    /// Handles the owner's `Mark` record.
    pub(super) fn on_mark(
        &mut self,
        mut metadata: ReplicaMetadata,
        has_pool: bool,
    ) -> Result<(), Malformed> {
        let was_resyncing = core::mem::replace(&mut self.is_resyncing, metadata.name == 0);
        if was_resyncing {
            self.tail.clear();
        }
        self.deferred_mark = None;
        if self.is_resyncing {
            metadata.members = ReplicaMetadata::INCOMPLETE.members;
        } else {
            self.tasks.answer = None;
        }
        if self.is_resyncing && !was_resyncing && has_pool && self.metadata.name != 0 {
            self.deferred_mark = Some(metadata);
            self.status.marked = self.status.marked.saturating_add(1);
            self.is_status_due = true;
            return Ok(());
        }
        self.push_mark(metadata, true, was_resyncing && !self.is_resyncing)
    }

    /// Queues the deferred mark, if there is one. Call it before queueing anything that changes the copy.
    #[inline]
    pub(super) fn mark_incomplete(&mut self) -> Result<(), Malformed> {
        match self.deferred_mark.take() {
            Some(metadata) => self.push_mark(metadata, false, false),
            None => Ok(()),
        }
    }

    /// The queue's free entries, without the one that a deferred mark will need.
    #[inline]
    pub(super) fn free_entries(&self) -> usize {
        let reserved = usize::from(self.deferred_mark.is_some());
        self.queue.free_entries().saturating_sub(reserved)
    }

    /// The number of the first entry that marks the disk as incomplete, until it is durable. No later update may
    /// overtake it, even if its stream or its resync has ended meanwhile.
    #[inline]
    pub(super) fn pending_incomplete_mark(&self) -> Option<u64> {
        if self.last_incomplete_mark < self.queue.oldest() {
            return None;
        }
        let is_pending = |it: &&Entry<RequestKind>| {
            matches!(it.part, RequestKind::Mark { metadata, .. } if metadata.is_incomplete())
                && !it.is_settled()
        };
        self.queue.iter().find(is_pending).map(|it| it.number)
    }

    #[cold]
    fn push_mark(
        &mut self,
        metadata: ReplicaMetadata,
        counts: bool,
        ends_resync: bool,
    ) -> Result<(), Malformed> {
        let request = RequestKind::Mark {
            metadata,
            counts,
            ends_resync,
        };
        let number = self.push(SectorRange::NONE, 0, request)?.number;
        if metadata.is_incomplete() {
            self.last_incomplete_mark = number;
        }
        Ok(())
    }
}
