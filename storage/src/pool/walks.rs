//! Questions that walk a dataset's tree, one short step for each call.

use core::ops::Range;

use super::Pool;
use crate::catalog::DatasetId;
use crate::checkpoint::reap::{Exclusive, Victim};
use crate::error::{Error, Result, ensure};
use crate::io::Queue;
use crate::layout::{CHUNK_BLOCKS, CHUNK_BYTES};
use crate::node::{self, TREE_CHUNKS};
use crate::record::Lsn;

/// A range of blocks, and whether it has changed. Changes are tracked by chunk, and more coarsely among holes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// It has not.
    No(Range<u32>),
    /// It is all zeros now.
    ToZeros(Range<u32>),
    /// It has to be read.
    ToData(Range<u32>),
}

/// The state of a count of the data that deleting a dataset would free. Start with the default.
#[derive(Clone, Debug, Default)]
pub struct Reclaimable {
    index: u32,
    chunks: u64,
}

impl Pool {
    /// Classifies a range that starts at `block` by whether it was written or discarded at position `since` or later.
    /// For a volume this covers the operations up to [`Self::applied`].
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
            .descend(io, dataset.tree.root, index, |it, _| it.position >= since)?;
        let end = path
            .leaf
            .map_or(node::span(path.level, index).end, |_| index + 1);
        let blocks = block..dataset.properties.blocks.min(end * CHUNK_BLOCKS);
        Ok(match self.store.entry_at(&path, index) {
            entry if entry.position < since => Changed::No(blocks),
            entry if entry.is_hole() => Changed::ToZeros(blocks),
            _ => Changed::ToData(blocks),
        })
    }

    /// Continues a count, and returns its bytes when it is complete. It is exact if no checkpoint commits meanwhile.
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
        count.index = victim.visit(io, &mut self.store, &self.catalog, count.index, |_, it| {
            count.chunks += u64::from(matches!(it, Exclusive::Chunk(_)));
            Ok(())
        })?;
        Ok(None)
    }

    fn await_tree(&mut self, id: DatasetId) -> Result<()> {
        let created = Lsn(self.catalog.resolve(id)?.created + 1);
        self.apply(created);
        ensure(
            self.applied() >= created,
            self.failure.unwrap_or(Error::Busy),
        )
    }
}
