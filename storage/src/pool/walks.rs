//! Questions that walk a dataset's tree, one short step for each call.

use core::ops::Range;

use super::{Extent, Pool};
use crate::catalog::DatasetId;
use crate::checkpoint::reap::{Exclusive, Victim};
use crate::error::{Error, Result, ensure};
use crate::io::Queue;
use crate::layout::{CHUNK_BLOCKS, CHUNK_BYTES};
use crate::node::{self, Entry, LEVELS, Pointer, TREE_CHUNKS};
use crate::record::Lsn;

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
    /// This covers all visible operations. A new snapshot or clone first waits for a checkpoint.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, `Invalid` for a block outside the dataset, or the pool's failure if that keeps the dataset
    /// from getting its tree.
    pub fn next_change(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        block: u32,
        since: u64,
    ) -> Result<Changed> {
        self.await_tree(id)?;
        let (dataset, index) = (&self.catalog[id.slot], block / CHUNK_BLOCKS);
        ensure(block < dataset.properties.blocks, Error::Invalid)?;
        let path = self
            .store
            .descend(io, dataset.tree.root, index, &|it, _| it.position >= since)?;
        let blocks = block
            ..dataset
                .properties
                .blocks
                .min(path.end(index) * CHUNK_BLOCKS);
        let entry = self.store.entry_at(&path, index);
        let mut run = Run {
            blocks,
            is_changed: entry.position >= since,
            is_zeros: entry.is_hole(),
        };
        self.overlay_log(id, since, &mut run);
        Ok(run.into())
    }

    /// Classifies a range that starts at `block` as zeros or data.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, or `Invalid` for a block outside the dataset.
    pub fn next_data(&mut self, io: &mut dyn Queue, id: DatasetId, block: u32) -> Result<Changed> {
        let dataset = self.catalog.resolve(id)?;
        if dataset.origin.is_none() || self.failure.is_none() {
            return self.next_change(io, id, block, 0);
        }
        // A read-only pool never gives the dataset a tree.
        Ok(
            match self.locate(io, id.slot, block..dataset.properties.blocks)? {
                Extent::Zeros(count) => Changed::ToZeros(block..block + count),
                Extent::Lost(count) => Changed::ToData(block..block + count),
                Extent::Data(read) => {
                    let count = read.checksums().len() as u32;
                    self.finish_read(read);
                    Changed::ToData(block..block + count)
                }
            },
        )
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
        let roots = [self.await_tree(from)?, self.await_tree(to)?];
        let size = self.catalog[to.slot].properties.blocks;
        ensure(block < size, Error::Invalid)?;
        let trees = self.compare(io, roots, block / CHUNK_BLOCKS)?;
        let mut run = Run {
            blocks: block..size.min(trees.end * CHUNK_BLOCKS),
            is_changed: !trees.is_same,
            is_zeros: false,
        };
        self.overlay_log(from, 0, &mut run);
        run.is_zeros = trees.entries[1].is_hole();
        self.overlay_log(to, 0, &mut run);
        Ok(run.into())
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
    fn overlay_log(&mut self, id: DatasetId, since: u64, run: &mut Run) {
        let (dataset, block) = (&self.catalog[id.slot], run.blocks.start);
        if dataset.properties.is_snapshot() || dataset.position < since {
            return;
        }
        for discard in self.log.visible_discards(id.slot) {
            if discard.block > block {
                run.limit(discard.block);
            } else if discard.blocks().end > block {
                run.limit(discard.blocks().end);
                run.is_changed |= discard.position >= since;
                run.is_zeros = true;
            }
        }
        let index = block / CHUNK_BLOCKS;
        let window = self.log_map.window(&self.log, id, since, index);
        let relevant = if run.is_changed {
            &window.written
        } else {
            &window.written_since
        };
        let next = relevant.next(index, run.blocks.end.div_ceil(CHUNK_BLOCKS));
        run.limit(next.max(index + 1) * CHUNK_BLOCKS);
        if next == index && (run.is_zeros || !run.is_changed) {
            let is_logged = |block| {
                self.log
                    .last_write(id.slot, block, self.log.visible.lsn)
                    .is_some()
            };
            let is_written = is_logged(block);
            run.limit(
                run.blocks
                    .clone()
                    .find(|it| is_logged(*it) != is_written)
                    .unwrap_or(u32::MAX),
            );
            run.is_changed |= is_written;
            run.is_zeros &= !is_written;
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
        let roots = [self.await_tree(snapshot)?, self.await_tree(volume)?];
        ensure(!self.can_reap, self.failure.unwrap_or(Error::Busy))?;
        if count.index >= TREE_CHUNKS {
            return Ok(Some(count.chunks * CHUNK_BYTES as u64));
        }
        let inherited = self.catalog.shared_until(snapshot.slot, count.index);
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
    /// if no checkpoint commits meanwhile.
    ///
    /// # Errors
    /// As [`Self::next_change`].
    pub fn count_reclaimable(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        count: &mut Reclaimable,
    ) -> Result<Option<u64>> {
        self.await_tree(id)?;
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

    /// A dataset's root. A snapshot or clone gets it from the first checkpoint after its creation.
    fn await_tree(&mut self, id: DatasetId) -> Result<Pointer> {
        let dataset = self.catalog.resolve(id)?;
        if dataset.origin.is_none() {
            return Ok(dataset.tree.root);
        }
        self.apply(Lsn(id.created + 1));
        Err(self.failure.unwrap_or(Error::Busy))
    }
}
