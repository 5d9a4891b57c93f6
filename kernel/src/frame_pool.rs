//! The buddy allocator of the board's page frames.

use alloc::vec::Vec;
use core::alloc::Layout;
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering};

use buddy_system_allocator::FrameAllocator;
use el2_hyp::addr::{BLOCK_2M, PAGE_SIZE, Pa};
use el2_hyp::lock::Mutex;
use spin::Once;

const ORDERS: usize = 19;
/// The longest run of frames that is handed out as one: 1 GiB.
const MAX_RUN_PAGES: usize = 1 << (ORDERS - 1);
const BLOCK_PAGES: usize = (BLOCK_2M / PAGE_SIZE) as usize;

/// Page frames of 4 KiB. They are identity mapped, so a frame's physical address is also a pointer to it.
#[derive(Default)]
pub struct FramePool {
    allocator: Mutex<FrameAllocator<ORDERS>>,
    free: AtomicUsize,
    total: AtomicUsize,
    /// From the lowest address to the highest, with any holes.
    addresses: Mutex<Option<Range<u64>>>,
    /// Completed by the first successful `memory::grow_heap_once`.
    pub(crate) heap_doubled: Once,
}

impl FramePool {
    /// An empty pool.
    pub const fn new() -> Self {
        Self {
            allocator: Mutex::new(FrameAllocator::new()),
            free: AtomicUsize::new(0),
            total: AtomicUsize::new(0),
            addresses: Mutex::new(None),
            heap_doubled: Once::new(),
        }
    }

    /// Adds a range of physical addresses.
    ///
    /// # Safety
    /// The range is whole pages of identity-mapped RAM that nothing else uses from now on.
    pub unsafe fn add(&self, range: Range<u64>) {
        let [first, end] = [range.start, range.end].map(|address| (address / PAGE_SIZE) as usize);
        self.allocator.lock().add_frame(first, end);
        self.free.fetch_add(end - first, Ordering::Relaxed);
        self.total.fetch_add(end - first, Ordering::Relaxed);
        let mut addresses = self.addresses.lock();
        let all = addresses.get_or_insert(range.clone());
        *all = all.start.min(range.start)..all.end.max(range.end);
    }

    pub(crate) fn addresses(&self) -> Range<u64> {
        self.addresses.lock().clone().unwrap_or_default()
    }

    pub(crate) fn free_frames(&self) -> usize {
        self.free.load(Ordering::Relaxed)
    }

    pub(crate) fn total_frames(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    pub(crate) fn allocate(&self, pages: usize) -> Option<Pa> {
        assert!(pages.is_power_of_two());
        let layout = Layout::from_size_align(pages, pages).ok()?;
        let mut allocator = self.allocator.lock();
        let frame = allocator.alloc_aligned(layout)?;
        self.free.fetch_sub(pages, Ordering::Relaxed);
        Some(Pa(frame as u64 * PAGE_SIZE))
    }

    /// Returns `None` unless all the frames are free, and aligned to their size.
    pub(crate) fn allocate_at(&self, start: Pa, pages: usize) -> Option<Pa> {
        assert!(pages.is_power_of_two() && start.0.is_multiple_of(PAGE_SIZE));
        let mut allocator = self.allocator.lock();
        allocator.alloc_at((start.0 / PAGE_SIZE) as usize, pages)?;
        self.free.fetch_sub(pages, Ordering::Relaxed);
        Some(start)
    }

    pub(crate) fn allocate_within(&self, pages: usize, reach: Range<u64>) -> Option<Pa> {
        let (all, bytes) = (self.addresses(), pages as u64 * PAGE_SIZE);
        let mut runs = reach.start.max(all.start).div_ceil(bytes)..reach.end.min(all.end) / bytes;
        runs.find_map(|run| self.allocate_at(Pa(run * bytes), pages))
    }

    pub(crate) fn free(&self, start: Pa, pages: usize) {
        let mut allocator = self.allocator.lock();
        allocator.dealloc((start.0 / PAGE_SIZE) as usize, pages);
        self.free.fetch_add(pages, Ordering::Relaxed);
    }

    /// Takes the longest runs first, so that stage 2 can use large mappings.
    pub(crate) fn allocate_blocks(&self, bytes: u64) -> Option<Vec<Pa>> {
        assert!(bytes.is_multiple_of(BLOCK_2M));
        let wanted = (bytes / BLOCK_2M) as usize;
        let mut blocks = Vec::with_capacity(wanted);
        let mut run = MAX_RUN_PAGES / BLOCK_PAGES;
        while blocks.len() < wanted {
            run = run.min(1 << (wanted - blocks.len()).ilog2());
            match self.allocate(run * BLOCK_PAGES) {
                Some(start) => blocks.extend((0..run as u64).map(|n| Pa(start.0 + n * BLOCK_2M))),
                None if run > 1 => run /= 2,
                None => {
                    self.free_blocks(&blocks);
                    return None;
                }
            }
        }
        Some(blocks)
    }

    pub(crate) fn free_blocks(&self, mut blocks: &[Pa]) {
        while let Some(first) = blocks.first() {
            let pairs = blocks.windows(2).take(MAX_RUN_PAGES / BLOCK_PAGES - 1);
            let adjacent = pairs.take_while(|pair| pair[0].0 + BLOCK_2M == pair[1].0);
            // A run's length must be a power of two, and its address a multiple of that length.
            let alignment = (first.0 / BLOCK_2M).trailing_zeros();
            let run = 1 << alignment.min((1 + adjacent.count()).ilog2());
            self.free(*first, run * BLOCK_PAGES);
            blocks = &blocks[run..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(blocks: Range<u64>) -> FramePool {
        let pool = FramePool::new();
        // SAFETY: neither the pool nor these tests access the frames.
        unsafe { pool.add(blocks.start * BLOCK_2M..blocks.end * BLOCK_2M) };
        pool
    }

    #[test]
    fn a_device_gets_only_frames_that_it_reaches() {
        let pool = pool(3..10);
        let allocate = || pool.allocate_within(BLOCK_PAGES, 4 * BLOCK_2M + 1..7 * BLOCK_2M - 1);
        assert_eq!([allocate(), allocate()], [Some(Pa(5 * BLOCK_2M)), None]);
    }

    #[test]
    fn a_request_that_does_not_fit_takes_nothing() {
        let pool = pool(3..10);
        assert!(pool.allocate_blocks(8 * BLOCK_2M).is_none());
        assert_eq!(pool.allocate_blocks(7 * BLOCK_2M).unwrap().len(), 7);
        assert_eq!(pool.free_frames(), 0);
    }

    #[test]
    fn blocks_that_are_freed_in_parts_merge_again() {
        let pool = pool(16..32);
        let blocks = pool.allocate_blocks(13 * BLOCK_2M).unwrap();
        blocks.rchunks(5).for_each(|part| pool.free_blocks(part));
        assert_eq!(pool.allocate(16 * BLOCK_PAGES), Some(Pa(16 * BLOCK_2M)));
    }
}
