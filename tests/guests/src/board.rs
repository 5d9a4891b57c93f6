//! What the board's own code wants of a program that runs it as plain code: memory to allocate from, and a place for
//! faults.

use core::alloc::{GlobalAlloc, Layout};
use core::sync::atomic::{AtomicUsize, Ordering};

use crate::machine::Range;

/// Memory that is handed out and never taken back. It has none until it is given some.
#[derive(Debug)]
pub struct Heap {
    next: AtomicUsize,
    end: AtomicUsize,
}

impl Heap {
    /// One without memory.
    #[expect(clippy::new_without_default, reason = "it is for statics")]
    pub const fn new() -> Self {
        Self {
            next: AtomicUsize::new(0),
            end: AtomicUsize::new(0),
        }
    }

    /// Lets it hand out this memory, in place of what it has left.
    ///
    /// # Safety
    /// The memory is there and nobody else's, for as long as the program runs. No other core allocates meanwhile.
    pub unsafe fn give(&self, memory: Range) {
        self.next.store(memory.start, Ordering::Relaxed);
        self.end.store(memory.end, Ordering::Relaxed);
    }
}

// SAFETY: no two allocations overlap, as only what was not taken yet is given, and each is aligned.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let end = self.end.load(Ordering::Relaxed);
        let place = |next: usize| {
            let start = next.next_multiple_of(layout.align());
            (start, start + layout.size())
        };
        let taken = self
            .next
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |next| {
                let (_, after) = place(next);
                (after <= end).then_some(after)
            });
        match taken {
            Ok(next) => core::ptr::with_exposed_provenance_mut(place(next).0),
            Err(_) => core::ptr::null_mut(),
        }
    }
    unsafe fn dealloc(&self, _: *mut u8, _: Layout) {}
}

/// The board's vectors are linked in with its code; no program uses them.
#[unsafe(no_mangle)]
extern "C" fn hearth_fault() -> ! {
    crate::psci::system_off()
}
