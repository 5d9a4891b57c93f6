//! The guest slots that the housekeeping core has to poll, and when. Any core adds to them without a lock.

use core::sync::atomic::{AtomicU16, Ordering};

use crate::time::{AtomicTicks, Ticks};

/// A set of slots with their earliest deadline. The deadline is set after a slot and cleared before it, so no slot is
/// ever left without one.
pub(super) struct PollRequests {
    slots: AtomicU16,
    due: AtomicTicks,
}

impl PollRequests {
    pub const fn new() -> Self {
        Self {
            slots: AtomicU16::new(0),
            due: AtomicTicks::new(Ticks::NEVER),
        }
    }

    /// Has a slot polled at `due` or earlier.
    pub fn add(&self, slot: usize, due: Ticks) {
        self.slots.fetch_or(1 << slot, Ordering::SeqCst);
        self.due.fetch_min(due, Ordering::SeqCst);
    }

    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }

    /// Takes all slots, as a bit for each.
    pub fn take(&self) -> u16 {
        self.due.store(Ticks::NEVER, Ordering::SeqCst);
        self.slots.swap(0, Ordering::SeqCst)
    }
}
