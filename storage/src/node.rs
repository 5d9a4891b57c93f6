//! The nodes of a dataset's tree. Level 0 is a leaf with entries; higher levels hold pointers.

use core::ops::Range;

use crate::codec::{Reader, Writer};
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS, DataChunks, MAX_VOLUME_BLOCKS, Page, PerBlock};

pub const LEVELS: usize = 4;
const POINTER_BYTES: usize = 24;
const ENTRY_BYTES: usize = 88;
/// Both pointers and entries have their position in this 64-bit word.
const POSITION_WORD: usize = 2;
const FANOUT: u32 = (BLOCK_BYTES / POINTER_BYTES) as u32;
pub const ENTRIES: u32 = (BLOCK_BYTES / ENTRY_BYTES) as u32;
/// The chunks that a node of each level covers.
const SPANS: [u32; LEVELS] = [
    ENTRIES,
    ENTRIES * FANOUT,
    ENTRIES * FANOUT.pow(2),
    ENTRIES * FANOUT.pow(3),
];
/// The chunks that a whole tree covers.
pub const TREE_CHUNKS: u32 = SPANS[LEVELS - 1];
const _: () = assert!(TREE_CHUNKS >= MAX_VOLUME_BLOCKS / CHUNK_BLOCKS);

const HOLE: u32 = 0;
const LOST: u32 = u32::MAX;

/// The chunks that the node at `level` on the path to chunk `index` covers.
#[inline]
pub fn span(level: usize, index: u32) -> Range<u32> {
    let start = index - index % SPANS[level];
    start..start + SPANS[level]
}

/// The numbers of the bits that are set in `mask`, in ascending order.
#[inline]
pub fn bits(mut mask: u16) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let bit = mask.trailing_zeros() as usize;
        mask &= mask.checked_sub(1)?;
        Some(bit)
    })
}

/// A subtree: a stored node, a hole of zeros, or a range whose mapping has been lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pointer {
    /// The node's number, from 1.
    pub node: u32,
    pub checksum: u32,
    /// An LSN after that of every snapshot that lacks this node, and not after that of any that has it.
    pub born: u64,
    /// The highest position of a write or discard in the subtree.
    pub position: u64,
}

impl Pointer {
    pub fn is_hole(&self) -> bool {
        self.node == HOLE
    }

    pub fn is_stored(&self) -> bool {
        self.node != HOLE && self.node != LOST
    }

    /// What replaces a subtree without a readable node, and each of its parts.
    pub fn placeholder(&self) -> Self {
        Self {
            node: if self.is_hole() { HOLE } else { LOST },
            position: self.position,
            ..Self::default()
        }
    }

    #[inline(always)]
    pub fn decode(from: &mut Reader<'_>) -> Self {
        Self {
            node: from.u32(),
            checksum: from.u32(),
            born: from.u64(),
            position: from.u64(),
        }
    }

    #[inline(always)]
    pub fn encode(&self, to: &mut Writer<'_>) {
        to.u32(self.node)
            .u32(self.checksum)
            .u64(self.born)
            .u64(self.position);
    }

    #[inline]
    fn offset(level: usize, index: u32) -> usize {
        (index / SPANS[level - 1] % FANOUT) as usize * POINTER_BYTES
    }

    /// The pointer in `node`, which is at `level`, that leads towards chunk `index`.
    #[inline(always)]
    pub fn get(node: &Page, level: usize, index: u32) -> Self {
        Self::decode(&mut Reader(
            &node[Self::offset(level, index)..][..POINTER_BYTES],
        ))
    }

    #[inline(always)]
    pub fn set(&self, node: &mut Page, level: usize, index: u32) {
        self.encode(&mut Writer(
            &mut node[Self::offset(level, index)..][..POINTER_BYTES],
        ));
    }
}

/// The mapping of one chunk of a dataset. Blocks that are neither present nor lost read as zeros.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entry {
    /// The chunk on the disk, or 0 if no block is present.
    pub chunk: u32,
    /// A bit for each block that is stored there.
    pub present: u16,
    /// A bit for each block that reads as an error.
    pub lost: u16,
    /// A bit for each present block that was taken over without a checksum. It is stored as both present and lost.
    pub unverified: u16,
    /// As in [`Pointer`], for the allocation of `chunk`.
    pub born: u64,
    pub position: u64,
    pub checksums: PerBlock<u32>,
}

impl Entry {
    /// The entry of every chunk in a subtree without a readable node.
    pub fn placeholder(subtree: &Pointer) -> Self {
        Self {
            lost: if subtree.is_hole() { 0 } else { u16::MAX },
            position: subtree.position,
            ..Self::default()
        }
    }

    pub fn is_hole(&self) -> bool {
        self.present | self.lost == 0
    }

    /// Lets the blocks that have a bit in `blocks` read as zeros.
    pub fn clear(&mut self, blocks: u16) {
        self.present &= !blocks;
        self.lost &= !blocks;
        self.unverified &= !blocks;
    }

