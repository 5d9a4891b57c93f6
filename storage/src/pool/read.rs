//! Finds a dataset's blocks: in the log, or else in its tree.

use core::ops::Range;

use super::Pool;
use crate::catalog::DatasetId;
use crate::checksums::Checksums;
use crate::error::{Error, Result, ensure};
use crate::io::Queue;
use crate::layout::{CHUNK_BLOCKS, PerBlock, offset_of};
use crate::node::{BlockMapping, Location, Pointer};
use crate::pins::Pin;
use crate::record::Record;
use crate::store::Leaf;

/// The start of a range that is to be read.
#[derive(Debug)]
#[must_use]
pub enum Extent {
    /// So many blocks are zeros.
    Zeros(u32),
    /// So many blocks are lost.
    Lost(u32),
    /// Some blocks are on the disk.
    Data(Read),
}

/// Where the caller is to read data. Checkpoints leave it alone until this is passed to [`Pool::finish_read`].
#[derive(Debug)]
#[must_use]
pub struct Read {
    pub(super) address: u32,
    checksums: PerBlock<u32>,
    count: usize,
    /// A bit for each block without a checksum.
    pub(super) unverified: u16,
    pin: Pin,
}

impl Read {
    /// The byte offset in the pool.
    #[must_use]
    pub fn offset(&self) -> u64 {
        offset_of(self.address)
    }

    /// One for each block. That of an unverified block means nothing, so compare with [`Self::accepts`].
    #[must_use]
    pub fn checksums(&self) -> &[u32] {
        &self.checksums[..self.count]
    }

    /// Returns false if `block`, the one at `index` in this read, is damaged. It may hold another volume's data.
    #[must_use]
    #[inline]
    pub fn accepts(&self, index: usize, block: &[u8], checksums: Checksums) -> bool {
        self.unverified & 1 << index != 0 || checksums.matches(block, self.checksums[index])
    }
}

/// What the pool knows about a block's contents without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredChecksum {
    /// It was written with this checksum.
    Known(u32),
    /// It is a hole.
    Zeros,
    /// It was taken over, and has not been summed yet.
    Unverified,
    /// It reads as an error.
    Lost,
}

/// An [`Extent`] whose checksums are kept by the caller.
#[derive(Clone, Copy)]
pub(crate) struct Run {
    pub first: Location,
    pub count: u16,
    /// A bit for each block without a checksum.
    pub unverified: u16,
}

impl Pool {
    /// Locates the first of `blocks`, and those after it in the same chunk that can be read with it.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, or `Invalid` for a range outside the dataset.
    pub fn begin_read(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        blocks: Range<u32>,
    ) -> Result<Extent> {
        self.catalog.resolve(id)?;
        self.locate(io, id.slot, blocks)
    }

    /// The checksum that a block is expected to have.
    ///
    /// # Errors
    /// As [`Self::begin_read`].
    pub fn stored_checksum(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        block: u32,
    ) -> Result<StoredChecksum> {
        let read = match self.begin_read(io, id, block..block.saturating_add(1))? {
            Extent::Zeros(_) => return Ok(StoredChecksum::Zeros),
            Extent::Lost(_) => return Ok(StoredChecksum::Lost),
            Extent::Data(read) => read,
        };
        let checksum = match read.unverified {
            0 => StoredChecksum::Known(read.checksums[0]),
            _ => StoredChecksum::Unverified,
        };
        self.finish_read(read);
        Ok(checksum)
    }

    /// As [`Self::begin_read`], also for a deleted dataset whose tree is still whole.
    pub(super) fn locate(
        &mut self,
        io: &mut dyn Queue,
        slot: u16,
        blocks: Range<u32>,
    ) -> Result<Extent> {
        let mut checksums = PerBlock::default();
        let run = self.locate_several(io, slot, blocks, &mut checksums)?;
        Ok(match run.first {
            Location::Zeros => Extent::Zeros(run.count.into()),
            Location::Lost => Extent::Lost(run.count.into()),
            Location::Disk(address) => Extent::Data(Read {
                address,
                checksums,
                count: run.count.into(),
                unverified: run.unverified,
                pin: self.pin(),
            }),
        })
    }

