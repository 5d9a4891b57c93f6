//! Finds a dataset's blocks: in the log, or else in its tree.

use core::ops::Range;

use super::Pool;
use crate::catalog::DatasetId;
use crate::error::{Error, Result, ensure};
use crate::io::Queue;
use crate::layout::{CHUNK_BLOCKS, PerBlock, offset_of};
use crate::node::{Entry, Pointer};
use crate::pins::Pin;
use crate::record::Record;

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

    /// Returns false if block `index` of this read is damaged, given its checksum. It may hold another volume's data.
    #[must_use]
    #[inline]
    pub fn accepts(&self, index: usize, checksum: u32) -> bool {
        self.checksums[index] == checksum || self.unverified & 1 << index != 0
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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Location {
    Zeros,
    Lost,
    Disk(u32),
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
        let dataset = &self.catalog[slot];
        ensure(
            !blocks.is_empty() && blocks.end <= dataset.properties.blocks,
            Error::Invalid,
        )?;
        ensure(dataset.created < self.log.visible.lsn, Error::Busy)?;
        let skipped = (blocks.start % CHUNK_BLOCKS) as usize;
        let wanted = blocks.len().min(CHUNK_BLOCKS as usize - skipped);
        let logged = &mut PerBlock::default()[..wanted];
        let root = self.search_log(slot, blocks.start, logged);
        let entry = match logged.contains(&None) {
            true => self.store.entry(io, root, blocks.start / CHUNK_BLOCKS)?,
            false => Entry::default(),
        };
        let mut checksums = PerBlock::default();
        let mut locate = |at: usize| {
            let (record, block) = (logged[at].map(|lsn| self.log.record(lsn)), skipped + at);
            checksums[at] = record.map_or(entry.checksums[block], |it| it.checksum);
            match record {
                Some(record) if record.has(Record::LOST) => Location::Lost,
                Some(record) if record.is_write() => Location::Disk(record.address),
                None if entry.lost & 1 << block != 0 => Location::Lost,
                None if entry.present & 1 << block != 0 => {
                    Location::Disk(entry.chunk * CHUNK_BLOCKS + block as u32)
                }
                _ => Location::Zeros,
            }
        };
        let first = locate(0);
        let continues = |at: &usize| match first {
            Location::Disk(address) => locate(*at) == Location::Disk(address + *at as u32),
            _ => locate(*at) == first,
        };
        let count = 1 + (1..wanted).take_while(continues).count();
        let is_unverified =
            |at: &usize| logged[*at].is_none() && entry.unverified & 1 << (skipped + at) != 0;
        Ok(match first {
            Location::Zeros => Extent::Zeros(count as u32),
            Location::Lost => Extent::Lost(count as u32),
            Location::Disk(address) => Extent::Data(Read {
                address,
                checksums,
                count,
                unverified: (0..count)
                    .filter(is_unverified)
                    .fold(0, |mask, at| mask | 1 << at),
                pin: self.store.pins.pin(),
            }),
        })
    }

    /// Reports that the disk has completed a read, successfully or not.
    pub fn finish_read(&mut self, read: Read) {
        self.store.pins.unpin(read.pin);
    }

    /// Finds the newest record of each block from `first` on, and returns the tree that has the other blocks. A dataset
    /// whose creation is still in the log has no tree yet: it continues its origin as that was then.
    pub(super) fn search_log(
        &self,
        mut slot: u16,
        first: u32,
        newest: &mut [Option<u64>],
    ) -> Pointer {
        let mut limit = self.log.visible.lsn;
        loop {
            for (block, newest) in (first..).zip(&mut *newest) {
                *newest = newest.or_else(|| self.log.last_write(slot, block, limit));
            }
            self.log.overlay_discards(slot, first, limit, newest);
            let dataset = &self.catalog[slot];
            match dataset.origin {
                Some(origin) => (slot, limit) = (origin, dataset.created),
                None => return dataset.tree.root,
            }
        }
    }
}
