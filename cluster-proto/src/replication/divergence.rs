//! Keeps the flushed writes of a pool that is about to be resynced from an older copy.
//!
//! A power cut can leave one member ahead of another, but never by a write that all members have flushed. The owner
//! therefore has the pools record the last such write in their [lineages](super::lineage). If an owner lacks the one
//! that a follower has recorded, the two have *diverged*, and the follower takes a snapshot before it is overwritten.

use core::fmt::Write as _;

use super::Board;
use super::owner::Owner;
use super::pool::{DIVERGED_PREFIX, SnapshotInfo, WHOLE_VOLUME};
use super::pool_messages::PoolRecord;
use super::summary::ReplicaSummary;
use crate::bulk::Chunk;
use crate::ids::{BoardId, Micros, Span};

/// The least time between two records of the last flushed write.
const RECORD_EVERY: Span = Span::millis(1_000);

/// An owner's progress, as numbers of writes in its queue.
#[derive(Default)]
pub(super) struct FlushedWrites {
    /// The last that was queued.
    pub queued: u64,
    /// The last that all members have flushed.
    pub flushed: u64,
    recorded: u64,
    next_record_at: Micros,
}

impl FlushedWrites {
    #[inline]
    pub fn is_record_due(&self, now: Micros) -> bool {
        now >= self.next_record_at && self.flushed > self.recorded
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has the pools of the current history record the last flushed write. Their next flush makes that durable.
    #[cold]
    pub(super) fn record_flushed_write(&mut self, now: Micros, board: &mut impl Board) {
        if self.is_closed || self.membership.error.is_some() || !self.has_space_for_records() {
            return;
        }
        let write = self.writes.flushed;
        (self.writes.recorded, self.writes.next_record_at) = (write, now.after(RECORD_EVERY));
        if self.queue.updates.stamps.is_some() {
            let streams = self.streams().filter(|it| it.is_in_history);
            let to = streams.map(|it| it.board).collect();
            self.push_record(to, &PoolRecord::Flushed { write }, board);
        }
    }

    /// Has peer `at` take a snapshot if it has diverged. Returns false if its resync has to wait for queue space.
    #[cold]
    #[inline(never)]
    pub(super) fn keep_diverged_copy(&mut self, at: usize, board: &mut impl Board) -> bool {
        let Some(id) = self.diverged_state(at, board) else {
            return true;
        };
        if !self.has_space_for_records() {
            return false;
        }
        let mut name = heapless::String::new();
        let fits = write!(name, "{DIVERGED_PREFIX}{:x}", id >> 40);
        debug_assert!(fits.is_ok(), "the name is short");
        let record = PoolRecord::Snapshot {
            info: SnapshotInfo { id, time: 0, name },
            sizes: self.sizes.iter().map(|_| WHOLE_VOLUME).collect(),
        };
        self.push_record_for(at, &record, board);
        self.diverged = self.peers[at].board;
        true
    }

    /// If peer `at` has diverged: an identity for its present state. It is the same if the resync starts over.
    fn diverged_state(&self, at: usize, board: &mut impl Board) -> Option<u64> {
        /// Spreads a difference in the low bits over all higher ones.
        const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
        let stream = self.peers[at].stream.as_ref()?;
        let (theirs, metadata) = (stream.summary()?, stream.status.as_ref()?.mark);
        let replica = u64::from(metadata.name) << 32 | u64::from(metadata.generation);
        (metadata.name != 0 && theirs.has_diverged_from(&ReplicaSummary::of(board.pool()?)))
            .then(|| (replica.wrapping_mul(MIXER) ^ theirs.version()).wrapping_mul(MIXER) | 1)
    }

    /// A board that has been told to keep its diverged copy as a snapshot. It is returned once.
    #[inline]
    pub fn take_diverged_copy(&mut self) -> Option<BoardId> {
        self.diverged.take()
    }
}
