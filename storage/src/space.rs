//! Allocates chunks and tree nodes.
//!
//! The tables on the disk say what the trees own, and only a checkpoint changes them. What a checkpoint frees stays
//! unavailable until it is released, because the previous superblock and reads in flight still refer to it.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::codec::{Reader, Writer};
use crate::error::{Error, Result, ensure};
use crate::layout::{
    CHUNK_BLOCKS, CHUNK_BYTES, Copies, DataChunks, Layout, PAGE_CHUNKS, PAGE_SLABS, PAGE_WORDS,
    Page, offset_of,
};
use crate::unused::Unused;

/// One search for space to discard looks at this many erase blocks.
const SEARCHED_ERASE_BLOCKS: usize = 64;

/// The state of 32 chunks, a bit each.
#[derive(Clone, Copy, Default)]
struct Word {
    /// Part of a tree or a slab.
    owned: u32,
    /// Freed by the current checkpoint.
    freed: u32,
    /// Neither of these, nor used by the log.
    free: u32,
}

/// Two chunks that hold the same 16 nodes. It has them only while a node is `owned` or `freed`.
#[derive(Clone, Copy, Default)]
struct Slab {
    chunks: [u32; 2],
    owned: u16,
    freed: u16,
}

pub struct Space {
    data: DataChunks,
    words: Vec<Word>,
    /// The free chunks in each page of `words`, so that a search skips full ones.
    page_free: Vec<u32>,
    slabs: Vec<Slab>,
    /// For each table page, whether the current checkpoint has changed it.
    pub dirty: Vec<bool>,
    pub unused: Unused,
    pub free_chunks: u32,
    pub free_slabs: u32,
    pub owned_chunks: u32,
    /// What the checkpoint may allocate beyond the log's debt, in half chunks.
    pub set_aside: u64,
    /// Chunks are handed out in ascending order from here, since SD cards prefer that.
    next_chunk: u32,
    /// No slab before this one has a free node.
    next_slab: usize,
}

fn locate(chunk: u32) -> (usize, u32) {
    ((chunk / u32::BITS) as usize, 1 << (chunk % u32::BITS))
}

/// The slab of a stored node, and its block in the slab's chunks.
fn locate_node(node: u32) -> (usize, u32) {
    (
        ((node - 1) / CHUNK_BLOCKS) as usize,
        (node - 1) % CHUNK_BLOCKS,
    )
}

impl Space {
    /// Nothing is free until every page has been [loaded](Self::load_page).
    pub fn new(layout: &Layout) -> Self {
        Self {
            data: layout.data.clone(),
            words: vec![Word::default(); layout.bitmap_pages * PAGE_WORDS],
            page_free: vec![0; layout.bitmap_pages],
            slabs: vec![Slab::default(); layout.slab_pages * PAGE_SLABS],
            dirty: vec![false; layout.space_pages()],
            unused: Unused::new(&layout.data),
            free_chunks: 0,
            free_slabs: 0,
            owned_chunks: 0,
            set_aside: 0,
            next_chunk: 0,
            next_slab: 0,
        }
    }

