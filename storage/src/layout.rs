//! Sizes, and where everything lies on the disk.

use core::ops::{Range, RangeInclusive};

use crate::codec::{Reader, Writer};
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

/// The start of a labelled disk, which the pool leaves alone.
pub const LABEL_AREA_BYTES: u64 = 1 << 20;
/// What the cluster's journal takes at the start of a labelled disk's metadata area.
const CLUSTER_JOURNAL_BYTES: u64 = 2 * ERASE_BYTES;

pub const SUPERBLOCK_BYTES: usize = 32 << 10;
pub const SUPERBLOCK_SLOTS: u64 = 8;
/// A table page rotates through this many slots.
pub const PAGE_SLOTS: u8 = 4;
pub const PAGE_WORDS: usize = BLOCK_BYTES / 4;
/// The chunks that one page of the bitmap covers.
pub const PAGE_CHUNKS: u32 = 8 * BLOCK_BYTES as u32;
pub const PAGE_SLABS: usize = PAGE_WORDS / 3;
pub const PAGE_DATASETS: usize = 9;

pub const LOG_BLOCKS: RangeInclusive<u32> = 64..=1 << 17;
const JOURNAL_SECTORS: RangeInclusive<u32> = 128..=1 << 15;
pub const MAX_DATASETS: u16 = 4092;
/// The usual geometry has a dataset for this many bytes, and at least [`MIN_DATASETS`].
const BYTES_PER_DATASET: u64 = 2 << 20;
const MIN_DATASETS: u64 = 288;
/// The slab table lets nodes take a quarter of the disk.
const CHUNKS_PER_SLAB: u32 = 8;
const MAX_SLABS: u32 = 1 << 20;
/// The smallest pool has this many chunks above its [floor](DataChunks::floor).
const MIN_DATA_CHUNKS: u32 = 60;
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
    /// The pool's size, from 20 MiB to [`MAX_POOL_BYTES`].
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
        let log_blocks =
            (2 * share.next_power_of_two()).clamp(ERASE_CHUNKS * CHUNK_BLOCKS, *LOG_BLOCKS.end());
        Self {
            bytes,
            log_blocks,
            journal_sectors: log_blocks / LOG_BLOCKS_PER_SECTOR,
            datasets: (bytes / BYTES_PER_DATASET).clamp(MIN_DATASETS, MAX_DATASETS.into()) as u16,
        }
    }

    pub(crate) fn encode(&self, to: &mut Writer<'_>) {
        to.u64(self.bytes)
            .u32(self.log_blocks)
            .u32(self.journal_sectors)
            .u16(self.datasets);
    }

    pub(crate) fn decode(from: &mut Reader<'_>) -> Self {
        Self {
            bytes: from.u64(),
            log_blocks: from.u32(),
            journal_sectors: from.u32(),
            datasets: from.u16(),
        }
    }
}

/// The chunks that can be allocated, counted from the pool's start. Chunk 0 is never among them.
#[derive(Clone, Debug, Default)]
pub struct DataChunks {
    pub start: u32,
    pub end: u32,
    /// The metadata area, which lies between these and is excluded.
    pub gap: Range<u32>,
    /// How many bytes of the first erase block lie before the pool's start.
    skew: u64,
}

impl DataChunks {
    pub fn len(&self) -> usize {
        (self.start..self.end).len() - self.gap.len()
    }

    pub fn contains(&self, chunk: &u32) -> bool {
        (self.start..self.end).contains(chunk) && !self.gap.contains(chunk)
    }

    /// The chunks that stay free, so that a new slab always finds two that share no erase block. On an unaligned
    /// partition a chunk may lie in two.
    #[inline]
    pub fn floor(&self) -> u32 {
        let erase_blocks = if self.skew.is_multiple_of(CHUNK_BYTES as u64) {
            1
        } else {
            2
        };
        erase_blocks * ERASE_CHUNKS + 4
    }

    /// The first later chunk that shares no erase block with `chunk`.
    pub fn after_erase_block(&self, chunk: u32) -> u32 {
        let end = u64::from(chunk + 1) * CHUNK_BYTES as u64;
        ((end + self.skew).next_multiple_of(ERASE_BYTES) - self.skew).div_ceil(CHUNK_BYTES as u64)
            as u32
    }

    /// The number of the erase block in which `chunk` starts.
    pub fn erase_block_of(&self, chunk: u32) -> u32 {
        ((u64::from(chunk) * CHUNK_BYTES as u64 + self.skew) / ERASE_BYTES) as u32
    }

    /// The bytes of an erase block, unless it starts before the pool.
    pub fn erase_block_bytes(&self, number: u32) -> Option<Range<u64>> {
        let start = (u64::from(number) * ERASE_BYTES).checked_sub(self.skew)?;
        Some(start..start + ERASE_BYTES)
    }

    pub fn share_erase_block(&self, [one, other]: [u32; 2]) -> bool {
        one.max(other) < self.after_erase_block(one.min(other))
    }
}

