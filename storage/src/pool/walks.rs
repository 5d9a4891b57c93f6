//! Questions that walk a dataset's tree, one short step for each call.

use core::ops::Range;

use super::Pool;
use crate::catalog::DatasetId;
use crate::checkpoint::reap::{Exclusive, Victim};
use crate::error::{Error, Result, ensure};
use crate::io::Queue;
use crate::layout::{CHUNK_BLOCKS, CHUNK_BYTES, PerBlock};
use crate::log_map::{Since, layers};
use crate::node::{self, Entry, LEVELS, Pointer, TREE_CHUNKS};
use crate::record::{Lsn, Operation, Record};

/// A range of blocks, and whether it has changed. The log tracks changes by block; the trees do so by chunk, and more
/// coarsely among holes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// It has not.
    No(Range<u32>),
    /// It is all zeros now.
    ToZeros(Range<u32>),
    /// It has to be read, and may be lost.
    ToData(Range<u32>),
}

impl Changed {
    /// The range. A walk continues at its end.
    #[must_use]
    pub fn blocks(&self) -> Range<u32> {
        let (Self::No(blocks) | Self::ToZeros(blocks) | Self::ToData(blocks)) = self;
        blocks.clone()
    }
}

/// Blocks that are classified alike.
struct Run {
    blocks: Range<u32>,
    is_changed: bool,
    is_zeros: bool,
}

impl Run {
    fn limit(&mut self, end: u32) {
        self.blocks.end = self.blocks.end.min(end);
    }
}

impl From<Run> for Changed {
    fn from(run: Run) -> Self {
        match (run.is_changed, run.is_zeros) {
            (false, _) => Self::No(run.blocks),
            (true, true) => Self::ToZeros(run.blocks),
            (true, false) => Self::ToData(run.blocks),
        }
    }
}

/// What two trees have from some chunk on.
struct Comparison {
    /// The chunk before which this holds.
    end: u32,
    is_same: bool,
    /// Placeholders, unless the range is one chunk.
    entries: [Entry; 2],
}

/// The state of a count of the data that deleting would free. Start with the default.
#[derive(Clone, Debug, Default)]
pub struct Reclaimable {
    index: u32,
    chunks: u64,
}

impl Pool {
    /// Classifies a range that starts at `block` by whether it was written or discarded at position `since` or later.
    /// This covers all visible operations.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, or `Invalid` for a block outside the dataset.
    pub fn next_change(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        block: u32,
        since: u64,
    ) -> Result<Changed> {
        let size = self.catalog.resolve(id)?.properties.blocks;
        ensure(block < size, Error::Invalid)?;
        self.classify(io, id, block..size, since).map(Changed::from)
    }

    /// The position of the last write or discard of `block`, or a higher one: the trees keep one for each chunk. It is
    /// `u64::MAX` while a change of the block is not yet visible.
    ///
    /// # Errors
    /// As [`Self::next_change`].
    #[cold]
    pub fn last_change(&mut self, io: &mut dyn Queue, id: DatasetId, block: u32) -> Result<u64> {
        let root = self.root_of(id)?;
        ensure(
            block < self.catalog[id.slot].properties.blocks,
            Error::Invalid,
        )?;
        let mut pending = (self.log.visible.lsn..self.log.end.lsn).map(|lsn| self.log.record(lsn));
        let is_data = |it: &Record| it.is_write() || it.operation == Operation::Discard;
        if pending.any(|it| it.slot == id.slot && is_data(it) && it.blocks().contains(&block)) {
            return Ok(u64::MAX);
        }
        let mut newest = [None];
        self.search_log(id.slot, block, &mut newest);
        if let [Some(lsn)] = newest {
            return Ok(self.log.record(lsn).position);
        }
        let index = block / CHUNK_BLOCKS;
        let path = self.store.descend(io, root, index, &|_, _| true)?;
        Ok(self.store.entry_at(&path, index).position)
    }

    /// Classifies the start of `blocks`, which may lie past the dataset's end.
    fn classify(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        blocks: Range<u32>,
        position: u64,
    ) -> Result<Run> {
        let (root, index) = (self.root_of(id)?, blocks.start / CHUNK_BLOCKS);
        let path = self
            .store
            .descend(io, root, index, &|it, _| it.position >= position)?;
        let entry = self.store.entry_at(&path, index);
        let mut run = Run {
            blocks,
            is_changed: entry.position >= position,
            is_zeros: entry.is_hole(),
        };
        run.limit(path.end(index) * CHUNK_BLOCKS);
        self.overlay_log(id, Since { position, lsn: 0 }, &mut run);
        Ok(run)
    }