    #[inline(always)]
    pub fn get(leaf: &Page, index: u32) -> Self {
        let mut from = Reader(&leaf[(index % ENTRIES) as usize * ENTRY_BYTES..][..ENTRY_BYTES]);
        let (chunk, present, lost) = (from.u32(), from.u16(), from.u16());
        Self {
            chunk,
            present,
            lost: lost & !present,
            unverified: lost & present,
            born: from.u64(),
            position: from.u64(),
            checksums: from.words(),
        }
    }

    #[inline(always)]
    pub fn set(&self, leaf: &mut Page, index: u32) {
        let mut to = Writer(&mut leaf[(index % ENTRIES) as usize * ENTRY_BYTES..][..ENTRY_BYTES]);
        to.u32(self.chunk)
            .u16(self.present)
            .u16(self.lost | self.unverified)
            .u64(self.born)
            .u64(self.position);
        to.words(&self.checksums);
    }
}

/// Where a block's contents are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Location {
    Zeros,
    Lost,
    Disk(u32),
}

/// The mapping of one block.
#[derive(Clone, Copy)]
pub struct BlockMapping {
    pub location: Location,
    pub checksum: u32,
    pub is_unverified: bool,
}

/// A node in memory. Boards forbid unaligned accesses, so its fields could otherwise only be read byte by byte. The
/// compiler learns the alignment from a parameter's type, which is why the methods are not inlined.
#[derive(Clone)]
#[repr(align(8))]
pub struct Node(pub Page);

impl Node {
    pub const ZEROS: Self = Self([0; BLOCK_BYTES]);

    #[inline(never)]
    pub fn entry(&self, index: u32) -> Entry {
        Entry::get(&self.0, index)
    }

    /// The part of a leaf's [`Entry`] that concerns one block of the dataset.
    #[inline(never)]
    pub fn block(&self, block: u32) -> BlockMapping {
        let (index, at) = (block / CHUNK_BLOCKS, block % CHUNK_BLOCKS);
        let entry = Entry::get(&self.0, index);
        // Indexing the entry's checksums would copy all of them.
        let end = (index % ENTRIES + 1) as usize * ENTRY_BYTES / size_of::<u32>();
        BlockMapping {
            location: if entry.present & 1 << at != 0 {
                Location::Disk(entry.chunk * CHUNK_BLOCKS + at)
            } else if entry.lost & 1 << at != 0 {
                Location::Lost
            } else {
                Location::Zeros
            },
            checksum: u32::from_le_bytes(
                self.0.as_chunks().0[end - CHUNK_BLOCKS as usize + at as usize],
            ),
            is_unverified: entry.unverified & 1 << at != 0,
        }
    }

    #[inline(never)]
    pub fn set_entry(&mut self, index: u32, entry: &Entry) {
        entry.set(&mut self.0, index);
    }

    #[inline(never)]
    pub fn pointer(&self, level: usize, index: u32) -> Pointer {
        Pointer::get(&self.0, level, index)
    }

    #[inline(never)]
    pub fn set_pointer(&mut self, level: usize, index: u32, pointer: &Pointer) {
        pointer.set(&mut self.0, level, index);
    }

    /// Lets the node mean the same as `subtree`, which has no readable node.
    pub fn expand(&mut self, level: usize, subtree: &Pointer) {
        self.0.fill(0);
        let (entry, pointer) = (Entry::placeholder(subtree), subtree.placeholder());
        for index in parts(level, 0) {
            match level {
                0 => self.set_entry(index, &entry),
                _ => self.set_pointer(level, index, &pointer),
            }
        }
    }

    pub fn is_hole(&self, level: usize) -> bool {
        parts(level, 0).all(|index| match level {
            0 => self.entry(index).is_hole(),
            _ => self.pointer(level, index).is_hole(),
        })
    }

    #[inline(never)]
    pub fn highest_position(&self, level: usize) -> u64 {
        let stride = if level == 0 {
            ENTRY_BYTES
        } else {
            POINTER_BYTES
        } / size_of::<u64>();
        let (words, mut highest) = (self.0.as_chunks().0, 0);
        for part in 0..words.len() / stride {
            highest = highest.max(u64::from_le_bytes(words[part * stride + POSITION_WORD]));
        }
        highest
    }

    /// True if the node maps only chunks in `data`. Node numbers are checked when they are followed.
    #[inline(never)]
    pub fn is_valid(&self, level: usize, data: &DataChunks) -> bool {
        let is_valid = |it: Entry| {
            if it.present == 0 {
                it.chunk == 0
            } else {
                data.contains(&it.chunk)
            }
        };
        level > 0 || (0..ENTRIES).all(|index| is_valid(Entry::get(&self.0, index)))
    }
}

/// The first chunk of each entry or pointer in the node at `level` on the path to chunk `index`.
pub fn parts(level: usize, index: u32) -> impl Iterator<Item = u32> {
    span(level, index).step_by(
        level
            .checked_sub(1)
            .map_or(1, |below| SPANS[below] as usize),
    )
}
