//! Finds the chunks that the log has written, in ascending order. The log itself is only indexed by a hash.
//!
//! A few windows of bits are cached, so that a walk scans the log once for each window instead of once for each step.
//! Bits stay set when a checkpoint trims the log, so they only say where to look.

use alloc::vec;
use alloc::vec::Vec;

use crate::catalog::{Catalog, DatasetId};
use crate::layout::CHUNK_BLOCKS;
use crate::log::Log;
use crate::record::Record;

/// More walks than this at a time take longer.
const WINDOWS: usize = 8;
const WINDOW_CHUNKS: u32 = 8192;

/// Selects the records from a position and an LSN on. The default selects all.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Since {
    pub position: u64,
    pub lsn: u64,
}

impl Since {
    pub fn includes(self, lsn: u64, record: &Record) -> bool {
        record.position >= self.position && lsn >= self.lsn
    }
}

/// The slots whose records make up a dataset, newest first, each with the LSN at which its part ends. A dataset whose
/// creation is in the log continues its origin, and the last slot has the tree.
pub fn layers(catalog: &Catalog, slot: u16, end: u64) -> impl Iterator<Item = (u16, u64)> {
    core::iter::successors(Some((slot, end)), |&(slot, _)| {
        Some((catalog[slot].origin?, catalog[slot].created))
    })
}

/// A set of chunks: exact in one window, and with its first member after that.
#[derive(Clone)]
pub struct ChunkSet {
    words: [u64; (WINDOW_CHUNKS / u64::BITS) as usize],
    first: u32,
    beyond: u32,
}

impl ChunkSet {
    fn new(first: u32) -> Self {
        Self {
            words: [0; _],
            first,
            beyond: u32::MAX,
        }
    }

    fn insert(&mut self, index: u32) {
        match index.checked_sub(self.first) {
            None => {}
            Some(WINDOW_CHUNKS..) => self.beyond = self.beyond.min(index),
            Some(at) => self.words[(at / u64::BITS) as usize] |= 1 << (at % u64::BITS),
        }
    }

    /// The first member from `index` on, which is in the window, or `end` if that comes first.
    pub fn next(&self, mut index: u32, end: u32) -> u32 {
        while index < end
            && let Some(word) = self.words.get(((index - self.first) / u64::BITS) as usize)
        {
            match word >> (index % u64::BITS) {
                0 => index = (index + 1).next_multiple_of(u64::BITS),
                later => return end.min(index + later.trailing_zeros()),
            }
        }
        end.min(self.beyond)
    }
}

#[derive(Clone)]
pub struct Window {
    dataset: Option<DatasetId>,
    since: Since,
    /// The LSN up to which the sets cover the log.
    scanned: u64,
    pub written: ChunkSet,
    /// The chunks whose writes `since` selects.
    pub written_since: ChunkSet,
}

impl Window {
    fn new(dataset: Option<DatasetId>, since: Since, first: u32) -> Self {
        Self {
            dataset,
            since,
            scanned: 0,
            written: ChunkSet::new(first),
            written_since: ChunkSet::new(first),
        }
    }
}

pub struct LogMap {
    windows: Vec<Window>,
    newest: usize,
}

impl LogMap {
    pub const MEMORY_BYTES: usize = WINDOWS * size_of::<Window>();

    pub fn new() -> Self {
        Self {
            windows: vec![Window::new(None, Since::default(), 0); WINDOWS],
            newest: 0,
        }
    }

    /// A dataset's visible writes around chunk `index`.
    pub fn window(
        &mut self,
        log: &Log,
        catalog: &Catalog,
        id: DatasetId,
        since: Since,
        index: u32,
    ) -> &Window {
        let first = index - index % WINDOW_CHUNKS;
        let matches =
            |it: &Window| (it.dataset, it.since, it.written.first) == (Some(id), since, first);
        let at = self.windows.iter().position(matches).unwrap_or_else(|| {
            self.newest = (self.newest + 1) % WINDOWS;
            self.windows[self.newest] = Window::new(Some(id), since, first);
            self.newest
        });
        let window = &mut self.windows[at];
        for (slot, end) in layers(catalog, id.slot, log.visible.lsn) {
            for lsn in window.scanned.max(log.start.lsn).max(catalog[slot].created)..end {
                let record = log.record(lsn);
                if record.slot == slot && record.is_write() {
                    window.written.insert(record.block / CHUNK_BLOCKS);
                    if since.includes(lsn, record) {
                        window.written_since.insert(record.block / CHUNK_BLOCKS);
                    }
                }
            }
        }
        window.scanned = log.visible.lsn;
        window
    }
}
