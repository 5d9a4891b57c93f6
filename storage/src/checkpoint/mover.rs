//! Copies blocks from the staging ring, or from a shared chunk, into their chunk. Checksums are left to the reader.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::error::{Error, Result, ensure};
use crate::io::{Purpose, Queue, Tag};
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS, CHUNK_BYTES, PerBlock, offset_of};
use crate::node::Entry;
use crate::store::Store;

/// After this many failed reads a block is lost. Only the first attempt includes its neighbours.
const READ_ATTEMPTS: u8 = 3;

/// The bits for a range of a chunk's blocks.
pub fn mask(blocks: Range<u32>) -> u16 {
    ((1u32 << blocks.end) - (1 << blocks.start)) as u16
}

fn first_run(mask: u16) -> Range<u32> {
    let start = mask.trailing_zeros();
    start..start + (mask >> start).trailing_ones()
}

fn bytes(blocks: &Range<u32>) -> Range<usize> {
    blocks.start as usize * BLOCK_BYTES..blocks.end as usize * BLOCK_BYTES
}

#[derive(Default)]
pub struct Mover {
    buffer: Vec<u8>,
    /// The disk block from which each block comes.
    sources: PerBlock<u32>,
    chunk: u32,
    blocks: u16,
    to_read: u16,
    to_write: u16,
    unreadable: u16,
    reading: Option<Range<u32>>,
    failures: u8,
}

impl Mover {
    pub fn new() -> Self {
        Self {
            buffer: vec![0; CHUNK_BYTES],
            ..Self::default()
        }
    }

    /// Starts to copy the blocks that have a bit in `blocks`.
    pub fn start(&mut self, sources: PerBlock<u32>, blocks: u16, chunk: u32) {
        (self.sources, self.chunk, self.to_read, self.unreadable) = (sources, chunk, blocks, 0);
        self.blocks = blocks;
    }

    /// Busy until all writes have been submitted. Then it gives the unverified blocks of `entry` that
    /// have moved their checksums.
    pub fn poll(&mut self, io: &mut dyn Queue, store: &mut Store, entry: &mut Entry) -> Result<()> {
        ensure(self.reading.is_none(), Error::Busy)?;
        if self.to_read != 0 {
            let run = first_run(self.to_read);
            let source = self.sources[run.start as usize];
            let adjacent = run
                .clone()
                .zip(source..)
                .take_while(|(block, at)| self.sources[*block as usize] == *at);
            let count = if self.failures == 0 {
                adjacent.count()
            } else {
                1
            };
            io.read(Tag(Purpose::Move), offset_of(source), count * BLOCK_BYTES);
            self.reading = Some(run.start..run.start + count as u32);
            return Err(Error::Busy);
        }
        while self.to_write != 0 {
            store.can_write()?;
            let run = first_run(self.to_write);
            store.write(
                io,
                offset_of(self.chunk * CHUNK_BLOCKS + run.start),
                &self.buffer[bytes(&run)],
            );
            self.to_write &= !mask(run);
        }
        entry.clear(self.unreadable);
        entry.lost |= self.unreadable;
        while entry.unverified & self.blocks != 0 {
            let block = (entry.unverified & self.blocks).trailing_zeros();
            entry.checksums[block as usize] =
                (store.checksum)(&self.buffer[bytes(&(block..block + 1))]);
            entry.unverified &= !(1 << block);
        }
        Ok(())
    }

    /// Takes the completion of a read, which failed if there is no `data`.
    pub fn complete(&mut self, data: Option<&[u8]>) {
        let run = self.reading.take().expect("a request completes once");
        match data {
            Some(data) => {
                self.buffer[bytes(&run)].copy_from_slice(data);
                self.to_write |= mask(run.clone());
            }
            None if self.failures + 1 == READ_ATTEMPTS => self.unreadable |= mask(run.clone()),
            None => return self.failures += 1,
        }
        self.to_read &= !mask(run);
        self.failures = 0;
    }
}
