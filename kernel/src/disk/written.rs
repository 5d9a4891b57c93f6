//! Notes which parts of the volume partition are written while it is [copied](crate::media) to another disk.

use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::lock::Mutex;
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::Operation;
use storage::CHUNK_BYTES;

use super::{BoardDisk, DiskDriver, DmaBuffer};

/// A pool of up to 64 GiB has a bit for each chunk. A larger one has larger granules.
const MAX_GRANULES: u64 = 1 << 20;

/// A bit for each granule of a partition's first bytes.
pub struct DirtyMap {
    /// It is `None` only while the map is dropped.
    bits: Option<DmaBuffer>,
    granule_bytes: u64,
    granules: u64,
    dirty: u64,
}

impl DirtyMap {
    /// A clean map of so many bytes; `None` if there is no memory.
    pub fn new(bytes: u64) -> Option<Self> {
        let granule_bytes = bytes
            .div_ceil(MAX_GRANULES)
            .next_power_of_two()
            .max(CHUNK_BYTES as u64);
        let granules = bytes.div_ceil(granule_bytes);
        let length = granules.div_ceil(u8::BITS.into());
        let mut bits = DmaBuffer::new(length as u32)?;
        bits.bytes(length as usize).fill(0);
        Some(Self {
            bits: Some(bits),
            granule_bytes,
            granules,
            dirty: 0,
        })
    }

    pub fn granule_bytes(&self) -> u64 {
        self.granule_bytes
    }

    pub fn dirty_bytes(&self) -> u64 {
        self.dirty * self.granule_bytes
    }

    /// Cleans the granule at `offset`, and returns true if it was dirty.
    pub fn take(&mut self, offset: u64) -> bool {
        self.replace(offset / self.granule_bytes, false)
    }

    fn mark(&mut self, bytes: Range<u64>) {
        for granule in bytes.start / self.granule_bytes..bytes.end.div_ceil(self.granule_bytes) {
            self.replace(granule, true);
        }
    }

    fn replace(&mut self, granule: u64, is_dirty: bool) -> bool {
        let Some(bits) = self.bits.as_mut().filter(|_| granule < self.granules) else {
            return false;
        };
        let (byte, shift) = (&mut bits.part(granule as usize / 8, 1)[0], granule % 8);
        let was_dirty = *byte >> shift & 1 != 0;
        *byte ^= u8::from(was_dirty != is_dirty) << shift;
        self.dirty = self.dirty + u64::from(is_dirty) - u64::from(was_dirty);
        was_dirty
    }
}

impl Drop for DirtyMap {
    fn drop(&mut self) {
        self.bits.take().into_iter().for_each(DmaBuffer::free);
    }
}

/// It changes only with the driver locked.
pub struct WriteTracker {
    is_on: AtomicBool,
    map: Mutex<Option<DirtyMap>>,
}

impl WriteTracker {
    pub const fn new() -> Self {
        Self {
            is_on: AtomicBool::new(false),
            map: Mutex::new(None),
        }
    }
}

impl<D: DiskDriver> BoardDisk<D> {
    /// Has `map` note the writes that are submitted from now on, and returns the map of the earlier ones. Those may
    /// still be in flight.
    pub(crate) fn track_writes(&self, map: Option<DirtyMap>) -> Option<DirtyMap> {
        let _driver = self.driver.lock();
        self.tracker.is_on.store(map.is_some(), Ordering::Relaxed);
        core::mem::replace(&mut self.tracker.map.lock(), map)
    }

    /// What the present map has noted.
    pub(crate) fn tracked_bytes(&self) -> u64 {
        self.tracker
            .map
            .lock()
            .as_ref()
            .map_or(0, DirtyMap::dirty_bytes)
    }

    /// Every transfer of a disk with a pool must come here, under the same lock of the driver as its submission.
    #[inline(always)]
    pub(super) fn track(&self, operation: Operation, first: Sector, bytes: u32) {
        if self.tracker.is_on.load(Ordering::Relaxed) {
            self.mark_written(operation, first, bytes);
        }
    }

    #[cold]
    #[inline(never)]
    fn mark_written(&self, operation: Operation, first: Sector, bytes: u32) {
        if operation == Operation::Write
            && let Some(sector) = first.0.checked_sub(self.start.0)
            && let Some(map) = &mut *self.tracker.map.lock()
        {
            map.mark(sector * SECTOR_BYTES..sector * SECTOR_BYTES + u64::from(bytes));
        }
    }
}
