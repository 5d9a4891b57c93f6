//! The root of a committed state: where each table page is, and where the log starts.

use alloc::vec;
use alloc::vec::Vec;

use crate::codec::{Reader, Writer, stamp, verify};
use crate::error::{Error, Result, ensure};
use crate::io::Checksum;
use crate::layout::{BLOCK_BYTES, Geometry, Layout, PAGE_SLOTS};
use crate::log::{FIRST_LSN, Mark};

const MAGIC: [u8; 8] = *b"HEARTHPL";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 74;
const PAGE_REF_BYTES: usize = 5;
/// No real counter gets this far, and none that starts below it can overflow.
const MAX_COUNTER: u64 = 1 << 62;

#[derive(Clone, Copy)]
pub struct PageRef {
    pub slot: u8,
    pub checksum: u32,
}

pub struct Superblock {
    /// Random, so that nothing of an earlier pool on the same disk is taken for this one's.
    pub id: u64,
    pub generation: u64,
    pub layout: Layout,
    pub start: Mark,
    /// `None` for a page that has never been written, and is all zeros.
    pub pages: Vec<Option<PageRef>>,
}

impl Superblock {
    pub fn new(id: u64, layout: Layout) -> Self {
        // Sector numbers start at 1, so that a sector of zeros is never valid.
        let start = Mark {
            lsn: FIRST_LSN,
            sector: 1,
            ..Mark::default()
        };
        Self {
            id,
            generation: 0,
            start,
            pages: vec![None; layout.pages()],
            layout,
        }
    }

    pub fn bytes(&self) -> usize {
        (HEADER_BYTES + PAGE_REF_BYTES * self.pages.len()).next_multiple_of(BLOCK_BYTES)
    }

    pub fn encode<'a>(&self, buffer: &'a mut [u8], checksum: Checksum) -> &'a [u8] {
        let buffer = &mut buffer[..self.bytes()];
        buffer.fill(0);
        let Geometry {
            bytes,
            log_blocks,
            journal_sectors,
            datasets,
        } = self.layout.geometry;
        let mut to = Writer::body(buffer);
        to.bytes(&MAGIC)
            .u32(VERSION)
            .u64(self.id)
            .u64(self.generation);
        to.u64(bytes)
            .u32(log_blocks)
            .u32(journal_sectors)
            .u16(datasets);
        to.u64(self.start.lsn)
            .u64(self.start.staged)
            .u64(self.start.sector);
        for page in &self.pages {
            to.u8(page.map_or(0, |it| it.slot + 1))
                .u32(page.map_or(0, |it| it.checksum));
        }
        stamp(buffer, checksum);
        buffer
    }

    /// Reads a whole slot.
    pub fn decode(slot: &[u8], checksum: Checksum) -> Result<Self> {
        let mut from = Reader::body(slot);
        ensure(from.array() == MAGIC, Error::NoPool)?;
        let (version, id, generation) = (from.u32(), from.u64(), from.u64());
        let geometry = Geometry {
            bytes: from.u64(),
            log_blocks: from.u32(),
            journal_sectors: from.u32(),
            datasets: from.u16(),
        };
        let start = Mark {
            lsn: from.u64(),
            staged: from.u64(),
            sector: from.u64(),
            ..Mark::default()
        };
        let layout = Layout::new(geometry).map_err(|_| Error::Damaged)?;
        let mut superblock = Self {
            generation,
            start,
            ..Self::new(id, layout)
        };
        verify(&slot[..superblock.bytes()], checksum).ok_or(Error::Damaged)?;
        ensure(version == VERSION, Error::Unsupported)?;
        ensure(
            start.lsn >= FIRST_LSN
                && generation | start.lsn | start.staged | start.sector < MAX_COUNTER,
            Error::Damaged,
        )?;
        for page in &mut superblock.pages {
            let (slot, checksum) = (from.u8(), from.u32());
            ensure(slot <= PAGE_SLOTS, Error::Damaged)?;
            *page = slot.checked_sub(1).map(|slot| PageRef { slot, checksum });
        }
        Ok(superblock)
    }
}
