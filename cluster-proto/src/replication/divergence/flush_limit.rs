//! Lets a pool prove after a power cut that its last writes were never flushed, so that it need not keep them.
//!
//! Each pool of a history records a *flush limit*: no flush has covered a later write. The owner lifts the limit ahead
//! of a flush that would exceed it, and sets it again at most once a second. A guest that flushes often therefore pays
//! for two records a second.

use crate::bulk::Chunk;
use crate::ids::{BoardSet, Micros, Span};
use crate::replication::Board;
use crate::replication::owner::Owner;
use crate::replication::pool_messages::{POOL_RECORD_BYTES, POOL_RECORD_SPACE, PoolRecord};

/// The least time between two records that set the limit.
const SET_EVERY: Span = Span::millis(1_000);
const LIFTED: u64 = u64::MAX;

/// An owner's progress, as numbers of writes in its queue.
#[derive(Default)]
pub(in crate::replication) struct FlushedWrites {
    /// The last that was queued.
    pub queued: u64,
    /// The last that the guest or a barrier has asked to flush.
    requested: u64,
    /// What the pools have been told. There is none in a history without followers.
    limit: Option<u64>,
    next_record_at: Micros,
    /// The offset in the ring buffer of a queued record that lifts the limit, until it is written there.
    unwritten: Option<usize>,
}

impl FlushedWrites {
    /// A history starts with the entry `number`. If it `is_shared`, so does its limit.
    pub fn begin_history(&mut self, number: u64, is_shared: bool) {
        self.limit = is_shared.then_some(number);
    }

    #[inline]
    pub fn is_record_due(&self, now: Micros) -> bool {
        self.unwritten.is_some() || self.limit == Some(LIFTED) && now >= self.next_record_at
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Like [`push_flush`](Self::push_flush), for a flush whose writes must never be dropped as unflushed.
    pub(in crate::replication) fn push_binding_flush(&mut self, token: Option<u32>) -> Option<u64> {
        if self.writes.limit.is_some_and(|it| it < self.writes.queued) {
            (self.queue.free_entries() > 1 && self.queue.has_space(POOL_RECORD_SPACE))
                .then_some(())?;
            let to = self.followers_in_history();
            self.writes.unwritten = Some(self.reserve_record(to).at);
            self.writes.limit = Some(LIFTED);
        }
        self.writes.requested = self.writes.queued;
        self.push_flush(token)
    }

    /// Writes the records that are due. It comes before queued requests are sent or submitted.
    #[cold]
    pub(in crate::replication) fn record_flush_limit(
        &mut self,
        now: Micros,
        board: &mut impl Board,
    ) {
        if let Some(at) = self.writes.unwritten.take() {
            let record = PoolRecord::Flushed { write: LIFTED };
            (board.memory(at, POOL_RECORD_BYTES)).copy_from_slice(&record.to_bytes());
        }
        let may_record = !self.is_closed && self.membership.error.is_none();
        if may_record && self.writes.is_record_due(now) && self.has_space_for_records() {
            let write = self.writes.requested;
            (self.writes.limit, self.writes.next_record_at) = (Some(write), now.after(SET_EVERY));
            self.push_record(
                self.followers_in_history(),
                &PoolRecord::Flushed { write },
                board,
            );
        }
    }

    fn followers_in_history(&self) -> BoardSet {
        let streams = self.streams().filter(|it| it.is_in_history);
        streams.map(|it| it.board).collect()
    }
}
