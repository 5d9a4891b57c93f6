//! Gives boards heaps like the image's, so that a test can see leaks and fragmentation.
//!
//! In the library's own tests, a thread that has called [`enable`] takes each board's allocations from that board's
//! heap. What only the fake hardware needs stays [on the host](on_host).

#[cfg(test)]
mod router;

use std::alloc::Layout;
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use buddy_system_allocator::LockedHeap;

use crate::memory::{HEAP_BYTES, HEAP_ORDERS};

/// How many boards of a test program can have a heap.
const MAX_HEAPS: usize = 8;
/// The most to which a heap can grow.
const ARENA_BYTES: usize = 8 * HEAP_BYTES;

static HEAPS: [BoardHeap; MAX_HEAPS] = [const { BoardHeap::empty() }; _];
static HEAPS_IN_USE: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_ENABLED: Cell<bool> = const { Cell::new(false) };
    static CURRENT: Cell<Option<&'static BoardHeap>> = const { Cell::new(None) };
}

/// A heap in an arena that is never freed.
pub struct BoardHeap {
    heap: LockedHeap<HEAP_ORDERS>,
    start: AtomicUsize,
    bytes: AtomicUsize,
}

/// Gives a heap to each board that this thread boots from now on.
pub fn enable() {
    IS_ENABLED.set(true);
}

/// Runs `action` with its allocations in `heap`, or on the host without one.
pub fn within<T>(heap: Option<&'static BoardHeap>, action: impl FnOnce() -> T) -> T {
    let _scope = Scope::enter(heap);
    action()
}

pub fn on_host<T>(action: impl FnOnce() -> T) -> T {
    within(None, action)
}

/// Selects a heap until it is dropped.
pub struct Scope(Option<&'static BoardHeap>);

impl Scope {
    pub fn enter(heap: Option<&'static BoardHeap>) -> Self {
        Self(CURRENT.replace(heap))
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

impl BoardHeap {
    const fn empty() -> Self {
        Self {
            heap: LockedHeap::empty(),
            start: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    /// A heap of the size at boot, if this thread has [enabled](enable) them.
    pub fn if_enabled() -> Option<&'static Self> {
        IS_ENABLED.get().then(|| {
            let heap = &HEAPS[HEAPS_IN_USE.fetch_add(1, Ordering::SeqCst)];
            let arena = vec![0_u8; ARENA_BYTES + HEAP_BYTES].leak().as_mut_ptr();
            let start = arena.expose_provenance().next_multiple_of(HEAP_BYTES);
            heap.start.store(start, Ordering::SeqCst);
            heap.grow(HEAP_BYTES);
            heap
        })
    }

    pub fn grow(&self, bytes: usize) {
        let offset = self.bytes.fetch_add(bytes, Ordering::SeqCst);
        assert!(offset + bytes <= ARENA_BYTES, "the heap outgrows its arena");
        let start = self.start.load(Ordering::SeqCst) + offset;
        // SAFETY: the range is the next unused part of the arena.
        unsafe { self.heap.lock().add_to_heap(start, start + bytes) };
    }

    pub fn used_bytes(&self) -> usize {
        self.heap.lock().stats_alloc_actual()
    }

    /// The size of the largest allocation that would succeed.
    pub fn largest_free_block(&self) -> usize {
        let mut heap = self.heap.lock();
        let mut sizes = (3..HEAP_ORDERS).rev().map(|order| 1 << order);
        let found = sizes.find(|size| {
            let layout = Layout::from_size_align(*size, 1).unwrap();
            // SAFETY: the block has just been allocated with this layout.
            (heap
                .alloc(layout)
                .map(|it| unsafe { heap.dealloc(it, layout) }))
            .is_ok()
        });
        found.unwrap_or(0)
    }
}
