//! The root of a committed state: where each table page is, and where the log starts.

use alloc::vec;
use alloc::vec::Vec;
use core::pin::pin;

use crate::async_io::{AsyncDevice, Blocking, run_blocking};
use crate::codec::{Reader, Writer, stamp, verify};
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, Device};
use crate::layout::{
    BLOCK_BYTES, Geometry, Layout, PAGE_SLOTS, SUPERBLOCK_BYTES, SUPERBLOCK_SLOTS,
    superblock_copies,
};
use crate::log::{FIRST_LSN, Mark};

const MAGIC: [u8; 8] = *b"HEARTHPL";
/// The version of a new pool.
pub const VERSION: u32 = 2;
/// The oldest version that opens. It has the same layout, but sums its data as it does its metadata.
const FIRST_VERSION: u32 = 1;
const HEADER_BYTES: usize = 74;
const PAGE_REF_BYTES: usize = 5;
/// No real counter gets this far, and none that starts below it can overflow.
const MAX_COUNTER: u64 = 1 << 62;

#[derive(Clone, Copy)]
pub struct PageRef {
    pub slot: u8,
    pub checksum: u32,
}

/// The pool that a disk's label names.
#[derive(Clone, Copy)]
pub struct Expected<'a> {
    pub id: u64,
    pub layout: &'a Layout,
}

pub struct Superblock {
    pub version: u32,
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
            version: VERSION,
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
        let mut to = Writer::body(buffer);
        to.bytes(&MAGIC)
            .u32(self.version)
            .u64(self.id)
            .u64(self.generation);
        self.layout.geometry.encode(&mut to);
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

    /// Reads the newest intact superblock, which on a labelled disk must be of the expected pool.
    pub fn newest(
        device: &mut dyn Device,
        expected: Option<Expected<'_>>,
        checksum: Checksum,
    ) -> Result<Self> {
        run_blocking(pin!(Self::find(&mut Blocking(device), expected, checksum)))
    }

    /// Like [`Self::newest`], without blocking.
    pub async fn find(
        device: &mut dyn AsyncDevice,
        expected: Option<Expected<'_>>,
        checksum: Checksum,
    ) -> Result<Self> {
        let mut newest: Result<Self> = Err(expected.map_or(Error::NoPool, |_| Error::Damaged));
        let mirrored = expected.map_or(0, |it| it.layout.mirrored);
        let mut slot = vec![0; SUPERBLOCK_BYTES];
        let size = device.bytes();
        for offset in (0..SUPERBLOCK_SLOTS)
            .flat_map(|it| superblock_copies(mirrored, it))
            .filter(|it| it + SUPERBLOCK_BYTES as u64 <= size)
        {
            let is_readable = device.read_salvaging(offset, &mut slot).await == 0;
            match Self::decode(&slot, expected, checksum) {
                Err(Error::Unsupported) => return Err(Error::Unsupported),
                Err(Error::NoPool) if is_readable => {}
                // A disk that cannot be read must not pass for one that may be formatted.
                Err(_) => newest = newest.or(Err(Error::Damaged)),
                Ok(found)
                    if newest
                        .as_ref()
                        .is_ok_and(|it| it.generation >= found.generation) => {}
                found => newest = found,
            }
        }
        newest
    }

    /// Reads a whole slot.
    pub fn decode(slot: &[u8], expected: Option<Expected<'_>>, checksum: Checksum) -> Result<Self> {
        let mut from = Reader::body(slot);
        ensure(from.array() == MAGIC, Error::NoPool)?;
        let (version, id, generation) = (from.u32(), from.u64(), from.u64());
        ensure(expected.is_none_or(|it| it.id == id), Error::NoPool)?;
        let geometry = Geometry::decode(&mut from);
        ensure(
            expected.is_none_or(|it| it.layout.geometry == geometry),
            Error::Damaged,
        )?;
        let start = Mark {
            lsn: from.u64(),
            staged: from.u64(),
            sector: from.u64(),
            ..Mark::default()
        };
        let layout =
            Layout::new(geometry, expected.map(|it| it.layout.base)).map_err(|_| Error::Damaged)?;
        let mut superblock = Self {
            version,
            generation,
            start,
            ..Self::new(id, layout)
        };
        verify(&slot[..superblock.bytes()], checksum).ok_or(Error::Damaged)?;
        ensure(
            (FIRST_VERSION..=VERSION).contains(&version),
            Error::Unsupported,
        )?;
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
