//! When a follower's disk records that its copy is incomplete.
//!
//! A resync begins with metadata that has no replica ID. The follower defers writing that until the resync first
//! changes the copy. Until then the copy is what it was before, and may be the only one left if the owner's disk fails.

use super::state::{ReplicaState, RequestKind};
use crate::replication::ReplicaMetadata;
use crate::replication::queue::{Entry, SectorRange};
use crate::wire::codec::Malformed;

impl ReplicaState {
    /// Handles the owner's `Mark` record.
    pub(super) fn on_mark(&mut self, mut metadata: ReplicaMetadata) -> Result<(), Malformed> {
        let was_resyncing = core::mem::replace(&mut self.is_resyncing, metadata.name == 0);
        self.deferred_mark = None;
        if self.is_resyncing {
            metadata.members = ReplicaMetadata::INCOMPLETE.members;
        } else {
            self.tasks.answer = None;
        }
        if self.is_resyncing && !was_resyncing && self.metadata.name != 0 {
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

    /// The number of the first entry that marks the copy as incomplete or ends a resync, until it is durable. No later
    /// update may overtake it, even if its stream has ended meanwhile.
    #[inline]
    pub(super) fn pending_boundary(&self) -> Option<u64> {
        if self.last_boundary < self.queue.oldest() {
            return None;
        }
        let is_pending = |it: &&Entry<RequestKind>| is_boundary(&it.part) && !it.is_settled();
        self.queue.iter().find(is_pending).map(|it| it.number)
    }

    /// The metadata that a new stream is told. Changes that are still queued make the copy incomplete already.
    pub(super) fn reported_metadata(&self) -> ReplicaMetadata {
        let newest = self.queue.get(self.last_boundary);
        match newest.filter(|_| !self.has_failed).map(|it| it.part) {
            Some(RequestKind::Mark { metadata, .. }) if metadata.is_incomplete() => metadata,
            _ => self.metadata,
        }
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
        if is_boundary(&request) {
            self.last_boundary = number;
        }
        Ok(())
    }
}

fn is_boundary(request: &RequestKind) -> bool {
    matches!(request, RequestKind::Mark { metadata, ends_resync, .. } if *ends_resync || metadata.is_incomplete())
}