    /// Classifies a range that starts at `block` as zeros or data.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, or `Invalid` for a block outside the dataset.
    pub fn next_data(&mut self, io: &mut dyn Queue, id: DatasetId, block: u32) -> Result<Changed> {
        self.next_change(io, id, block, 0)
    }

    /// Classifies a range of `to` that starts at `block` by whether it may differ from `from`, which counts as zeros
    /// past its end. What the two share is skipped, so the cost depends on the difference. They need not be related.
    ///
    /// # Errors
    /// As [`Self::next_change`].
    pub fn next_difference(
        &mut self,
        io: &mut dyn Queue,
        from: DatasetId,
        to: DatasetId,
        block: u32,
    ) -> Result<Changed> {
        let roots = [self.root_of(from)?, self.root_of(to)?];
        let size = self.catalog[to.slot].properties.blocks;
        ensure(block < size, Error::Invalid)?;
        let trees = self.compare(io, roots, block / CHUNK_BLOCKS)?;
        let mut run = Run {
            blocks: block..size.min(trees.end * CHUNK_BLOCKS),
            is_changed: !trees.is_same,
            is_zeros: false,
        };
        let since = Since {
            position: 0,
            lsn: self.fork_of(from.slot, to.slot),
        };
        self.overlay_log(from, since, &mut run);
        run.is_zeros = trees.entries[1].is_hole();
        self.overlay_log(to, since, &mut run);
        // Most of what a file system discards has been a hole before. That is left out by whole chunks.
        if run.is_changed && run.is_zeros {
            let old = self.classify(io, from, run.blocks.clone(), 0)?;
            let whole_chunks_end = old.blocks.end - old.blocks.end % CHUNK_BLOCKS;
            run.is_changed = !old.is_zeros || whole_chunks_end <= block;
            run.limit(match run.is_changed {
                true => old.blocks.end.next_multiple_of(CHUNK_BLOCKS),
                false => whole_chunks_end,
            });
        }
        Ok(run.into())
    }

    /// The LSN before which two datasets have the same records in the log.
    fn fork_of(&self, one: u16, other: u16) -> u64 {
        let layers = |slot| layers(&self.catalog, slot, self.log.visible.lsn);
        layers(one)
            .find_map(|(slot, end)| Some(layers(other).find(|it| it.0 == slot)?.1.min(end)))
            .unwrap_or(0)
    }

    /// Descends two trees together towards chunk `index`, until they meet or both end.
    #[inline(never)]
    fn compare(
        &mut self,
        io: &mut dyn Queue,
        mut pointers: [Pointer; 2],
        index: u32,
    ) -> Result<Comparison> {
        let mut entries = [Entry::default(); 2];
        for level in (0..LEVELS).rev() {
            let [one, other] = &pointers;
            let is_same = one.is_stored() && one == other || one.is_hole() && other.is_hole();
            if is_same || !one.is_stored() && !other.is_stored() {
                let entries = pointers.each_ref().map(Entry::placeholder);
                return Ok(Comparison {
                    end: node::span(level, index).end,
                    is_same,
                    entries,
                });
            }
            for (pointer, entry) in pointers.iter_mut().zip(&mut entries) {
                match (self.store.load(io, pointer, level)?, level) {
                    (Some(at), 0) => *entry = self.store.cache.nodes[at].entry(index),
                    (None, 0) => *entry = Entry::placeholder(pointer),
                    (Some(at), _) => *pointer = self.store.cache.nodes[at].pointer(level, index),
                    (None, _) => *pointer = pointer.placeholder(),
                }
            }
        }
        // A shared chunk is never overwritten. Equal checksums, in contrast, would prove nothing.
        let [one, other] = &entries;
        let is_same =
            (one.chunk, one.present) == (other.chunk, other.present) && one.lost | other.lost == 0;
        Ok(Comparison {
            end: index + 1,
            is_same,
            entries,
        })
    }

