//! Sizes, and where everything lies on the disk.

use core::ops::{Range, RangeInclusive};

use crate::error::{Error, Result, ensure};

pub const SECTOR_BYTES: usize = 512;
/// The unit of reads, writes and checksums.
pub const BLOCK_BYTES: usize = 4096;
/// The blocks in a chunk.
pub const CHUNK_BLOCKS: u32 = 16;
/// The unit of allocation and sharing.
pub const CHUNK_BYTES: usize = CHUNK_BLOCKS as usize * BLOCK_BYTES;
/// How much an SD card may lose at once. Two copies of metadata never share such an aligned range.
pub const ERASE_BYTES: u64 = 4 << 20;
pub const ERASE_CHUNKS: u32 = (ERASE_BYTES / CHUNK_BYTES as u64) as u32;
/// The size of the largest pool.
pub const MAX_POOL_BYTES: u64 = 4 << 40;
/// The size of the largest volume.
pub const MAX_VOLUME_BLOCKS: u32 = (MAX_POOL_BYTES / BLOCK_BYTES as u64) as u32;

pub const SUPERBLOCK_BYTES: usize = 32 << 10;
pub const SUPERBLOCK_SLOTS: u64 = 8;
/// A table page rotates through this many slots.
pub const PAGE_SLOTS: u8 = 4;
pub const PAGE_WORDS: usize = BLOCK_BYTES / 4;
/// The chunks that one page of the bitmap covers.
pub const PAGE_CHUNKS: u32 = 8 * BLOCK_BYTES as u32;
pub const PAGE_SLABS: usize = PAGE_WORDS / 3;
pub const PAGE_DATASETS: usize = 12;

pub const LOG_BLOCKS: RangeInclusive<u32> = 64..=1 << 17;
const JOURNAL_SECTORS: RangeInclusive<u32> = 128..=1 << 15;
pub const MAX_DATASETS: u16 = 4092;
const MAX_SLABS: u32 = 1 << 20;
const MIN_DATA_CHUNKS: u32 = 3 * ERASE_CHUNKS;
/// The staging ring takes about this fraction of the disk. A large ring lets many random writes share a leaf's update.
const DISK_PER_LOG: u64 = 128;
const LOG_BLOCKS_PER_SECTOR: u32 = 4;

pub type Page = [u8; BLOCK_BYTES];
/// A value for each block of a chunk.
pub type PerBlock<T> = [T; CHUNK_BLOCKS as usize];
/// The offsets of both copies of some metadata.
pub type Copies = [u64; 2];

/// The capacities that are fixed when a pool is formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Geometry {
    /// The pool's size, from 24 MiB to [`MAX_POOL_BYTES`].
    pub bytes: u64,
    /// The records in the log, and the blocks in the staging ring: a power of two from 64 to 131,072.
    pub log_blocks: u32,
    /// The sectors in each copy of the journal: a power of two from 128 to 32,768.
    pub journal_sectors: u32,
    /// The most volumes and snapshots, up to 4,092.
    pub datasets: u16,
}

impl Geometry {
    /// The usual geometry for a disk of `bytes` bytes.
    #[must_use]
    pub fn for_disk(bytes: u64) -> Self {
        let bytes = bytes.min(MAX_POOL_BYTES);
        let share = (bytes / DISK_PER_LOG / BLOCK_BYTES as u64) as u32;
        let log_blocks = (2 * share.next_power_of_two()).clamp(
            LOG_BLOCKS_PER_SECTOR * JOURNAL_SECTORS.start(),
            *LOG_BLOCKS.end(),
        );
        Self {
            bytes,
            log_blocks,
            journal_sectors: log_blocks / LOG_BLOCKS_PER_SECTOR,
            datasets: log_blocks.min(MAX_DATASETS.into()) as u16,
        }
    }
}

/// A valid geometry, and what follows from it.
#[derive(Clone, Debug)]
pub struct Layout {
    pub geometry: Geometry,
    pub bitmap_pages: usize,
    pub slab_pages: usize,
    pub catalog_pages: usize,
    /// The first disk block of the staging ring.
    staging: u32,
    /// The chunks that can be allocated, counted from the pool's start. Chunk 0 is never among them.
    pub data: Range<u32>,
}

impl Layout {
    pub fn new(geometry: Geometry) -> Result<Self> {
        let is_valid = |value: u32, range: RangeInclusive<u32>| {
            value.is_power_of_two() && range.contains(&value)
        };
        ensure(
            geometry.bytes <= MAX_POOL_BYTES
                && is_valid(geometry.log_blocks, LOG_BLOCKS)
                && is_valid(geometry.journal_sectors, JOURNAL_SECTORS)
                && geometry.datasets <= MAX_DATASETS,
            Error::Invalid,
        )?;
        let chunks = (geometry.bytes / CHUNK_BYTES as u64) as u32;
        let mut layout = Self {
            geometry,
            bitmap_pages: chunks.div_ceil(PAGE_CHUNKS) as usize,
            slab_pages: ((chunks / 4).min(MAX_SLABS) as usize).div_ceil(PAGE_SLABS),
            catalog_pages: usize::from(geometry.datasets).div_ceil(PAGE_DATASETS),
            staging: 0,
            data: 0..chunks,
        };
        let mirrored = layout
            .page_offset(0, PAGE_SLOTS)
            .next_multiple_of(ERASE_BYTES);
        layout.staging = (2 * mirrored / BLOCK_BYTES as u64) as u32;
        layout.data.start =
            ((layout.staging + geometry.log_blocks) / CHUNK_BLOCKS).next_multiple_of(ERASE_CHUNKS);
        ensure(
            layout.data.start + MIN_DATA_CHUNKS <= chunks,
            Error::Invalid,
        )?;
        Ok(layout)
    }

    /// The table pages of the bitmap and the slabs. The catalog's follow them.
    pub fn space_pages(&self) -> usize {
        self.bitmap_pages + self.slab_pages
    }

    pub fn pages(&self) -> usize {
        self.space_pages() + self.catalog_pages
    }

    pub fn superblock(generation: u64) -> Copies {
        mirror(generation % SUPERBLOCK_SLOTS * SUPERBLOCK_BYTES as u64)
    }

    pub fn journal_sector(&self, sequence: u64) -> Copies {
        mirror(journal_offset(
            sequence % u64::from(self.geometry.journal_sectors),
        ))
    }

    pub fn page(&self, page: usize, slot: u8) -> Copies {
        mirror(self.page_offset(page, slot))
    }

    fn page_offset(&self, page: usize, slot: u8) -> u64 {
        journal_offset(self.geometry.journal_sectors.into())
            + ((usize::from(slot) * self.pages() + page) * BLOCK_BYTES) as u64
    }

    /// The disk blocks from where the `staged`th staged block goes to the end of the ring.
    pub fn staging_from(&self, staged: u64) -> Range<u32> {
        let blocks = self.geometry.log_blocks;
        self.staging + (staged % u64::from(blocks)) as u32..self.staging + blocks
    }
}

fn journal_offset(sector: u64) -> u64 {
    SUPERBLOCK_SLOTS * SUPERBLOCK_BYTES as u64 + sector * SECTOR_BYTES as u64
}

/// Maps an offset in the mirrored area to the disk. A request must not cross a multiple of [`ERASE_BYTES`].
fn mirror(offset: u64) -> Copies {
    let first = offset + offset / ERASE_BYTES * ERASE_BYTES;
    [first, first + ERASE_BYTES]
}

/// The byte offset of a disk block.
pub fn offset_of(block: u32) -> u64 {
    u64::from(block) * BLOCK_BYTES as u64
}