/// A valid geometry and place of the metadata area, and what follows from them.
#[derive(Clone, Debug)]
pub struct Layout {
    pub geometry: Geometry,
    pub bitmap_pages: usize,
    pub slab_pages: usize,
    pub catalog_pages: usize,
    /// The first disk block of the staging ring.
    staging: u32,
    /// The offset of the metadata area, at which an erase block starts.
    pub base: u64,
    /// The offset of the mirrored part of that area.
    pub mirrored: u64,
    pub data: DataChunks,
}

impl Layout {
    /// A labelled pool has its metadata area at `base`. One without a label has it at 0, without a cluster's journal.
    pub fn new(geometry: Geometry, base: Option<u64>) -> Result<Self> {
        let is_valid = |value: u32, range: RangeInclusive<u32>| {
            value.is_power_of_two() && range.contains(&value)
        };
        ensure(
            geometry.bytes <= MAX_POOL_BYTES
                && is_valid(geometry.log_blocks, LOG_BLOCKS)
                && is_valid(geometry.journal_sectors, JOURNAL_SECTORS)
                && (1..=MAX_DATASETS).contains(&geometry.datasets)
                && base.is_none_or(|it| {
                    (LABEL_AREA_BYTES..geometry.bytes).contains(&it)
                        && it.is_multiple_of(SECTOR_BYTES as u64)
                }),
            Error::Invalid,
        )?;
        let chunks = (geometry.bytes / CHUNK_BYTES as u64) as u32;
        let mut layout = Self {
            geometry,
            bitmap_pages: chunks.div_ceil(PAGE_CHUNKS) as usize,
            slab_pages: ((chunks / CHUNKS_PER_SLAB).min(MAX_SLABS) as usize).div_ceil(PAGE_SLABS),
            catalog_pages: usize::from(geometry.datasets).div_ceil(PAGE_DATASETS),
            staging: 0,
            base: base.unwrap_or(0),
            mirrored: base.map_or(0, |it| it + CLUSTER_JOURNAL_BYTES),
            data: DataChunks::default(),
        };
        let mirrored = layout
            .page_offset(0, PAGE_SLOTS)
            .next_multiple_of(ERASE_BYTES);
        let staging = (layout.mirrored + 2 * mirrored).next_multiple_of(CHUNK_BYTES as u64);
        layout.staging = (staging / BLOCK_BYTES as u64) as u32;
        let data = &mut layout.data;
        data.start = base.map_or(0, |_| (LABEL_AREA_BYTES / CHUNK_BYTES as u64) as u32);
        data.end = chunks;
        data.skew = layout.base.next_multiple_of(ERASE_BYTES) - layout.base;
        let last_staged = (layout.staging + geometry.log_blocks) / CHUNK_BLOCKS - 1;
        data.gap = (layout.base / CHUNK_BYTES as u64) as u32..data.after_erase_block(last_staged);
        ensure(
            data.gap.end <= chunks && data.len() >= (data.floor() + MIN_DATA_CHUNKS) as usize,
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

    pub fn superblock(&self, generation: u64) -> Copies {
        superblock_copies(self.mirrored, generation)
    }

    pub fn journal_sector(&self, sequence: u64) -> Copies {
        mirror(
            self.mirrored,
            journal_offset(sequence % u64::from(self.geometry.journal_sectors)),
        )
    }

    pub fn page(&self, page: usize, slot: u8) -> Copies {
        mirror(self.mirrored, self.page_offset(page, slot))
    }

    fn page_offset(&self, page: usize, slot: u8) -> u64 {
        journal_offset(self.geometry.journal_sectors.into())
            + ((usize::from(slot) * self.pages() + page) * BLOCK_BYTES) as u64
    }

    /// The disk blocks from where the `staged`th staged block goes to the end of the ring.
    #[inline]
    pub fn staging_from(&self, staged: u64) -> Range<u32> {
        let blocks = self.geometry.log_blocks;
        self.staging + (staged % u64::from(blocks)) as u32..self.staging + blocks
    }
}

/// Where a superblock lies if the mirrored area starts at `mirrored`.
pub fn superblock_copies(mirrored: u64, generation: u64) -> Copies {
    mirror(
        mirrored,
        generation % SUPERBLOCK_SLOTS * SUPERBLOCK_BYTES as u64,
    )
}

fn journal_offset(sector: u64) -> u64 {
    SUPERBLOCK_SLOTS * SUPERBLOCK_BYTES as u64 + sector * SECTOR_BYTES as u64
}

/// Maps an offset in the mirrored area to the disk. A request must not cross a multiple of [`ERASE_BYTES`].
fn mirror(start: u64, offset: u64) -> Copies {
    let first = start + offset + offset / ERASE_BYTES * ERASE_BYTES;
    [first, first + ERASE_BYTES]
}

/// The byte offset of a disk block.
pub fn offset_of(block: u32) -> u64 {
    u64::from(block) * BLOCK_BYTES as u64
}