    /// The sizes of the two large allocations of [`Self::new`].
    pub fn table_bytes(layout: &Layout) -> [usize; 2] {
        [
            layout.bitmap_pages * PAGE_WORDS * size_of::<Word>(),
            layout.slab_pages * PAGE_SLABS * size_of::<Slab>(),
        ]
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.words)
            + size_of_val(&*self.slabs)
            + size_of_val(&*self.page_free)
            + self.dirty.len()
            + Unused::table_bytes(&self.data)
    }

    /// The indices of the words and of the slabs in a table page. One of the two is empty.
    fn contents(&self, page: usize) -> (Range<usize>, Range<usize>) {
        match page.checked_sub(self.page_free.len()) {
            None => (page * PAGE_WORDS..(page + 1) * PAGE_WORDS, 0..0),
            Some(page) => (0..0, page * PAGE_SLABS..(page + 1) * PAGE_SLABS),
        }
    }

    /// Takes the pages in ascending order.
    pub fn load_page(&mut self, page: usize, bytes: &Page) -> Result<()> {
        let mut from = Reader(bytes);
        let (words, slabs) = self.contents(page);
        for at in words {
            let from_chunk =
                |chunk: u32| u32::MAX.unbounded_shl(chunk.saturating_sub(at as u32 * u32::BITS));
            let gap = from_chunk(self.data.gap.start) & !from_chunk(self.data.gap.end);
            let usable = from_chunk(self.data.start) & !from_chunk(self.data.end) & !gap;
            let owned = from.u32();
            ensure(owned & !usable == 0, Error::Damaged)?;
            self.words[at].owned = owned;
            self.owned_chunks += owned.count_ones();
            self.make_free(at, usable & !owned);
        }
        for at in slabs {
            let slab = Slab {
                chunks: [from.u32(), from.u32()],
                owned: from.u32() as u16,
                freed: 0,
            };
            ensure(
                slab.owned == 0 || slab.chunks.iter().all(|it| self.is_owned(*it)),
                Error::Damaged,
            )?;
            self.free_slabs += u32::from(slab.owned == 0);
            self.slabs[at] = slab;
        }
        Ok(())
    }

    pub fn encode_page(&self, page: usize, to: &mut Writer<'_>) {
        let (words, slabs) = self.contents(page);
        for word in &self.words[words] {
            to.u32(word.owned);
        }
        for slab in &self.slabs[slabs] {
            to.u32(slab.chunks[0])
                .u32(slab.chunks[1])
                .u32(slab.owned.into());
        }
    }

    /// Makes available what a committed checkpoint has freed in a page.
    pub fn release_page(&mut self, page: usize) {
        let (words, slabs) = self.contents(page);
        for at in words {
            let freed = core::mem::take(&mut self.words[at].freed);
            self.make_free(at, freed);
            if freed != 0 {
                // A word's chunks lie in at most two erase blocks.
                for chunk in [freed.trailing_zeros(), freed.ilog2() + 1] {
                    self.unused
                        .insert(self.data.erase_block_of(at as u32 * u32::BITS + chunk));
                }
            }
        }
        for at in slabs {
            if core::mem::take(&mut self.slabs[at].freed) != 0 {
                self.free_slabs += u32::from(self.slabs[at].owned == 0);
                self.next_slab = self.next_slab.min(at);
            }
        }
        self.dirty[page] = false;
    }

    /// Searches a few of the [`Unused`] erase blocks for one that is wholly free, and returns its bytes.
    pub fn next_unused(&mut self) -> Option<Range<u64>> {
        (0..SEARCHED_ERASE_BLOCKS).find_map(|_| {
            let bytes = self.data.erase_block_bytes(self.unused.pop()?)?;
            let mut chunks =
                bytes.start / CHUNK_BYTES as u64..bytes.end.div_ceil(CHUNK_BYTES as u64);
            chunks.all(|it| self.is_free(it as u32)).then_some(bytes)
        })
    }

    fn make_free(&mut self, word: usize, bits: u32) {
        let count = (bits & !self.words[word].free).count_ones();
        self.words[word].free |= bits;
        self.page_free[word / PAGE_WORDS] += count;
        self.free_chunks += count;
    }

    /// The debt, in half chunks, that the free chunks and slabs can cover, if `data` of it needs no slab, and `paid`
    /// chunks have been allocated for it already.
    #[inline(always)]
    pub fn credit(&self, data: u64, paid: u32) -> u64 {
        let chunks = u64::from((self.free_chunks + paid).saturating_sub(self.data.floor()));
        let slabs = u64::from(self.free_slabs.saturating_sub(1));
        (2 * chunks)
            .min(4 * slabs + data)
            .saturating_sub(self.set_aside)
    }

    /// Stands in for the bitmap of a pool that is only read.
    pub fn own_all(&mut self) {
        let data = self.data.clone();
        (data.start..data.gap.start)
            .chain(data.gap.end..data.end)
            .for_each(|chunk| self.own(chunk));
    }

    pub fn is_free(&self, chunk: u32) -> bool {
        let (word, bit) = locate(chunk);
        self.words.get(word).is_some_and(|it| it.free & bit != 0)
    }

    pub fn is_owned(&self, chunk: u32) -> bool {
        let (word, bit) = locate(chunk);
        self.words.get(word).is_some_and(|it| it.owned & bit != 0)
    }

    /// The first free chunk from `chunk` on.
    fn find_free(&self, mut chunk: u32) -> Option<u32> {
        while chunk < self.data.end {
            let later = self.words[locate(chunk).0].free >> (chunk % u32::BITS);
            if later != 0 {
                return Some(chunk + later.trailing_zeros());
            }
            let is_page_full = self.page_free[(chunk / PAGE_CHUNKS) as usize] == 0;
            chunk =
                (chunk + 1).next_multiple_of(if is_page_full { PAGE_CHUNKS } else { u32::BITS });
        }
        None
    }

    /// Takes a particular chunk, which must be free.
    pub fn take(&mut self, chunk: u32) -> Result<u32> {
        let (word, bit) = locate(chunk);
        ensure(self.is_free(chunk), Error::Damaged)?;
        self.words[word].free &= !bit;
        self.page_free[word / PAGE_WORDS] -= 1;
        self.free_chunks -= 1;
        Ok(chunk)
    }

    fn take_from(&mut self, start: u32) -> Result<u32> {
        self.take(
            self.find_free(start)
                .or_else(|| self.find_free(0))
                .ok_or(Error::Full)?,
        )
    }

    /// Takes a free chunk. The tables do not show that until it is [owned](Self::own).
    pub fn allocate(&mut self) -> Result<u32> {
        self.next_chunk = self.take_from(self.next_chunk)?;
        Ok(self.next_chunk)
    }

    /// Enters an allocated chunk in the tables.
    pub fn own(&mut self, chunk: u32) {
        let (word, bit) = locate(chunk);
        self.owned_chunks += u32::from(!self.is_owned(chunk));
        self.words[word].owned |= bit;
        self.dirty[word / PAGE_WORDS] = true;
    }

    /// Frees an owned chunk. Any other means that the trees and the tables disagree.
    pub fn free(&mut self, chunk: u32) -> Result<()> {
        ensure(self.is_owned(chunk), Error::Damaged)?;
        let (word, bit) = locate(chunk);
        self.words[word].owned &= !bit;
        self.words[word].freed |= bit;
        self.owned_chunks -= 1;
        self.dirty[word / PAGE_WORDS] = true;
        Ok(())
    }

    pub fn allocate_node(&mut self) -> Result<u32> {
        let has_room = |it: &Slab| it.owned | it.freed != u16::MAX;
        self.next_slab += self.slabs[self.next_slab..]
            .iter()
            .position(has_room)
            .ok_or(Error::Full)?;
        let mut slab = self.slabs[self.next_slab];
        if slab.owned == 0 {
            let first = self.allocate()?;
            slab.chunks = [first, self.take_from(self.data.after_erase_block(first))?];
            slab.chunks.iter().for_each(|it| self.own(*it));
            self.free_slabs -= 1;
        }
        let block = (slab.owned | slab.freed).trailing_ones();
        slab.owned |= 1 << block;
        self.set_slab(self.next_slab, slab);
        Ok(self.next_slab as u32 * CHUNK_BLOCKS + block + 1)
    }

    pub fn free_node(&mut self, node: u32) -> Result<()> {
        let (at, block) = locate_node(node);
        let slab = self.slabs.get(at).filter(|it| it.owned & 1 << block != 0);
        let mut slab = *slab.ok_or(Error::Damaged)?;
        slab.owned &= !(1 << block);
        slab.freed |= 1 << block;
        if slab.owned == 0 {
            slab.chunks.iter().try_for_each(|it| self.free(*it))?;
            slab.freed = u16::MAX;
        }
        self.set_slab(at, slab);
        Ok(())
    }

    fn set_slab(&mut self, at: usize, slab: Slab) {
        self.slabs[at] = slab;
        self.dirty[self.page_free.len() + at / PAGE_SLABS] = true;
    }

    /// Where a node lies, unless it is free.
    pub fn node_copies(&self, node: u32) -> Option<Copies> {
        let (at, block) = locate_node(node);
        let slab = self
            .slabs
            .get(at)
            .filter(|it| (it.owned | it.freed) & 1 << block != 0)?;
        Some(
            slab.chunks
                .map(|chunk| offset_of(chunk * CHUNK_BLOCKS + block)),
        )
    }

    pub fn owned_nodes(&self) -> u32 {
        self.slabs.iter().map(|it| it.owned.count_ones()).sum()
    }

    pub fn slab_chunks(&self) -> impl Iterator<Item = [u32; 2]> {
        self.slabs
            .iter()
            .filter(|it| it.owned != 0)
            .map(|it| it.chunks)
    }
}
