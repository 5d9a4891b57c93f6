//! Allocating page frames for guests, images and large buffers. The heap is small and holds only bookkeeping.
//!
//! Frames are identity mapped, and are not cleared when they are allocated.

use alloc::vec::Vec;
use core::ops::Range;

use el2_hyp::addr::{BLOCK_2M, PAGE_SIZE, Pa};

use crate::system::{hearth_add_to_heap, hearth_frames};

/// The size of the heap at boot.
pub const HEAP_BYTES: usize = 4 << 20;
/// The block sizes of the heap's buddy allocator. The largest is 32 MiB, for the allocation bitmap of the largest pool.
pub const HEAP_ORDERS: usize = 26;
/// Frames in a MiB.
pub const FRAMES_PER_MIB: usize = (1 << 20) / PAGE_SIZE as usize;
/// Frames that [`Owned`] buffers leave free for guests' page tables.
const RESERVED_FRAMES: usize = 8 * FRAMES_PER_MIB;

/// The number of unallocated frames.
pub fn free_frames() -> usize {
    hearth_frames().free_frames()
}

/// The unallocated memory in MiB.
pub fn free_mib() -> usize {
    free_frames() / FRAMES_PER_MIB
}

/// The number of frames, allocated or not.
pub fn total_frames() -> usize {
    hearth_frames().total_frames()
}

/// The range in which all frames lie. It may have holes.
pub(crate) fn addresses() -> Range<u64> {
    hearth_frames().addresses()
}

/// Allocates a run of frames that is aligned to its own size. `pages` must be a power of two.
pub fn allocate(pages: usize) -> Option<Pa> {
    hearth_frames().allocate(pages)
}

/// Like [`allocate`], for a device that reaches only the addresses in `reach`.
pub fn allocate_within(pages: usize, reach: Range<u64>) -> Option<Pa> {
    hearth_frames().allocate_within(pages, reach)
}

/// Frees what [`allocate`] returned. Nothing may use the frames afterwards.
pub(crate) fn free(start: Pa, pages: usize) {
    hearth_frames().free(start, pages);
}

/// Allocates `bytes`, a multiple of 2 MiB, as blocks of 2 MiB that need not be adjacent. It takes all or nothing.
pub fn allocate_blocks(bytes: u64) -> Option<Vec<Pa>> {
    hearth_frames().allocate_blocks(bytes)
}

/// Frees what [`allocate_blocks`] returned, or a part of it.
pub(crate) fn free_blocks(blocks: &[Pa]) {
    hearth_frames().free_blocks(blocks);
}

/// Adds another [`HEAP_BYTES`] to the heap, unless that has been done, so that only boards with checkpoints pay for
/// their streams. Returns `None` if memory is short.
pub fn grow_heap_once() -> Option<()> {
    let double = || {
        for block in allocate_blocks(HEAP_BYTES as u64).ok_or(())? {
            // SAFETY: the block was just allocated and is never freed.
            unsafe { hearth_add_to_heap(block, BLOCK_2M as usize) };
        }
        Ok::<_, ()>(())
    };
    hearth_frames()
        .heap_doubled
        .try_call_once(double)
        .ok()
        .copied()
}

/// Adds `bytes`, a power of two of pages, to the heap for good. Returns `None` if memory is short.
pub fn grow_heap(bytes: usize) -> Option<()> {
    let start = allocate(bytes / PAGE_SIZE as usize)?;
    // SAFETY: the frames were just allocated and are never freed.
    unsafe { hearth_add_to_heap(start, bytes) };
    Some(())
}

/// A buffer of `PAGES` frames, a power of two, that is freed when it is dropped.
pub struct Owned<const PAGES: usize>(Pa);

impl<const PAGES: usize> Owned<PAGES> {
    /// The length in bytes.
    pub const LENGTH: usize = PAGES * PAGE_SIZE as usize;

    /// Returns `None` if the board cannot spare the memory.
    pub fn new() -> Option<Self> {
        (free_frames() >= PAGES + RESERVED_FRAMES)
            .then(|| allocate(PAGES))?
            .map(Self)
    }

    /// Takes the frames at `start`, if they are free.
    pub(crate) fn at(start: Pa) -> Option<Self> {
        hearth_frames().allocate_at(start, PAGES).map(Self)
    }
}

impl<const PAGES: usize> AsRef<[u8]> for Owned<PAGES> {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: this value owns the frames, and they are identity mapped.
        unsafe { core::slice::from_raw_parts(self.0.0 as *const u8, Self::LENGTH) }
    }
}

impl<const PAGES: usize> AsMut<[u8]> for Owned<PAGES> {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_ref`.
        unsafe { core::slice::from_raw_parts_mut(self.0.0 as *mut u8, Self::LENGTH) }
    }
}

impl<const PAGES: usize> Drop for Owned<PAGES> {
    fn drop(&mut self) {
        free(self.0, PAGES);
    }
}

impl<const PAGES: usize> el2_hyp::checkpoint::Buffer for Owned<PAGES> {
    const BYTES: usize = Self::LENGTH;

    fn take() -> Option<Self> {
        Self::new()
    }
}
