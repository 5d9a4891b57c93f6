//! A checkpoint: applies the sealed log, continues deletions, and commits the result with a new superblock.
//!
//! Every step is short. One that returns `Busy` is simply repeated.

mod apply;
mod editor;
mod mover;
pub mod reap;
mod sorter;
pub mod staged_cache;
pub mod sums;

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::catalog::Catalog;
use crate::codec::Writer;
use crate::error::{Error, Result, ensure};
use crate::io::Queue;
use crate::journal::Journal;
use crate::layout::{BLOCK_BYTES, Copies, PAGE_SLOTS};
use crate::log::{Log, Mark};
use crate::store::Store;
use crate::superblock::{PageRef, Superblock};
use apply::{Applier, RECORD_WORK};
use editor::Context;
use mover::Mover;
use reap::Victim;
use sums::SumWriter;

/// A checkpoint visits at most this many leaves of deleted datasets, and no more than the log has records, so that
/// writers do not wait for a large deletion.
const MAX_REAP_STEPS: u32 = 4096;

#[derive(Clone, Copy)]
enum Phase {
    Idle,
    /// Waits until the log is sealed up to this LSN.
    Seal(u64),
    /// Waits for reads of blocks that may be overwritten in place.
    Drain,
    Apply,
    Reap {
        victim: Option<Victim>,
        steps: u32,
    },
    Sums,
    /// Writes the changed table pages from this one on.
    Tables(usize),
    Superblock,
    Flush,
    Commit,
    /// Waits for reads of the old trees, and releases the space in the table pages from this one on.
    Release(usize),
}

/// What a step means for the rest of the pool.
#[derive(PartialEq, Eq)]
pub enum Outcome {
    Continued,
    /// The log has been trimmed, so readers must switch to the trees of [`Checkpoint::catalog`] at once.
    Committed,
}

pub struct Checkpoint {
    phase: Phase,
    superblock: Superblock,
    pub catalog: Catalog,
    applier: Applier,
    pub sums: SumWriter,
    /// True if the next commit is to write all table pages, so that both their copies are good.
    pub rewrites_tables: bool,
    buffer: Vec<u8>,
    /// Where the start of `buffer` has yet to be written.
    second_copy: Option<Range<u64>>,
    /// The log's resources before this mark can be used again.
    pub released: Mark,
}

impl Checkpoint {
    pub fn new(superblock: Superblock, catalog: Catalog) -> Self {
        Self {
            phase: Phase::Idle,
            applier: Applier::new(superblock.layout.geometry.log_blocks),
            buffer: vec![0; superblock.bytes()],
            sums: SumWriter::new(),
            rewrites_tables: false,
            second_copy: None,
            released: superblock.start,
            superblock,
            catalog,
        }
    }

    /// The pool's ID.
    pub fn pool_id(&self) -> u64 {
        self.superblock.id
    }

    /// The version of the next superblock.
    pub fn version(&self) -> u32 {
        self.superblock.version
    }

    /// Asks for a commit with this version, even if the log is empty. No checkpoint may be running.
    pub fn commit_version(&mut self, version: u32) {
        self.superblock.version = version;
        self.rewrites_tables = true;
    }

