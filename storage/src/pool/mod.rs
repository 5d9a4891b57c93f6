//! The open pool: its state, its background work, and the stages of its log.

mod admission;
mod audit;
mod backlog;
mod datasets;
mod identity;
mod inline;
mod metadata;
mod open;
mod read;
mod reopen;
mod repair;
mod replay;
mod scrub;
mod settle;
mod walks;
mod write;

pub use admission::Usage;
pub use audit::Audit;
pub use backlog::{Backlog, Forecast};
pub use datasets::{DatasetInfo, MAX_GROUP, Rollback, Snapshot, Update};
pub use identity::DiskIdentity;
pub use open::OpenMode;
pub use read::{Extent, Read, StoredChecksum};
pub use reopen::{ReopenError, Reopening};
pub use scrub::{ScrubCursor, ScrubScope, Scrubbed};
pub use walks::{Changed, Reclaimable};
pub use write::Write;

use alloc::boxed::Box;
use core::ops::Range;

use crate::catalog::Catalog;
use crate::checkpoint::staged_cache::SpareMemory;
use crate::checkpoint::{Checkpoint, Outcome};
use crate::checksums::Checksums;
use crate::codec::Writer;
use crate::error::Error;
use crate::io::{Checksum, DiskError, Purpose, Queue, Tag};
use crate::journal::Journal;
use crate::layout::offset_of;
use crate::log::Log;
use crate::log_map::LogMap;
use crate::record::Lsn;
use crate::store::Store;
use inline::Inline;
use repair::Repair;
use scrub::Scrubber;

/// The steps of one [`Pool::poll`]. A step handles about one record, node or table page.
const POLL_STEPS: usize = 16;
/// A log with this many records is long: 1 MiB of writes.
const BACKLOG_RECORDS: u64 = 256;

/// What has gone wrong since a pool was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Why the pool has become read-only.
    pub failure: Option<Error>,
    /// The copies of metadata that were restored from the other copy. A power cut alone can cause some.
    pub repaired: u64,
    /// How often a node was found damaged in both copies.
    pub damaged_nodes: u64,
    /// True if opening dropped a sync as torn.
    pub dropped_sync: bool,
    /// The table pages that a salvage found damaged in both copies. Datasets may be missing, or as they were earlier.
    pub lost_pages: u32,
    /// True if a salvage could not replay all of the log, so that the newest writes may be missing.
    pub lost_log: bool,
}

/// The volumes and snapshots on one disk.
pub struct Pool {
    store: Store,
    log: Log,
    log_map: LogMap,
    journal: Journal,
    inline: Inline,
    checkpoint: Checkpoint,
    /// The datasets as of the log's end, with the trees as of its start.
    catalog: Catalog,
    /// The log is to be applied up to this LSN.
    wanted_applied: u64,
    /// True if a deletion that has been applied can free more space.
    can_reap: bool,
    /// True while writers wait for the checkpoint's progress. A poll decides that, so they continue in batches.
    is_throttled: bool,
    /// True while the disk discards free space. No chunk is allocated meanwhile.
    pub(crate) is_discarding: bool,
    /// The chunks that can be promised.
    capacity_chunks: u64,
    /// The chunks that the committed trees own.
    used_chunks: u32,
    reserved_chunks: u64,
    unverified_bytes: u64,
    /// The LSN of the newest change that deletes a dataset or gives up a reservation.
    last_release: u64,
    /// Until the log reaches this LSN, only writes that need space are charged for it, since a caller waits for some.
    exact_until: u64,
    /// True if the last checkpoint applied discards, and yet left no more space to promise.
    discards_were_futile: bool,
    failure: Option<Error>,
    dropped_sync: bool,
    lost_pages: u32,
    lost_log: bool,
    lost_copies: u64,
    scrubber: Scrubber,
    repair: Repair,
}

impl Pool {
    /// Does a bounded amount of background work. Call it after any other call, and again while it returns true.
    pub fn poll(&mut self, io: &mut dyn Queue) -> bool {
        self.poll_parts(io, true)
    }

    /// Like [`Self::poll`], but a checkpoint only continues if it `may_apply`.
    #[inline(always)]
    pub(crate) fn poll_parts(&mut self, io: &mut dyn Queue, may_apply: bool) -> bool {
        let visible = self.log.visible.lsn;
        if self.checkpoint.is_idle()
            && self.failure.is_none()
            && (self.can_reap
                || self.checkpoint.is_wanted_by_scrub()
                || visible > self.log.start.lsn && self.needs_checkpoint())
        {
            self.start_checkpoint();
        }
        // Most polls are for a read or write alone.
        if !self.is_applying() && self.journal.is_idle(&self.log) {
            self.is_throttled = false;
            return false;
        }
        self.take_steps(io, may_apply)
    }

