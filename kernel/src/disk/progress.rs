//! Notices a request that never completes, even while others do, without a timestamp for each.
//!
//! A bit in the tag divides the requests of the pool and of the board into two generations. A new generation begins
//! when the older one has completed. The disk is stuck while the older one does not shrink, so a request that only
//! waits in line behind several stalls does not count.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use platform::disk::Tag;

use super::{BoardDisk, DiskDriver};

/// The pool's commands have IDs of 16 bits, and the board's own requests have none.
const GENERATION_BIT: u64 = 1 << 31;

/// It is only used with the driver locked.
#[derive(Default)]
pub struct Progress {
    /// The [`GENERATION_BIT`] of new requests.
    generation: AtomicU64,
    /// The older generation's requests in flight, and whether one has completed since the last check.
    older: AtomicUsize,
    has_advanced: AtomicBool,
}

impl Progress {
    /// Adds the generation to a new request's tag.
    #[inline(always)]
    pub fn stamp(&self, tag: Tag) -> Tag {
        Tag(tag.0 | self.generation.load(Relaxed))
    }

    #[inline(always)]
    pub fn note_completions(&self, tags: impl Iterator<Item = Tag>) {
        let older = self.older.load(Relaxed);
        if older > 0 {
            let generation = self.generation.load(Relaxed);
            let count = tags
                .filter(|it| it.0 & GENERATION_BIT != generation)
                .count();
            self.older.store(older.saturating_sub(count), Relaxed);
            self.has_advanced.fetch_or(count > 0, Relaxed);
        }
    }

    /// The driver has dropped all its requests.
    pub fn note_fault(&self) {
        self.older.store(0, Relaxed);
    }
}

impl<D: DiskDriver> BoardDisk<D> {
    /// Changes with each generation, about once a second.
    pub(crate) fn generation(&self) -> u64 {
        self.progress.generation.load(Relaxed)
    }

    /// Returns true if none of the oldest requests has completed since the last call. Call it only for a disk with a
    /// pool, since the requests for extents carry no generation.
    pub(crate) fn is_stuck(&self) -> bool {
        let (driver, progress) = (self.driver.lock(), &self.progress);
        let has_advanced = progress.has_advanced.swap(false, Relaxed);
        if self.is_lost() {
            return false;
        }
        if progress.older.load(Relaxed) > 0 {
            return !has_advanced;
        }
        progress.generation.fetch_xor(GENERATION_BIT, Relaxed);
        progress
            .older
            .store(self.depth.saturating_sub(driver.room()), Relaxed);
        false
    }
}