    /// The generation of the newest superblock that has been flushed, and the next one if that is being written.
    pub fn superblocks(&self) -> (u64, Option<&Superblock>) {
        match self.phase {
            Phase::Flush | Phase::Commit => {
                (self.superblock.generation - 1, Some(&self.superblock))
            }
            _ => (self.superblock.generation, None),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.catalog.memory_bytes()
            + self.applier.memory_bytes()
            + SumWriter::MEMORY_BYTES
            + self.buffer.len()
            + size_of_val(&*self.superblock.pages)
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// Starts a checkpoint that covers the log up to `lsn` at least.
    pub fn start(&mut self, lsn: u64) {
        self.phase = Phase::Seal(lsn);
    }

    /// The part of the log that is being applied to the trees.
    #[inline]
    pub fn applying(&self) -> Option<Range<&Mark>> {
        let range = &self.released..&self.superblock.start;
        (matches!(self.phase, Phase::Apply) && range.start.lsn < range.end.lsn).then_some(range)
    }

    /// How much of a resource may be in use by now, if the records that are [being applied](Self::applying) have
    /// `taken` some. The rest is handed out bit by bit, so that writers are slowed evenly and never meet a full log.
    #[inline]
    pub fn allowance(&self, capacity: u64, taken: u64) -> u64 {
        let work = RECORD_WORK * (self.superblock.start.lsn - self.released.lsn);
        let free = capacity.saturating_sub(taken);
        // An eighth is for the time before the first progress, and another for the phases after this one.
        capacity - free / 8 - free * 3 / 4 * self.applier.remaining_work() / work
    }

    /// The part of the log's debt that has been paid, in chunks.
    #[inline]
    pub fn allocated_chunks(&self) -> u32 {
        self.applier.allocated
    }

    pub fn mover(&mut self) -> &mut Mover {
        &mut self.applier.mover
    }

    /// Offers the data of a write that the disk has completed to the cache of staged blocks.
    pub fn cache_write(&mut self, log: &Log, records: Range<u64>, data: &[u8]) {
        let applying_until = self.superblock.start.lsn;
        let cache = &mut self.applier.mover.cache;
        cache.insert(log, records, data, applying_until);
    }

    pub fn is_wanted_by_scrub(&self) -> bool {
        self.rewrites_tables || self.sums.needs_checkpoint()
    }

    /// True if all that a scrub has asked for has been committed.
    pub fn has_served_scrub(&self) -> bool {
        !self.is_wanted_by_scrub()
            && !self.writes_mirrored_area()
            && !matches!(self.phase, Phase::Sums | Phase::Commit)
    }

    pub fn writes_mirrored_area(&self) -> bool {
        matches!(
            self.phase,
            Phase::Tables(_) | Phase::Superblock | Phase::Flush
        )
    }

    pub fn step(
        &mut self,
        io: &mut dyn Queue,
        store: &mut Store,
        log: &mut Log,
        journal: &Journal,
    ) -> Result<Outcome> {
        if self.writes_mirrored_area() {
            // A power cut may destroy the erase blocks that are being written. With a cache there is no telling which.
            ensure(
                store.has_write_cache || store.writes == 0 && !journal.is_writing(),
                Error::Busy,
            )?;
            if let Some(copy) = self.second_copy.take() {
                store.write(
                    io,
                    copy.start,
                    &self.buffer[..(copy.end - copy.start) as usize],
                );
                return Ok(Outcome::Continued);
            }
        }
        let cx = &mut Context {
            io,
            store,
            catalog: &mut self.catalog,
        };
        self.phase = match self.phase {
            Phase::Idle => return Err(Error::Busy),
            Phase::Seal(lsn) => {
                ensure(journal.sealed.lsn >= lsn, Error::Busy)?;
                self.superblock.start = journal.sealed;
                self.applier.start(log.start.lsn..journal.sealed.lsn);
                // A checkpoint gives up a damaged subtree for good, so it must not rely on an old read error.
                store.cache.forget_damaged();
                store.pins.start_drain();
                Phase::Drain
            }
            Phase::Drain => ensure(store.pins.is_drained(), Error::Busy).map(|()| Phase::Apply)?,
            Phase::Apply if self.applier.is_done() => Phase::Reap {
                victim: None,
                steps: MAX_REAP_STEPS.min(store.layout.geometry.log_blocks),
            },
            Phase::Apply => self.applier.step(cx, log).map(|()| Phase::Apply)?,
            Phase::Reap { steps: 0, .. } => Phase::Sums,
            Phase::Reap {
                victim: None,
                steps,
            } => match cx
                .catalog
                .next_to_reap()
                .and_then(|it| Victim::new(cx.catalog, it))
            {
                None => {
                    self.sums.start();
                    Phase::Sums
                }
                victim => Phase::Reap { victim, steps },
            },
            Phase::Reap {
                victim: Some(victim),
                steps,
            } => Phase::Reap {
                victim: (!victim.reap(cx)?).then_some(victim),
                steps: steps - 1,
            },
            Phase::Sums if self.sums.is_done() => {
                if core::mem::take(&mut self.rewrites_tables) {
                    let pages = store.space.dirty.iter_mut().chain(&mut self.catalog.dirty);
                    pages
                        .zip(&self.superblock.pages)
                        .for_each(|(is_dirty, stored)| *is_dirty |= stored.is_some());
                }
                Phase::Tables(0)
            }
            Phase::Sums => self
                .sums
                .step(cx, log.end.debt - self.superblock.start.debt)
                .map(|()| Phase::Sums)?,
            Phase::Tables(from) => {
                let mut dirty = store
                    .space
                    .dirty
                    .iter()
                    .chain(&self.catalog.dirty)
                    .skip(from);
                match dirty.position(|it| *it).map(|at| from + at) {
                    Some(page) => self
                        .write_page(io, store, page)
                        .map(|()| Phase::Tables(page + 1))?,
                    None => store.flush(io).map(|()| Phase::Superblock)?,
                }
            }
            Phase::Superblock => {
                store.barrier()?;
                self.superblock.generation += 1;
                let bytes = self
                    .superblock
                    .encode(&mut self.buffer, store.checksums.metadata)
                    .len();
                let copies = store.layout.superblock(self.superblock.generation);
                self.write_mirrored(io, store, copies, bytes);
                Phase::Flush
            }
            Phase::Flush => store.flush(io).map(|()| Phase::Commit)?,
            Phase::Commit => {
                store.barrier()?;
                self.catalog.dirty.fill(false);
                log.trim(self.superblock.start);
                self.applier.allocated = 0;
                store.pins.start_drain();
                self.phase = Phase::Release(0);
                return Ok(Outcome::Committed);
            }
            Phase::Release(from) => {
                ensure(store.pins.is_drained(), Error::Busy)?;
                self.released = log.start;
                let page = (from..store.space.dirty.len()).find(|it| store.space.dirty[*it]);
                page.inspect(|it| store.space.release_page(*it))
                    .map_or(Phase::Idle, Phase::Release)
            }
        };
        Ok(Outcome::Continued)
    }

    fn write_page(&mut self, io: &mut dyn Queue, store: &mut Store, page: usize) -> Result<()> {
        store.can_write()?;
        let bytes = &mut self.buffer[..BLOCK_BYTES];
        bytes.fill(0);
        match page.checked_sub(store.layout.space_pages()) {
            None => store.space.encode_page(page, &mut Writer(bytes)),
            Some(page) => self.catalog.encode_page(page, &mut Writer(bytes)),
        }
        let slot = self.superblock.pages[page].map_or(0, |it| (it.slot + 1) % PAGE_SLOTS);
        self.superblock.pages[page] = Some(PageRef {
            slot,
            checksum: (store.checksums.metadata)(bytes),
        });
        let copies = store.layout.page(page, slot);
        self.write_mirrored(io, store, copies, BLOCK_BYTES);
        Ok(())
    }

    /// Writes the start of the buffer to the first copy, and leaves the second to the next step.
    fn write_mirrored(
        &mut self,
        io: &mut dyn Queue,
        store: &mut Store,
        copies: Copies,
        bytes: usize,
    ) {
        store.write(io, copies[0], &self.buffer[..bytes]);
        self.second_copy = Some(copies[1]..copies[1] + bytes as u64);
    }
}