    /// As [`Self::begin_read`], without copying checksums around. They go to `checksums`, which has room for one for
    /// each of `blocks`. The caller must [pin](Self::pin) data before the next poll.
    #[inline(always)]
    pub(crate) fn locate_run(
        &mut self,
        io: &mut dyn Queue,
        id: DatasetId,
        blocks: Range<u32>,
        checksums: &mut [u32],
    ) -> Result<Run> {
        self.catalog.resolve(id)?;
        match blocks.len() {
            // Random reads get a version without loops.
            1 => self.locate_up_to::<1>(io, id.slot, blocks, checksums),
            _ => self.locate_several(io, id.slot, blocks, checksums),
        }
    }

    #[inline(never)]
    fn locate_several(
        &mut self,
        io: &mut dyn Queue,
        slot: u16,
        blocks: Range<u32>,
        checksums: &mut [u32],
    ) -> Result<Run> {
        self.locate_up_to::<{ CHUNK_BLOCKS as usize }>(io, slot, blocks, checksums)
    }

    #[inline(always)]
    fn locate_up_to<const BLOCKS: usize>(
        &mut self,
        io: &mut dyn Queue,
        slot: u16,
        blocks: Range<u32>,
        checksums: &mut [u32],
    ) -> Result<Run> {
        let dataset = &self.catalog[slot];
        ensure(
            !blocks.is_empty() && blocks.end <= dataset.properties.blocks,
            Error::Invalid,
        )?;
        ensure(dataset.created < self.log.visible.lsn, Error::Busy)?;
        let skipped = (blocks.start % CHUNK_BLOCKS) as usize;
        let wanted = blocks.len().min(CHUNK_BLOCKS as usize - skipped);
        let logged = &mut [None; BLOCKS][..wanted.clamp(1, BLOCKS)];
        let root = self.search_log(slot, blocks.start, logged);
        let leaf = match logged.contains(&None) {
            true => self.store.leaf(io, root, blocks.start / CHUNK_BLOCKS)?,
            false => Leaf::Hole,
        };
        let mut run = Run {
            first: Location::Zeros,
            count: 0,
            unverified: 0,
        };
        for (at, &lsn) in (0..).zip(&*logged) {
            let block = self.map_block(blocks.start + at, lsn, leaf);
            let expected = match run.first {
                Location::Disk(address) => Location::Disk(address + at),
                other => other,
            };
            if at == 0 {
                run.first = block.location;
            } else if block.location != expected {
                break;
            }
            checksums[at as usize] = block.checksum;
            run.unverified |= u16::from(block.is_unverified) << at;
            run.count += 1;
        }
        Ok(run)
    }

    /// Maps a block by its newest record, or else by its leaf.
    #[inline(always)]
    fn map_block(&self, block: u32, lsn: Option<u64>, leaf: Leaf) -> BlockMapping {
        let (location, checksum) = match (lsn.map(|it| self.log.record(it)), leaf) {
            (None, Leaf::Cached(at)) => return self.store.cache.nodes[at].block(block),
            (None, Leaf::Lost) => (Location::Lost, 0),
            (Some(record), _) if record.has(Record::LOST) => (Location::Lost, 0),
            (Some(record), _) if record.is_write() => {
                (Location::Disk(record.address), record.checksum)
            }
            _ => (Location::Zeros, 0),
        };
        BlockMapping {
            location,
            checksum,
            is_unverified: false,
        }
    }

    /// Keeps checkpoints from the data that has just been located, until [`Self::unpin`].
    pub(crate) fn pin(&mut self) -> Pin {
        self.store.pins.pin()
    }

    pub(crate) fn unpin(&mut self, pin: Pin) {
        self.store.pins.unpin(pin);
    }

    /// Reports that the disk has completed a read, successfully or not.
    pub fn finish_read(&mut self, read: Read) {
        self.unpin(read.pin);
    }

    /// Finds the newest record of each block from `first` on, and returns the tree that has the other blocks. A dataset
    /// whose creation is still in the log has no tree yet: it continues its origin as that was then.
    #[inline(always)]
    pub(super) fn search_log(
        &self,
        mut slot: u16,
        first: u32,
        newest: &mut [Option<u64>],
    ) -> Pointer {
        let mut limit = self.log.visible.lsn;
        loop {
            for (at, newest) in newest.iter_mut().enumerate() {
                let block = first + at as u32;
                *newest = newest.or_else(|| self.log.last_write(slot, block, limit));
            }
            if self.log.discards() > 0 {
                self.log.overlay_discards(slot, first, limit, newest);
            }
            let dataset = &self.catalog[slot];
            match dataset.origin {
                Some(origin) => (slot, limit) = (origin, dataset.created),
                None => return dataset.tree.root,
            }
        }
    }
}
