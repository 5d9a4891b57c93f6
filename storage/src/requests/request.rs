//! The state of one request.

use alloc::boxed::Box;
use core::ops::Range;

use super::buffers::{CLIENT_PAGES, PageRun};
use super::scheduler::Lane;
use crate::catalog::DatasetId;
use crate::error::{Error, Result};
use crate::layout::{BLOCK_BYTES, CHUNK_BYTES, SECTOR_BYTES};
use crate::pool::Pool;
use crate::record::Lsn;

/// The most bytes of a read or write. It may start at any sector; a write of one whole chunk is the cheapest.
pub const MAX_TRANSFER_BYTES: usize = CHUNK_BYTES;
/// The sectors in a block.
pub const BLOCK_SECTORS: u64 = (BLOCK_BYTES / SECTOR_BYTES) as u64;
/// The most blocks that a read or write touches.
const MAX_BLOCKS: usize = MAX_TRANSFER_BYTES / BLOCK_BYTES + 1;
/// Every request is charged at least one page, so slots cannot run out first.
pub const MAX_OUTSTANDING: usize = CLIENT_PAGES;
/// Only the first and the last block of a request can be partial.
pub const EDGES: usize = 2;

/// The index of a request.
pub type Slot = usize;

/// An operation on the catalog. It is called at its turn, and again for as long as it returns [`Error::Busy`].
pub type Change = Box<dyn FnMut(&mut Pool) -> Result<()> + Send>;

/// A range of a dataset, in sectors of 512 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sectors {
    /// The volume or snapshot.
    pub dataset: DatasetId,
    /// The first sector.
    pub first: u64,
    /// At least 1.
    pub count: u32,
}

impl Sectors {
    /// The sectors of whole blocks, fewer than 2^29.
    #[must_use]
    pub fn of_blocks(dataset: DatasetId, blocks: Range<u32>) -> Self {
        Self {
            dataset,
            first: u64::from(blocks.start) * BLOCK_SECTORS,
            count: (blocks.end - blocks.start) * BLOCK_SECTORS as u32,
        }
    }

    /// The length in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.count as usize * SECTOR_BYTES
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Read,
    Write,
    Discard,
    MarkLost,
    Flush,
    Change,
}

/// The blocks that a request touches.
#[derive(Clone)]
pub struct Span {
    pub dataset: DatasetId,
    pub blocks: Range<u32>,
    /// The bytes of the first block before the request, and of the last block after it.
    pub head: usize,
    pub tail: usize,
}

impl Span {
    pub const NONE: Self = Self {
        dataset: DatasetId {
            slot: 0,
            created: 0,
        },
        blocks: 0..0,
        head: 0,
        tail: 0,
    };

    /// `None` if the range is empty, or beyond any volume.
    #[inline]
    pub fn of(at: Sectors) -> Option<Self> {
        let end = at
            .first
            .checked_add(at.count.into())
            .filter(|_| at.count > 0)?;
        Some(Self {
            dataset: at.dataset,
            blocks: (at.first / BLOCK_SECTORS) as u32
                ..end.div_ceil(BLOCK_SECTORS).try_into().ok()?,
            head: (at.first % BLOCK_SECTORS) as usize * SECTOR_BYTES,
            tail: (end.wrapping_neg() % BLOCK_SECTORS) as usize * SECTOR_BYTES,
        })
    }

    #[inline]
    pub fn is_partial(&self) -> bool {
        self.head | self.tail != 0
    }
}

/// A request's pages start with one for each of its blocks, or for a partial discard with its first and last block.
/// Masks and checksums are indexed like those pages. A partial write or discard has [`EDGES`] more for old contents.
pub struct Request {
    pub client: usize,
    pub lane: Lane,
    /// It is a background write, but a guest's request waits behind it.
    pub is_urgent: bool,
    pub id: u64,
    pub action: Action,
    pub span: Span,
    pub position: u64,
    pub change: Option<Change>,
    pub pages: PageRun,
    /// Of the data to be written, or those that a read in flight must match.
    pub checksums: [u32; MAX_BLOCKS],
    /// The first block that is not in the log.
    pub next: u32,
    /// It is complete when the log is visible, or for a flush durable, up to here.
    pub lsn: Lsn,
    /// The blocks whose reads have yet to start.
    pub unread: u32,
    pub reads_in_flight: u32,
    /// The disk has failed a read of several blocks, so each is tried alone.
    pub reads_singly: bool,
    /// The partial blocks that have yet to be merged with their old contents.
    pub unmerged: u32,
    pub bad: u32,
    pub holes: u32,
    pub result: Result<()>,
}

impl Request {
    pub fn unused() -> Self {
        Self {
            client: 0,
            lane: 0,
            is_urgent: false,
            id: 0,
            action: Action::Flush,
            span: Span::NONE,
            position: 0,
            change: None,
            pages: PageRun::default(),
            checksums: [0; _],
            next: 0,
            lsn: Lsn(0),
            unread: 0,
            reads_in_flight: 0,
            reads_singly: false,
            unmerged: 0,
            bad: 0,
            holes: 0,
            result: Ok(()),
        }
    }

    /// Keeps the first error.
    pub fn fail(&mut self, error: Error) {
        self.result = self.result.and(Err(error));
    }

    #[inline]
    pub fn index_of(&self, block: u32) -> usize {
        match self.action {
            Action::Discard => usize::from(block != self.span.blocks.start),
            _ => (block - self.span.blocks.start) as usize,
        }
    }

    pub fn last_index(&self) -> usize {
        self.index_of(self.span.blocks.end - 1)
    }

    pub fn block_at(&self, index: usize) -> u32 {
        match self.action {
            Action::Discard if index > 0 => self.span.blocks.end - 1,
            _ => self.span.blocks.start + index as u32,
        }
    }

    /// Which of its pages a block is read into.
    pub fn read_page(&self, index: usize) -> usize {
        match self.action {
            Action::Read => index,
            _ => self.pages.count() - EDGES + index.min(1),
        }
    }

    /// The mask of the partial blocks.
    pub fn edges(&self) -> u32 {
        u32::from(self.span.head > 0) | u32::from(self.span.tail > 0) << self.last_index()
    }

    /// The bytes of a block that the request covers.
    #[inline]
    pub fn covered(&self, index: usize) -> Range<usize> {
        let head = if index == 0 { self.span.head } else { 0 };
        let tail = if index == self.last_index() {
            self.span.tail
        } else {
            0
        };
        head..BLOCK_BYTES - tail
    }
}

/// A mask of `count` bits from bit `first` on.
#[inline]
pub fn mask(first: usize, count: usize) -> u32 {
    ((1 << count) - 1) << first
}
