//! Decides whether an operation fits.
//!
//! There are two accounts. *Debt* is the most that applying the log can allocate before it frees anything; it must fit
//! the free space. *Growth* is what may stay allocated without a reservation; it must fit what is not promised.

use core::ops::Range;

use super::Pool;
use crate::error::{Error, Result, ensure};
use crate::journal::{MAX_UNSYNCED, MAX_UNSYNCED_OPERATIONS, SECTOR_RECORDS};
use crate::layout::{CHUNK_BYTES, LOG_BLOCKS, Layout};
use crate::log::{MAX_CHANGES, MAX_DISCARDED_LEAVES, MAX_DISCARDS, MAX_PENDING};
use crate::record::Operation;

/// This fraction of the chunks, and at least [`MIN_SLACK_CHUNKS`], is never promised. A full pool's debt fits there.
const CHUNKS_PER_SLACK: u32 = 64;
const MIN_SLACK_CHUNKS: u32 = 32;
/// What a growing write is charged: its chunk, and rounded up its path.
pub const GROWTH_CHUNKS: u64 = 2;
/// Sectors for the partly filled ends of the current and the next sync, for sealing them, and for a receipt.
const SPARE_SECTORS: u64 = 7;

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
            self.capacity_chunks,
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

    fn slack_chunks(layout: &Layout) -> u64 {
        (layout.data.len() as u32 / CHUNKS_PER_SLACK)
            .max(MIN_SLACK_CHUNKS)
            .into()
    }

    /// The chunks that a pool with this layout can promise.
    #[inline]
    pub(crate) fn capacity_of(layout: &Layout) -> u64 {
        layout.data.len() as u64 - u64::from(layout.data.floor()) - Self::slack_chunks(layout)
    }

    pub(super) fn promised_chunks(&self) -> u64 {
        u64::from(self.used_chunks) + self.reserved_chunks
    }

    /// A reservation that has been given up counts until that is applied, because earlier writes may rely on it.
    pub(super) fn count_reservations(&mut self) {
        let reservations = self.catalog.iter().map(|(_, it)| {
            if it.unreserved >= self.log.start.lsn {
                it.properties.chunks_to_fill(it.tree.chunks)
            } else if it.is_deleted {
                0
            } else {
                it.properties.reservation(it.tree.chunks)
            }
        });
        self.reserved_chunks = reservations.sum();
    }

    /// The chunks that are promised, or charged to writes in the log.
    #[inline]
    fn charged_chunks(&self) -> u64 {
        self.promised_chunks() + self.growth()
    }

    /// The chunks that are charged to writes in the log.
    #[inline]
    pub(super) fn growth(&self) -> u64 {
        GROWTH_CHUNKS * (self.log.end.growth - self.log.start.growth)
    }

    /// For a write that needs space: starts a checkpoint before the log's charges take all, and keeps to its pace.
    #[cold]
    pub(super) fn pace_growth(&mut self) -> Result<()> {
        if !self.is_applying() && !self.can_promise(self.growth()) {
            self.apply(self.visible());
        }
        self.checkpoint
            .applying()
            .map_or(Ok(()), |Range { start, end }| {
                let room = self.capacity_chunks.saturating_sub(self.promised_chunks());
                let taken = GROWTH_CHUNKS * (end.growth - start.growth);
                ensure(
                    self.growth() <= self.checkpoint.allowance(room, taken),
                    Error::Busy,
                )
            })
    }

    /// True if `chunks` more can be promised.
    #[inline(always)]
    pub(super) fn can_promise(&self, chunks: u64) -> bool {
        chunks == 0 || self.charged_chunks() + chunks <= self.capacity_chunks
    }

    /// Checks that `chunks` more can be promised.
    pub(super) fn admit_promise(&mut self, chunks: u64) -> Result<()> {
        if self.can_promise(chunks) {
            return Ok(());
        }
        Err(self.refuse(self.fits_without_log(chunks)))
    }

    pub(super) fn fits_without_log(&self, chunks: u64) -> bool {
        self.promised_chunks() + chunks <= self.capacity_chunks
    }

    /// Checks that all reservations can be kept. A rollback, or a discard of what a snapshot holds, raises them
    /// without freeing anything. Half the slack is allowed for, since partly used slabs are charged to nobody.
    pub(super) fn check_reservations(&mut self) -> Result<()> {
        let limit = self.capacity_chunks + Self::slack_chunks(&self.store.layout) / 2;
        if self.charged_chunks() <= limit {
            return Ok(());
        }
        Err(self.refuse(self.promised_chunks() <= limit))
    }

    /// Asks for a checkpoint if the log has discards, whose space counts as [used](Self::usage) until then.
    pub fn apply_discards(&mut self) {
        if self.log.discards() > 0 {
            self.apply(self.end());
        }
    }

    /// Asks for a checkpoint, and returns `Busy`.
    pub(super) fn await_checkpoint(&mut self) -> Error {
        self.apply(self.end());
        Error::Busy
    }

    /// The answer to a shortage of space: `Busy` if a checkpoint is likely to end it, or else `Full`. Other callers'
    /// writes and discards must not be able to put off the decision for ever.
    fn refuse(&mut self, fits_without_log: bool) -> Error {
        if fits_without_log {
            self.exact_until = self.log.end.lsn + u64::from(self.store.layout.geometry.log_blocks);
        }
        if fits_without_log || self.can_reap || self.last_release >= self.log.start.lsn {
            return self.await_checkpoint();
        }
        self.apply_discards();
        if self.log.discards() > 0 && !self.discards_were_futile {
            return Error::Busy;
        }
        Error::Full
    }

    #[inline]
    fn debt(&self) -> u64 {
        self.log.end.debt - self.log.start.debt
    }

    /// The most debt that fits. A write changes one path of a tree and a discard two; the rest of their debt is data.
    #[inline(always)]
    fn credit(&self) -> u64 {
        let paths =
            self.log.end.operations - self.log.start.operations + self.log.discards() as u64;
        self.store.space.credit(
            self.debt().saturating_sub(paths),
            self.checkpoint.allocated_chunks(),
        )
    }

    /// The most sectors that the journal needs for the present log. Each change may end a sector early and fill
    /// another, and each pending operation may get a sync and a seal of its own.
    #[inline(always)]
    fn journal_sectors(&self) -> u64 {
        let (log, encoded) = (&self.log, &self.journal.encoded);
        let unsynced = log.end.lsn - encoded.lsn;
        let changes = unsynced.min(log.change_count() as u64);
        encoded.sector - log.start.sector
            + unsynced / SECTOR_RECORDS
            + 2 * changes
            + 2 * log.pending() as u64
            + SPARE_SECTORS
    }

    /// True if a checkpoint was asked for, or the log has used up about half of something.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        let (log, geometry) = (&self.log, &self.store.layout.geometry);
        let capacity = u64::from(geometry.log_blocks);
        // The more writes a card's checkpoint takes, the more of them share a chunk or replace each other.
        // What is left must take the largest operation.
        let limit = |total: u64| match self.store.has_write_cache
            || total < 2 * u64::from(*LOG_BLOCKS.start())
        {
            true => total / 2,
            false => total * 2 / 3,
        };
        self.wanted_applied > log.start.lsn
            || log.end.lsn - log.start.lsn >= limit(capacity)
            || 2 * self.journal_sectors() >= geometry.journal_sectors.into()
            || 2 * log.discards() >= MAX_DISCARDS
            || 2 * log.discarded_leaves >= MAX_DISCARDED_LEAVES
            || 2 * log.change_count() >= MAX_CHANGES
            || self.debt() > limit(self.credit())
    }

    /// Returns true if writers have to wait for the running checkpoint to make progress.
    pub(super) fn outruns_checkpoint(&self) -> bool {
        let (checkpoint, geometry) = (&self.checkpoint, &self.store.layout.geometry);
        checkpoint
            .applying()
            .filter(|it| it.end.lsn < self.log.end.lsn)
            .is_some_and(|Range { start, end }| {
                let exceeds = |capacity, from, to, now| {
                    now - from > checkpoint.allowance(capacity, to - from)
                };
                let sector = self.journal.encoded.sector;
                exceeds(
                    geometry.log_blocks.into(),
                    start.lsn,
                    end.lsn,
                    self.log.end.lsn,
                ) || exceeds(
                    geometry.journal_sectors.into(),
                    start.sector,
                    end.sector,
                    sector,
                ) || exceeds(self.credit(), start.debt, end.debt, self.log.end.debt)
            })
    }

    /// How many discards the log may hold now.
    fn discard_allowance(&self) -> usize {
        self.checkpoint.applying().map_or(MAX_DISCARDS, |range| {
            let taken = self.log.discards_before(range.end.lsn);
            self.checkpoint.allowance(MAX_DISCARDS as u64, taken as u64) as usize
        })
    }

    /// Checks that the log can take an operation of so many records.
    #[inline(never)]
    pub(crate) fn admit(&mut self, operation: Operation, records: usize) -> Result<()> {
        self.admit_inline(operation, records)
    }

    #[inline(always)]
    pub(super) fn admit_inline(&mut self, operation: Operation, records: usize) -> Result<()> {
        self.failure.map_or(Ok(()), Err)?;
        let log = &self.log;
        let end = log.end.lsn + records as u64;
        // Each of these limits is more than twice an operation's size, so what frees it has been triggered already.
        ensure(
            log.pending() < MAX_PENDING
                && end - self.journal.durable.lsn <= MAX_UNSYNCED
                && log.end.operations - self.journal.durable.operations < MAX_UNSYNCED_OPERATIONS
                && end - self.checkpoint.released.lsn
                    <= self.store.layout.geometry.log_blocks.into()
                && !(self.is_throttled && operation.debt() > 0)
                && !(self.is_discarding && operation == Operation::Direct)
                && self.journal_sectors() + 2 * records as u64
                    <= self.store.layout.geometry.journal_sectors.into()
                && (operation != Operation::Discard || log.discards() < self.discard_allowance())
                && (operation != Operation::Change || log.change_count() + records <= MAX_CHANGES),
            Error::Busy,
        )?;
        // A direct write takes its chunk at once, so it needs as much as a staged one.
        if operation.debt() == 0 || self.debt() + Operation::Staged.debt() <= self.credit() {
            return Ok(());
        }
        self.apply(self.end());
        Err(if self.is_settled() {
            Error::Full
        } else {
            Error::Busy
        })
    }
}
