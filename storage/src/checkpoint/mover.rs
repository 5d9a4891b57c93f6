//! Moves blocks from the staging ring, or from a shared chunk, into their chunk. Verifying is left to the reader.
//!
//! Most blocks are copied by the host, without passing through the CPU. They go in the log's order, so that one command
//! reads many. Blocks that are cheaper to write together, and copies that have failed, are gathered in a buffer.
//! So are those that the [`StagedCache`] has, which need no read.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::staged_cache::StagedCache;
use crate::error::{Error, Result, ensure};
use crate::io::{COPIES, Purpose, Queue, Tag};
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, PerBlock, offset_of};
use crate::log::Log;
use crate::node::{Entry, bits};
use crate::store::Store;

/// After this many failed reads a block is given up. Only the first attempt includes its neighbours.
const READ_ATTEMPTS: u8 = 3;
/// A step searches this many records for blocks to copy.
const SEARCH_RECORDS: usize = 512;
const _: () = assert!(COPIES == u32::BITS as usize);
/// A card gets this many copies at a time, since a guest may have to wait for all of them.
const CARD_COPIES: usize = 16;

/// The bits for a range of a chunk's blocks.
#[inline]
pub fn mask(blocks: Range<u32>) -> u16 {
    ((1u32 << blocks.end) - (1 << blocks.start)) as u16
}

#[inline]
fn first_run(mask: u16) -> Range<u32> {
    let start = mask.trailing_zeros();
    start..start + (mask >> start).trailing_ones()
}

/// From the first of `blocks` to the last.
fn span(blocks: u16) -> Range<u32> {
    blocks.trailing_zeros()..u16::BITS - blocks.leading_zeros()
}

#[inline]
fn bytes(blocks: &Range<u32>) -> Range<usize> {
    blocks.start as usize * BLOCK_BYTES..blocks.end as usize * BLOCK_BYTES
}

/// The disk blocks between which the host copies.
#[derive(Clone, Copy, Default)]
struct HostCopy {
    source: u32,
    target: u32,
}

#[derive(Default)]
pub struct Mover {
    pub cache: StagedCache,
    buffer: Vec<u8>,
    /// The disk block from which each block comes.
    pub sources: PerBlock<u32>,
    chunk: u32,
    /// A bit for each block of the chunk in that state.
    to_read: u16,
    to_write: u16,
    to_sum: u16,
    unreadable: u16,
    reading: u16,
    failures: u8,
    /// For each record of the log, the disk block to which its data has yet to be copied, or 0.
    targets: Vec<u32>,
    /// The number of those.
    pub deferred: u64,
    copies: [HostCopy; COPIES],
    /// A bit for each of `copies` in that state.
    copying: u32,
    failed: u32,
}

