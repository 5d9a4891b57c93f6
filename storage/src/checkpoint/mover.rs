//! Moves blocks from the staging ring, or from a shared chunk, into their chunk. Verifying is left to the reader.
//!
//! Scattered blocks are copied by the host, many at a time and without passing through the CPU. Longer runs, and
//! copies that have failed, are gathered in a buffer.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::error::{Error, Result, ensure};
use crate::io::{COPIES, COPY_BLOCKS, Purpose, Queue, Tag};
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, PerBlock, offset_of};
use crate::node::{Entry, bits};
use crate::store::Store;

/// After this many failed reads a block is given up. Only the first attempt includes its neighbours.
const READ_ATTEMPTS: u8 = 3;
const _: () = assert!(COPIES == u16::BITS as usize);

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

#[inline]
fn bytes(blocks: &Range<u32>) -> Range<usize> {
    blocks.start as usize * BLOCK_BYTES..blocks.end as usize * BLOCK_BYTES
}

/// A run that the host copies.
#[derive(Clone, Copy, Default)]
struct HostCopy {
    source: u32,
    chunk: u32,
    blocks: u16,
}

#[derive(Default)]
pub struct Mover {
    buffer: Vec<u8>,
    /// The disk block from which each block comes.
    pub sources: PerBlock<u32>,
    chunk: u32,
    /// A bit for each block of the chunk in that state.
    to_copy: u16,
    to_read: u16,
    to_write: u16,
    to_sum: u16,
    unreadable: u16,
    reading: Option<Range<u32>>,
    failures: u8,
    copies: [HostCopy; COPIES],
    /// A bit for each of `copies` in that state.
    copying: u16,
    failed: u16,
}

impl Mover {
    pub fn new() -> Self {
        Self {
            buffer: vec![0; CHUNK_BYTES],
            ..Self::default()
        }
    }

    /// Starts to move the blocks that have a bit in `blocks` from [`Self::sources`] into the chunk of `entry`.
    pub fn start(&mut self, store: &Store, blocks: u16, entry: &Entry) {
        (self.chunk, self.to_sum, self.unreadable) = (entry.chunk, blocks & entry.unverified, 0);
        // A disk without a cache, like an SD card, gets neighbours in one write.
        let is_short = |at: usize| self.source_run(blocks >> at << at).len() <= COPY_BLOCKS;
        // Only a block with that many neighbours after it can start a longer run.
        let crowded = (0..=COPY_BLOCKS).fold(blocks, |all, shift| all & blocks >> shift);
        let is_scattered =
            blocks & blocks >> 1 == 0 || store.has_write_cache && bits(crowded).all(is_short);
        if is_scattered && self.to_sum == 0 {
            self.to_copy = blocks;
        } else {
            self.to_read = blocks;
        }
    }

    /// The first of `blocks`, and those after it that one request can read.
    #[inline]
    fn source_run(&self, blocks: u16) -> Range<u32> {
        let run = first_run(blocks);
        let is_apart = |at: &u32| self.sources[*at as usize] != self.sources[*at as usize - 1] + 1;
        run.start..(run.start + 1..run.end).find(is_apart).unwrap_or(run.end)
    }

    /// Busy until all writes and copies have been submitted. Unverified blocks of `entry` get their checksums.
    pub fn poll(&mut self, io: &mut dyn Queue, store: &mut Store, entry: &mut Entry) -> Result<()> {
        while self.to_copy != 0 && self.failed == 0 {
            ensure(self.copying != u16::MAX, Error::Busy)?;
            let (at, run) = (
                self.copying.trailing_ones() as usize,
                self.source_run(self.to_copy),
            );
            let copy = HostCopy {
                source: self.sources[run.start as usize],
                chunk: self.chunk,
                blocks: mask(run.clone()),
            };
            io.copy(
                Tag(Purpose::Copy(at as u8)),
                offset_of(copy.source),
                self.target(&run),
                bytes(&run).len(),
            );
            self.copies[at] = copy;
            self.copying |= 1 << at;
            self.to_copy &= !copy.blocks;
        }
        self.to_read |= core::mem::take(&mut self.to_copy);
        if self.to_read | self.to_write != 0 {
            self.move_through_buffer(io, store)?;
            for at in bits(self.to_sum) {
                entry.checksums[at] =
                    (store.checksum)(&self.buffer[at * BLOCK_BYTES..][..BLOCK_BYTES]);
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
        while self.failed | self.to_read | self.to_write != 0 {
            self.move_through_buffer(io, store)?;
            if let Some(at) = bits(self.failed).next() {
                let HostCopy {
                    source,
                    chunk,
                    blocks,
                } = self.copies[at];
                for (block, source) in bits(blocks).zip(source..) {
                    self.sources[block] = source;
                }
                (self.chunk, self.to_read) = (chunk, blocks);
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
        ensure(self.reading.is_none(), Error::Busy)?;
        if self.to_read != 0 {
            let mut run = self.source_run(self.to_read);
            if self.failures > 0 {
                store.probe.await_disk(io, &store.layout)?;
                run.end = run.start + 1;
            }
            io.read(
                Tag(Purpose::Move),
                offset_of(self.sources[run.start as usize]),
                bytes(&run).len(),
            );
            self.reading = Some(run);
            return Err(Error::Busy);
        }
        while self.to_write != 0 {
            store.can_write()?;
            let run = first_run(self.to_write);
            store.write(io, self.target(&run), &self.buffer[bytes(&run)]);
            self.to_write &= !mask(run);
        }
        Ok(())
    }

    pub fn complete_copy(&mut self, at: u8, has_failed: bool) {
        self.copying &= !(1 << at);
        self.failed |= u16::from(has_failed) << at;
    }

    /// Takes the completion of a read, which failed if there is no `data`.
    pub fn complete_read(&mut self, data: Option<&[u8]>) {
        let run = self.reading.take().expect("a request completes once");
        match data {
            Some(data) => self.buffer[bytes(&run)].copy_from_slice(data),
            None if self.failures + 1 < READ_ATTEMPTS => return self.failures += 1,
            None => {
                // The block keeps its checksum, so it reads as damaged and can be repaired from another copy.
                self.buffer[bytes(&run)].fill(0);
                self.unreadable |= mask(run.clone());
            }
        }
        self.to_write |= mask(run.clone());
        self.to_read &= !mask(run);
        self.failures = 0;
    }
}