    /// Corrects what a dataset's tree says about `run` by the log, and shortens it as needed.
    #[inline(never)]
    fn overlay_log(&mut self, id: DatasetId, since: Since, run: &mut Run) {
        let (dataset, block) = (&self.catalog[id.slot], run.blocks.start);
        if dataset.properties.is_snapshot() && dataset.origin.is_none()
            || dataset.position < since.position
        {
            return;
        }
        let layers = layers(&self.catalog, id.slot, self.log.visible.lsn);
        for (lsn, discard) in layers.flat_map(|(slot, end)| self.log.discards_of(slot, end)) {
            if discard.block > block {
                run.limit(discard.block);
            } else if discard.blocks().end > block {
                run.limit(discard.blocks().end);
                run.is_changed |= since.includes(lsn, discard);
                run.is_zeros = true;
            }
        }
        let index = block / CHUNK_BLOCKS;
        let window = self
            .log_map
            .window(&self.log, &self.catalog, id, since, index);
        let relevant = if run.is_changed {
            &window.written
        } else {
            &window.written_since
        };
        let next = relevant.next(index, run.blocks.end.div_ceil(CHUNK_BLOCKS));
        run.limit(next.max(index + 1) * CHUNK_BLOCKS);
        if next == index && (run.is_zeros || !run.is_changed) {
            let newest = &mut PerBlock::default()[..run.blocks.len()];
            self.search_log(id.slot, block, newest);
            let mut is_write = newest
                .iter()
                .map(|it| it.map(|lsn| self.log.record(lsn).is_write()));
            let first = is_write.next().flatten();
            run.limit(block + 1 + is_write.take_while(|it| *it == first).count() as u32);
            run.is_changed |= first.is_some();
            run.is_zeros &= first != Some(true);
        }
    }

    /// Continues a count of the data that `snapshot` has, and neither its parent nor `volume` as of the last
    /// checkpoint. The sum over a volume's snapshots is what they hold beyond the volume, with each chunk counted once.
    ///
    /// # Errors
    /// As [`Self::next_change`].
    pub fn count_snapshot_only(
        &mut self,
        io: &mut dyn Queue,
        snapshot: DatasetId,
        volume: DatasetId,
        count: &mut Reclaimable,
    ) -> Result<Option<u64>> {
        let roots = [self.root_of(snapshot)?, self.root_of(volume)?];
        if count.index >= TREE_CHUNKS || roots[0] == roots[1] {
            return Ok(Some(count.chunks * CHUNK_BYTES as u64));
        }
        // What a deleted ancestor shares with its only child is about to be the child's.
        let catalog = &self.catalog;
        let inherited = core::iter::successors(Some(self.base_of(snapshot.slot)), |it| {
            catalog[*it].tree.parent
        })
        .skip(1)
        .find(|it| !catalog[*it].is_deleted || catalog.children(*it).nth(1).is_some())
        .map_or(0, |it| catalog[it].created);
        let own = self
            .store
            .descend(io, roots[0], count.index, &|it, _| it.born > inherited)?;
        let end = node::span(own.level, count.index).end;
        while own.leaf.is_some() && count.index < end {
            let trees = self.compare(io, roots, count.index)?;
            let [held, current] = &trees.entries;
            count.chunks +=
                u64::from(held.chunk != 0 && held.born > inherited && held.chunk != current.chunk);
            count.index = trees.end;
        }
        count.index = count.index.max(end);
        Ok(None)
    }

    /// Continues a count of what only this dataset holds, and returns its bytes when it is complete. It is exact
    /// if no checkpoint commits meanwhile. Unlike the other walks, it waits for a new dataset's tree and for deletions.
    ///
    /// # Errors
    /// As [`Self::next_change`].
    pub fn count_reclaimable(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        count: &mut Reclaimable,
    ) -> Result<Option<u64>> {
        if self.catalog.resolve(id)?.origin.is_some() {
            self.apply(Lsn(id.created + 1));
            return Err(self.failure.unwrap_or(Error::Busy));
        }
        // The tree of a relative that is half freed cannot be compared with.
        ensure(!self.can_reap, self.failure.unwrap_or(Error::Busy))?;
        let Some(victim) =
            Victim::new(&self.catalog, id.slot).filter(|_| count.index < TREE_CHUNKS)
        else {
            return Ok(Some(count.chunks * CHUNK_BYTES as u64));
        };
        count.index = victim.visit(
            io,
            &mut self.store,
            &self.catalog,
            count.index,
            &mut |_, it| {
                count.chunks += u64::from(matches!(it, Exclusive::Chunk(_)));
                Ok(())
            },
        )?;
        Ok(None)
    }

    /// The slot with the tree that a dataset's records overlay: its own, once its creation has been applied.
    pub(super) fn base_of(&self, slot: u16) -> u16 {
        layers(&self.catalog, slot, 0)
            .last()
            .map_or(slot, |it| it.0)
    }

    /// The root of that tree. A new snapshot or clone waits for the writes before it.
    fn root_of(&self, id: DatasetId) -> Result<Pointer> {
        let dataset = self.catalog.resolve(id)?;
        ensure(
            dataset.origin.is_none() || id.created < self.log.visible.lsn,
            Error::Busy,
        )?;
        Ok(self.catalog[self.base_of(id.slot)].tree.root)
    }
}
