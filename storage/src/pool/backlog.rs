//! Bounds the figures of used space for the time when the log will have been applied, without any I/O.
//!
//! Only a leaf could tell whether a write fills a hole, so each written chunk is assumed to. Discards and deletions are
//! assumed to free nothing.

use alloc::vec::Vec;

use super::{Pool, Usage};
use crate::catalog::{Change, Dataset, DatasetId, Kind};
use crate::layout::{CHUNK_BLOCKS, CHUNK_BYTES};
use crate::record::Operation;

/// So many chunks are remembered. One that is written again after it has been forgotten counts twice.
const REMEMBERED_CHUNKS: usize = 4096;
/// Keeps the first chunks of different volumes apart in that table.
const SLOT_STRIDE: usize = 1597;

/// The chunks that the log has written to one dataset.
#[derive(Clone, Copy, Default)]
struct Written {
    /// To its origin, before its creation.
    inherited: u32,
    /// While it shared nothing, so that only holes need space.
    exclusive: u32,
    shared: u32,
    /// The snapshots of it that are in the log.
    snapshots: u16,
}

impl Written {
    fn total(self) -> u32 {
        self.inherited + self.exclusive + self.shared
    }
}

/// What a dataset will take. The sum of both figures is an upper bound, and so is the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The data that it will map.
    pub mapped_bytes: u64,
    /// What its writes will leave to its snapshots.
    pub displaced_bytes: u64,
}

/// A summary of a pool's log. Start with the default, and [update](Self::update) it before asking anything.
#[derive(Default)]
pub struct Backlog {
    /// It covers the records from `start` to `end`.
    start: u64,
    end: u64,
    /// By slot.
    written: Vec<Written>,
    /// A slot, its number of snapshots, and a chunk's index.
    remembered: Vec<(u16, u16, u32)>,
    steps: u64,
}

impl Backlog {
    /// Reads the records that are new since the last call.
    #[cold]
    pub fn update(&mut self, pool: &Pool) {
        let log = &pool.log;
        if self.start != log.start.lsn || self.end > log.visible.lsn {
            *self = Self::default();
            (self.start, self.end) = (log.start.lsn, log.start.lsn);
        }
        for lsn in self.end..log.visible.lsn {
            let record = log.record(lsn);
            if record.is_write() {
                self.add_write(pool, record.slot, record.block / CHUNK_BLOCKS);
            } else if record.operation == Operation::Discard {
                // A discard's checksum is the number of its leaves.
                self.steps += 1 + u64::from(record.checksum);
            } else if let Some(change) = log.change(lsn) {
                self.steps += 1;
                if let Change::Create {
                    origin: Some(origin),
                    ..
                } = *change
                {
                    self.written_mut(origin).snapshots += 1;
                    self.written_mut(record.slot).inherited = self.written(origin).total();
                }
            }
        }
        self.end = log.visible.lsn;
    }

    fn add_write(&mut self, pool: &Pool, slot: u16, index: u32) {
        if self.remembered.is_empty() {
            self.remembered.resize(REMEMBERED_CHUNKS, (0, 0, u32::MAX));
        }
        let snapshots = self.written(slot).snapshots;
        let (key, at) = (
            (slot, snapshots, index),
            usize::from(slot) * SLOT_STRIDE + index as usize,
        );
        if core::mem::replace(&mut self.remembered[at % REMEMBERED_CHUNKS], key) == key {
            return;
        }
        self.steps += 1;
        let has_parent = |it: &Dataset| it.origin.or(it.tree.parent).is_some();
        match snapshots > 0 || pool.catalog.get(slot).is_some_and(has_parent) {
            true => self.written_mut(slot).shared += 1,
            false => self.written_mut(slot).exclusive += 1,
        }
    }

    fn written(&self, slot: u16) -> Written {
        self.written
            .get(usize::from(slot))
            .copied()
            .unwrap_or_default()
    }

    fn written_mut(&mut self, slot: u16) -> &mut Written {
        let at = usize::from(slot);
        self.written
            .resize(self.written.len().max(at + 1), Written::default());
        &mut self.written[at]
    }

    /// About how many chunks, leaves and changes a checkpoint has to deal with. With none, the figures are exact.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The chunks that a dataset will map, those of them that fill its holes, and those that it overwrites in copies.
    fn chunks(&self, pool: &Pool, slot: u16) -> [u64; 3] {
        let written = self.written(slot);
        let size = u64::from(pool.catalog[slot].properties.blocks.div_ceil(CHUNK_BLOCKS));
        let applied = u64::from(pool.catalog[pool.base_of(slot)].tree.chunks);
        [
            size.min(applied + u64::from(written.total())),
            size.saturating_sub(applied).min(written.exclusive.into()),
            u64::from(written.shared).min(size * (1 + u64::from(written.snapshots))),
        ]
    }

    /// What a dataset will take; nothing if it does not exist.
    #[must_use]
    pub fn forecast(&self, pool: &Pool, id: DatasetId) -> Forecast {
        let Ok(dataset) = pool.catalog.resolve(id) else {
            return Forecast::default();
        };
        let [mapped, filled, copied] = self.chunks(pool, id.slot);
        let before =
            pool.catalog[pool.base_of(id.slot)].tree.chunks + self.written(id.slot).inherited;
        let displaced = match dataset.properties.kind {
            Kind::Reserved => copied,
            // What is counted as mapped must not count again.
            Kind::Thin | Kind::Snapshot => {
                copied.min((u64::from(before) + filled + copied).saturating_sub(mapped))
            }
        };
        Forecast {
            mapped_bytes: mapped * CHUNK_BYTES as u64,
            displaced_bytes: displaced * CHUNK_BYTES as u64,
        }
    }

    /// How full the pool will be at most, apart from new nodes.
    #[must_use]
    pub fn usage(&self, pool: &Pool) -> Usage {
        let mut usage = pool.usage();
        for (slot, dataset) in pool.catalog.iter() {
            let [_, filled, copied] = self.chunks(pool, slot).map(|it| it * CHUNK_BYTES as u64);
            usage.used += filled + copied;
            if dataset.properties.kind == Kind::Reserved {
                usage.reserved = usage.reserved.saturating_sub(filled);
            }
        }
        usage
    }
}
