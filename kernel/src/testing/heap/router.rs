//! The allocator of the library's own tests. It uses the selected board's heap, or else the host's.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::Ordering;

use super::{ARENA_BYTES, BoardHeap, CURRENT, HEAPS, HEAPS_IN_USE};

struct Router;

#[global_allocator]
static ROUTER: Router = Router;

// SAFETY: both allocators keep the contract, and a block returns to the one whose memory it is in.
unsafe impl GlobalAlloc for Router {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe { selected().alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe { selected().alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise.
        unsafe { owner_of(block).dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe { owner_of(block).realloc(block, layout, bytes) }
    }
}

fn selected() -> &'static dyn GlobalAlloc {
    CURRENT.get().map_or(&System, |it| &it.heap)
}

fn owner_of(block: *mut u8) -> &'static dyn GlobalAlloc {
    let contains = |heap: &&BoardHeap| {
        let start = heap.start.load(Ordering::SeqCst);
        start != 0 && (start..start + ARENA_BYTES).contains(&block.addr())
    };
    let mut heaps = HEAPS.iter().take(HEAPS_IN_USE.load(Ordering::SeqCst));
    heaps.find(contains).map_or(&System, |it| &it.heap)
}
