//! Decides whether an operation fits.
//!
//! There are two accounts. *Debt* is the most that applying the log can allocate before it frees anything; it must fit
//! the free space. *Growth* is what may stay allocated without a reservation; it must fit what is not promised.

use super::Pool;
use crate::error::{Error, Result, ensure};
use crate::journal::{MAX_UNSYNCED, SECTOR_RECORDS};
use crate::layout::CHUNK_BYTES;
use crate::log::{MAX_CHANGES, MAX_DISCARDS, MAX_PENDING};
use crate::record::Operation;
use crate::space::FLOOR_CHUNKS;

/// This fraction of the chunks, and at least [`MIN_SLACK_CHUNKS`], is never promised. A full pool's debt fits there.
const CHUNKS_PER_SLACK: u32 = 64;
const MIN_SLACK_CHUNKS: u32 = 32;
/// What a growing write is charged: its chunk, and rounded up its path.
pub const GROWTH_CHUNKS: u64 = 2;
/// Sectors for the partly filled ends of the current and the next sync, and for sealing them.
const SPARE_SECTORS: u64 = 6;

/// A pool's space, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// What datasets and their trees can occupy.
    pub capacity: u64,
    /// What they occupied at the last checkpoint.
    pub used: u64,
    /// What is set aside for the unwritten parts of reserved volumes.
    pub reserved: u64,
}

impl Pool {
    /// How full the pool is.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let [capacity, used, reserved] = [
            self.capacity_chunks(),
            self.used_chunks.into(),
            self.reserved_chunks,
        ]
        .map(|chunks| chunks * CHUNK_BYTES as u64);
        Usage {
            capacity,
            used,
            reserved,
        }
    }

    fn capacity_chunks(&self) -> u64 {
        let chunks = self.store.layout.data.len() as u32;
        (chunks - FLOOR_CHUNKS - (chunks / CHUNKS_PER_SLACK).max(MIN_SLACK_CHUNKS)).into()
    }

    pub(super) fn count_reservations(&mut self) {
        let existing = self.catalog.iter().filter(|it| !it.1.is_deleted);
        self.reserved_chunks = existing
            .map(|(_, it)| it.properties.reservation(it.tree.chunks))
            .sum();
    }

    /// True if `chunks` more can be promised.
    pub(super) fn can_grow(&self, chunks: u64) -> bool {
        let pending = GROWTH_CHUNKS * (self.log.end.growth - self.log.start.growth);
        chunks == 0
            || u64::from(self.used_chunks) + self.reserved_chunks + pending + chunks
                <= self.capacity_chunks()
    }

    /// Returns `shortage`, unless a checkpoint may relieve it: then it asks for one, and returns `Busy`.
    pub(super) fn refuse(&mut self, shortage: Error) -> Error {
        let log = &self.log;
        if self.can_reap
            || log.end.growth > log.start.growth
            || log.discards() + log.changes().len() > 0
        {
            self.apply(self.end());
            return Error::Busy;
        }
        shortage
    }

    /// The debt, in half chunks, that the free chunks and slabs can cover.
    fn credit(&self) -> u64 {
        let space = &self.store.space;
        let chunks = space.free_chunks.saturating_sub(FLOOR_CHUNKS);
        2 * u64::from(chunks.min(2 * space.free_slabs.saturating_sub(1)))
    }

    fn debt(&self) -> u64 {
        self.log.end.debt - self.log.start.debt
    }

    /// The most sectors that the journal needs for the present log. Each change may end a sector early, and each
    /// pending operation may get a sync and a seal of its own.
    fn journal_sectors(&self) -> u64 {
        let (log, durable) = (&self.log, &self.journal.durable);
        let unsynced = log.end.lsn - durable.lsn;
        let changes = unsynced.min(log.changes().len() as u64);
        durable.sector - log.start.sector
            + unsynced / SECTOR_RECORDS
            + changes
            + 2 * log.pending() as u64
            + SPARE_SECTORS
    }

    /// True if a checkpoint was asked for, or the log has used up half of something.
    pub(super) fn needs_checkpoint(&self) -> bool {
        let (log, geometry) = (&self.log, &self.store.layout.geometry);
        self.wanted_applied > log.start.lsn
            || 2 * (log.end.lsn - log.start.lsn) >= geometry.log_blocks.into()
            || 2 * self.journal_sectors() >= geometry.journal_sectors.into()
            || 2 * log.discards() >= MAX_DISCARDS
            || 2 * log.changes().len() >= MAX_CHANGES
            || 2 * self.debt() > self.credit()
    }

    /// Checks that the log can take an operation of so many records.
    pub(super) fn admit(&mut self, operation: Operation, records: usize) -> Result<()> {
        self.failure.map_or(Ok(()), Err)?;
        let log = &self.log;
        let end = log.end.lsn + records as u64;
        // Each of these limits is more than twice an operation's size, so what frees it has been triggered already.
        ensure(
            log.pending() < MAX_PENDING
                && end - self.journal.durable.lsn <= MAX_UNSYNCED
                && end - self.checkpoint.released.lsn <= self.checkpoint.log_allowance()
                && self.journal_sectors() + 2 * records as u64
                    <= self.store.layout.geometry.journal_sectors.into()
                && (operation != Operation::Discard || log.discards() < MAX_DISCARDS)
                && (operation != Operation::Change || log.changes().len() + records <= MAX_CHANGES),
            Error::Busy,
        )?;
        // A direct write takes its chunk at once, so it needs as much as a staged one.
        if operation == Operation::Change || self.debt() + Operation::Staged.debt() <= self.credit()
        {
            return Ok(());
        }
        self.apply(self.end());
        let is_settled =
            self.applied() == self.end() && self.checkpoint.is_idle() && !self.can_reap;
        Err(if is_settled { Error::Full } else { Error::Busy })
    }
}