    /// Continues the journal, and a running checkpoint if it `may_apply`. Returns true if there was work.
    #[inline(never)]
    pub(crate) fn take_steps(&mut self, io: &mut dyn Queue, may_apply: bool) -> bool {
        let steps = (0..POLL_STEPS)
            .take_while(|_| self.step(io, may_apply))
            .count();
        self.is_throttled = self.is_applying() && self.outruns_checkpoint();
        steps > 0
    }

    fn step(&mut self, io: &mut dyn Queue, may_apply: bool) -> bool {
        if self.failure.is_some() {
            return false;
        }
        let is_area_busy = self.store.writes > 0 && self.checkpoint.writes_mirrored_area();
        if self
            .journal
            .step(io, &self.store.layout, &self.log, is_area_busy)
        {
            return true;
        }
        self.is_applying() && may_apply && !self.is_discarding && self.step_checkpoint(io)
    }

    fn start_checkpoint(&mut self) {
        self.seal(self.visible());
        self.checkpoint.start(self.log.visible.lsn);
    }

    /// True while a checkpoint runs.
    #[inline]
    #[must_use]
    pub fn is_applying(&self) -> bool {
        !self.checkpoint.is_idle()
    }

    #[inline(never)]
    fn step_checkpoint(&mut self, io: &mut dyn Queue) -> bool {
        let discards = self.log.discards();
        self.store.is_for_checkpoint = true;
        let outcome = self
            .checkpoint
            .step(io, &mut self.store, &mut self.log, &self.journal);
        self.store.is_for_checkpoint = false;
        match outcome {
            Ok(Outcome::Continued) => {}
            Ok(Outcome::Committed) => {
                let promised = self.promised_chunks();
                self.adopt_trees();
                self.discards_were_futile =
                    self.log.discards() < discards && self.promised_chunks() >= promised;
            }
            Err(Error::Busy) => return false,
            Err(error) => self.failure = Some(error),
        }
        true
    }

    /// Switches to the checkpoint's trees, and forgets the datasets that it has removed.
    fn adopt_trees(&mut self) {
        for (live, applied) in self
            .catalog
            .slots
            .iter_mut()
            .zip(&self.checkpoint.catalog.slots)
        {
            match (
                live.as_mut().filter(|it| it.created < self.log.start.lsn),
                applied,
            ) {
                (Some(live), Some(applied)) => (live.tree, live.origin) = (applied.tree, None),
                (Some(_), None) => *live = None,
                (None, _) => {}
            }
        }
        self.can_reap = self.checkpoint.catalog.next_to_reap().is_some();
        self.used_chunks = self.store.space.owned_chunks;
        let roots = self
            .checkpoint
            .catalog
            .iter()
            .filter(|it| it.1.tree.parent.is_none());
        self.unverified_bytes = roots.map(|it| offset_of(it.1.tree.unverified)).sum();
        self.count_reservations();
    }

    /// Takes the completion of a request of the pool's own. A successful read comes with all its bytes.
    pub fn complete(&mut self, io: &mut dyn Queue, tag: Tag, result: Result<&[u8], DiskError>) {
        match tag.0 {
            Purpose::Node(slot) => return self.store.complete(io, slot, result.ok()),
            Purpose::Move => return self.checkpoint.mover().complete_read(result.ok()),
            Purpose::Copy(at) => return self.complete_copy(at, result.is_err()),
            Purpose::Probe => return self.store.probe.complete(result.is_ok()),
            Purpose::Scrub => return self.complete_scrub(result.ok()),
            Purpose::Repair => {
                // A failed write leaves the block as bad as it was. A failed flush may have lost anything.
                if !self.complete_repair(io) {
                    return;
                }
            }
            Purpose::Journal => self.journal.requests -= 1,
            Purpose::Checkpoint | Purpose::Moved => self.store.writes -= 1,
        }
        self.failure = self.failure.or(result.err().map(Error::from));
    }

    #[inline(always)]
    pub(crate) fn complete_copy(&mut self, at: u8, has_failed: bool) {
        self.checkpoint.mover().complete_copy(at, has_failed);
    }

    /// The LSN of the newest operation.
    #[must_use]
    pub fn end(&self) -> Lsn {
        Lsn(self.log.end.lsn)
    }

    /// Reads see the operations up to here, so these can be acknowledged.
    #[must_use]
    pub fn visible(&self) -> Lsn {
        Lsn(self.log.visible.lsn)
    }

    /// The operations up to here survive a power cut.
    #[must_use]
    pub fn durable(&self) -> Lsn {
        Lsn(self.journal.durable.lsn)
    }

