//! Notices a request that never completes, even while others do, without a timestamp for each.
//!
//! A bit in the tag divides the requests of the pool and of the board into two generations. A new generation begins
//! when the older one has completed. The disk is stuck while the older one does not shrink, so a request that only
//! waits in line behind several stalls does not count.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use cluster_proto::limits::{DISK_STALL, DISK_TIMEOUT};
use platform::disk::{Disk as _, Tag};

use super::{BoardDisk, DiskDriver};

/// The pool's commands have IDs of 16 bits, and the board's own requests have none.
const GENERATION_BIT: u64 = 1 << 31;

/// It only changes with the driver locked.
#[derive(Default)]
pub struct Progress {
    /// The [`GENERATION_BIT`] of new requests.
    generation: AtomicU64,
    /// The older generation's requests in flight, and whether one has completed since the last check.
    older: AtomicUsize,
    has_advanced: AtomicBool,
    /// The time for which all checks have found the disk stuck or paused.
    stalled_us: AtomicU64,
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

    /// No request that is in flight now is waited for any more.
    pub fn note_loss(&self) {
        self.older.store(0, Relaxed);
        self.stalled_us.store(0, Relaxed);
    }
}

impl<D: DiskDriver> BoardDisk<D> {
    /// Changes with each generation, about once a second.
    pub(crate) fn generation(&self) -> u64 {
        self.progress.generation.load(Relaxed)
    }

    /// For how long the disk has answered none of its oldest requests, or has been paused.
    pub(crate) fn stalled_us(&self) -> u64 {
        self.progress.stalled_us.load(Relaxed)
    }

    /// Returns true once guests that have another copy should no longer wait for this disk.
    pub(crate) fn is_overdue(&self) -> bool {
        self.stalled_us() >= DISK_TIMEOUT.0 && !self.has_answered()
    }

    /// Returns true if the next check will end the stall.
    #[cold]
    fn has_answered(&self) -> bool {
        let (driver, progress) = (self.driver.lock(), &self.progress);
        !driver.is_paused()
            && (progress.has_advanced.load(Relaxed) || progress.older.load(Relaxed) == 0)
    }

    /// Returns true if the disk is paused, or is past its longest ordinary stall. That comes before it is overdue, so
    /// of two disks that stop together neither takes the other's guests.
    pub(crate) fn is_faltering(&self) -> bool {
        self.is_paused() || self.stalled_us() >= DISK_STALL.0
    }

    /// Updates [`stalled_us`](Self::stalled_us). It counts `period_us` for each call rather than the time between
    /// them, since a board that was stopped as a whole has not given its disk a chance.
    pub(crate) fn check_progress(&self, period_us: u64) {
        let stalled_us = match self.is_stuck() {
            true => self.stalled_us() + period_us,
            false => 0,
        };
        self.progress.stalled_us.store(stalled_us, Relaxed);
    }

    /// Returns true if the disk is paused, or none of the oldest requests has completed since the last call.
    fn is_stuck(&self) -> bool {
        let (driver, progress) = (self.driver.lock(), &self.progress);
        let has_advanced = progress.has_advanced.swap(false, Relaxed);
        if self.is_lost() {
            return false;
        }
        if driver.is_paused() {
            return true;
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