impl Mover {
    pub fn new(log_blocks: u32) -> Self {
        Self {
            buffer: vec![0; CHUNK_BYTES],
            targets: vec![0; log_blocks as usize],
            ..Self::default()
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.buffer.len() + size_of_val(&*self.targets)
    }

    #[inline]
    fn target_of(&mut self, lsn: u64) -> &mut u32 {
        let at = lsn as usize & (self.targets.len() - 1);
        &mut self.targets[at]
    }

    /// Leaves the data of a record to [`Self::copy_deferred`].
    #[inline]
    pub fn defer(&mut self, lsn: u64, target: u32) {
        *self.target_of(lsn) = target;
        self.deferred += 1;
    }

    /// Starts the next batch of copies, of the records from `lsn` on. Returns the record at which to continue.
    pub fn copy_deferred(
        &mut self,
        io: &mut dyn Queue,
        store: &Store,
        log: &Log,
        mut lsn: u64,
    ) -> Result<u64> {
        ensure(self.copying == 0, Error::Busy)?;
        let (end, mut count) = (lsn + SEARCH_RECORDS as u64, 0);
        let most = if store.has_write_cache {
            COPIES
        } else {
            CARD_COPIES
        };
        while lsn < end && count < most && self.deferred > 0 {
            if let target @ 1.. = core::mem::take(self.target_of(lsn)) {
                let (source, tag) = (log.record(lsn).address, Tag(Purpose::Copy(count as u8)));
                io.copy(tag, offset_of(source), offset_of(target), BLOCK_BYTES);
                self.copies[count] = HostCopy { source, target };
                self.deferred -= 1;
                count += 1;
            }
            lsn += 1;
        }
        self.copying = !u32::MAX.unbounded_shl(count as u32);
        Ok(lsn)
    }

    /// Returns true if some of `blocks` are neighbours in their chunk, but not in [`Self::sources`].
    #[inline]
    pub fn splits_neighbours(&self, blocks: u16) -> bool {
        bits(blocks & blocks >> 1).any(|at| self.sources[at] + 1 != self.sources[at + 1])
    }

    /// Fills the buffer with those of the `staged` blocks that the cache has, and returns a bit for each. Their records
    /// are `lsns`.
    #[inline(never)]
    pub fn fetch_cached(
        &mut self,
        store: &Store,
        log: &Log,
        staged: u16,
        lsns: &PerBlock<u64>,
    ) -> u16 {
        let chunk = self.buffer.as_chunks_mut().0;
        self.cache
            .fetch(log, staged, lsns, store.data_checksum, chunk)
    }

    /// Starts to move the blocks that have a bit in `blocks` into the chunk of `entry`. The `cached` ones are in the
    /// buffer already, and the others come from [`Self::sources`].
    pub fn start(&mut self, blocks: u16, cached: u16, entry: &Entry) {
        self.chunk = entry.chunk;
        (self.to_read, self.to_write) = (blocks & !cached, cached);
        (self.to_sum, self.unreadable) = (blocks & entry.unverified, 0);
    }

    /// Busy until all writes have been submitted. Unverified blocks of `entry` get their checksums.
    pub fn poll(&mut self, io: &mut dyn Queue, store: &mut Store, entry: &mut Entry) -> Result<()> {
        if self.to_read | self.to_write != 0 {
            self.move_through_buffer(io, store)?;
            for at in bits(self.to_sum) {
                entry.checksums[at] =
                    (store.data_checksum)(&self.buffer[at * BLOCK_BYTES..][..BLOCK_BYTES]);
            }
            entry.unverified &= !self.to_sum;
            entry.clear(self.to_sum & self.unreadable);
            entry.lost |= self.to_sum & self.unreadable;
        }
        Ok(())
    }

    #[inline]
    fn target(&self, run: &Range<u32>) -> u64 {
        offset_of(self.chunk * CHUNK_BLOCKS + run.start)
    }

    /// Repeats failed copies through the buffer, which tells read errors from write errors. Call it between chunks.
    #[inline]
    pub fn repeat_failed(&mut self, io: &mut dyn Queue, store: &mut Store) -> Result<()> {
        while self.failed != 0 || self.to_read | self.to_write != 0 {
            self.move_through_buffer(io, store)?;
            if self.failed != 0 {
                let at = self.failed.trailing_zeros() as usize;
                let HostCopy { source, target } = self.copies[at];
                let block = target % CHUNK_BLOCKS;
                self.sources[block as usize] = source;
                (self.chunk, self.to_read) = (target / CHUNK_BLOCKS, 1 << block);
                self.failed &= !(1 << at);
            }
        }
        Ok(())
    }

    pub fn is_copying(&self) -> bool {
        self.copying != 0
    }

    #[inline(never)]
    fn move_through_buffer(&mut self, io: &mut dyn Queue, store: &mut Store) -> Result<()> {
        ensure(self.reading == 0, Error::Busy)?;
        if let Some(first) = bits(self.to_read).next() {
            let source = self.sources[first];
            self.reading = if self.failures > 0 {
                store.probe.await_disk(io, &store.layout)?;
                1 << first
            } else {
                // Reading across a gap is cheaper than another request.
                bits(self.to_read)
                    .filter(|at| self.sources[*at] == source + (at - first) as u32)
                    .fold(0, |blocks, at| blocks | 1 << at)
            };
            let length = bytes(&span(self.reading)).len();
            io.read(Tag(Purpose::Move), offset_of(source), length);
            return Err(Error::Busy);
        }
        while self.to_write != 0 {
            store.can_write()?;
            let run = first_run(self.to_write);
            store.write_moved(io, self.target(&run), &self.buffer[bytes(&run)]);
            self.to_write &= !mask(run);
        }
        Ok(())
    }

    pub fn complete_copy(&mut self, at: u8, has_failed: bool) {
        self.copying &= !(1 << at);
        self.failed |= u32::from(has_failed) << at;
    }

    /// Takes the completion of a read, which failed if there is no `data`.
    pub fn complete_read(&mut self, data: Option<&[u8]>) {
        let blocks = core::mem::take(&mut self.reading);
        assert!(blocks != 0, "a request completes once");
        let (buffer, first) = (
            self.buffer.as_chunks_mut::<BLOCK_BYTES>().0,
            span(blocks).start as usize,
        );
        match data {
            Some(data) => bits(blocks).for_each(|at| buffer[at] = data.as_chunks().0[at - first]),
            None if self.failures + 1 < READ_ATTEMPTS => return self.failures += 1,
            None => {
                // The block keeps its checksum, so it reads as damaged and can be repaired from another copy.
                buffer[first].fill(0);
                self.unreadable |= blocks;
            }
        }
        self.to_write |= blocks;
        self.to_read &= !blocks;
        self.failures = 0;
    }
}