    /// Damage to the data up to here is never mistaken for a torn write.
    #[must_use]
    pub fn sealed(&self) -> Lsn {
        Lsn(self.journal.sealed.lsn)
    }

    /// The trees, and so the figures of used space, include the operations up to here.
    #[must_use]
    pub fn applied(&self) -> Lsn {
        Lsn(self.log.start.lsn)
    }

    /// Lets [`Self::durable`] advance to `lsn`. That takes one flush if `lsn` is visible.
    pub fn sync(&mut self, lsn: Lsn) {
        self.journal.wanted_durable = self.journal.wanted_durable.max(lsn.0);
    }

    /// Lets [`Self::sealed`] advance to `lsn`.
    pub fn seal(&mut self, lsn: Lsn) {
        self.journal.wanted_sealed = self.journal.wanted_sealed.max(lsn.0);
    }

    /// Lets [`Self::applied`] advance to `lsn`.
    pub fn apply(&mut self, lsn: Lsn) {
        self.wanted_applied = self.wanted_applied.max(lsn.0);
    }

    /// Starts a checkpoint that nobody waits for, unless one runs or the log is empty.
    pub fn catch_up(&mut self) {
        if !self.is_applying() && self.applied() < self.visible() {
            self.start_checkpoint();
        }
    }

    /// True if the log is long, or has discards or changes of the catalog. A checkpoint for less mostly wears the disk.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        let log = &self.log;
        log.end.lsn - log.start.lsn >= BACKLOG_RECORDS || log.discards() + log.change_count() > 0
    }

    /// True if erase blocks may have become free, and no checkpoint is allocating.
    #[inline]
    pub(crate) fn has_unused_space(&self) -> bool {
        !self.store.space.unused.is_empty()
            && !self.is_discarding
            && !self.is_applying()
            && self.failure.is_none()
    }

    pub(crate) fn forget_unused_space(&mut self) {
        self.store.space.unused.clear();
    }

    /// Takes a step in the search for a free erase block, and returns its bytes if it has found one.
    pub(crate) fn begin_discard(&mut self) -> Option<Range<u64>> {
        let bytes = self.store.space.next_unused()?;
        self.is_discarding = true;
        Some(bytes)
    }

    #[inline]
    pub(crate) fn has_write_cache(&self) -> bool {
        self.store.has_write_cache
    }

    /// Empties the cache of staged blocks, gives it other memory, and returns the previous one.
    pub(crate) fn replace_spare_memory(
        &mut self,
        memory: Option<Box<dyn SpareMemory>>,
    ) -> Option<Box<dyn SpareMemory>> {
        self.checkpoint.mover().cache.replace_memory(memory)
    }

    /// True if the log is empty, and no checkpoint has anything left to do.
    pub(crate) fn is_settled(&self) -> bool {
        self.applied() == self.end() && self.checkpoint.is_idle() && !self.can_reap
    }

    /// Encodes a table page of a [settled](Self::is_settled) pool.
    pub(crate) fn encode_table_page(&self, page: usize, to: &mut Writer<'_>) {
        match page.checked_sub(self.store.layout.space_pages()) {
            None => self.store.space.encode_page(page, to),
            Some(page) => self.checkpoint.catalog.encode_page(page, to),
        }
    }

    pub(crate) fn space(&self) -> &crate::space::Space {
        &self.store.space
    }

    /// The functions that it was opened with.
    #[must_use]
    pub fn checksums(&self) -> Checksums {
        self.store.checksums
    }

    /// The function whose results [`Self::begin_write`] takes.
    #[must_use]
    pub fn data_checksum(&self) -> Checksum {
        self.store.data_checksum
    }

    pub(crate) fn checksum(&self) -> Checksum {
        self.store.checksums.metadata
    }

    /// What has gone wrong. After a failure no operation becomes durable any more.
    #[must_use]
    pub fn health(&self) -> Health {
        Health {
            failure: self.failure,
            repaired: self.store.repaired,
            damaged_nodes: self.store.damaged_nodes,
            dropped_sync: self.dropped_sync,
            lost_pages: self.lost_pages,
            lost_log: self.lost_log,
        }
    }

    /// The copies of table pages and journal sectors that opening found damaged although they had been flushed. Unlike
    /// [`Health::repaired`], it leaves out those that a power cut may have torn.
    #[must_use]
    pub fn lost_copies(&self) -> u64 {
        self.lost_copies
    }

    /// The RAM that the pool occupies, which depends on its geometry alone.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.store.space.memory_bytes()
            + self.store.cache.memory_bytes()
            + self.log.memory_bytes()
            + LogMap::MEMORY_BYTES
            + self.journal.memory_bytes()
            + self.checkpoint.memory_bytes()
            + self.catalog.memory_bytes()
    }
}
