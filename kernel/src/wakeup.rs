//! How one core announces work to another, which looks for it without taking a lock.
//!
//! The producer queues the work, announces it, and then [reschedules](cores::reschedule) the consumer. The consumer
//! withdraws the announcement before it looks at the queue, or does both under the queue's lock. Work that it misses
//! therefore stays announced. `tests/loom` checks this file.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use el2_hyp::lock::Mutex;
use heapless::Deque;

use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::time::{AT_ONCE, AtomicTicks, Ticks};

/// A bit for each queue that has work. Only the producer that sets a bit reschedules the consumer, which must not sleep
/// while one is set.
pub struct WorkSet(AtomicU64);

impl Default for WorkSet {
    fn default() -> Self {
        Self::new()
    }
}

impl WorkSet {
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Sets these bits, and returns all that were set before.
    #[inline(always)]
    pub fn add(&self, bits: u64) -> u64 {
        self.0.fetch_or(bits, Ordering::SeqCst)
    }

    /// The bits that are set. This orders nothing: a reschedule makes a new bit visible, and taking it shows the work.
    #[inline(always)]
    pub fn peek(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Clears these bits. Returns true if one was set.
    #[inline(always)]
    pub fn take(&self, bits: u64) -> bool {
        self.0.fetch_and(!bits, Ordering::SeqCst) & bits != 0
    }

    /// Clears all bits, and returns those that were set.
    #[inline(always)]
    pub fn take_all(&self) -> u64 {
        self.0.swap(0, Ordering::SeqCst)
    }
}

/// A deadline for the housekeeping core's timer, which any core may bring forward.
pub struct Deadline {
    due: AtomicTicks,
    /// The housekeeping core is about to read `due`, and need not be rescheduled.
    is_batching: AtomicBool,
}

impl Deadline {
    pub const fn never() -> Self {
        Self {
            due: AtomicTicks::new(Ticks::NEVER),
            is_batching: AtomicBool::new(false),
        }
    }

    #[inline(always)]
    pub fn get(&self) -> Ticks {
        self.due.load(Ordering::SeqCst)
    }

    /// Replaces it without a reschedule. The caller holds the queue's lock, or looks at the queue afterwards.
    #[inline(always)]
    pub fn reset(&self, due: Ticks) {
        self.due.store(due, Ordering::SeqCst);
    }

    /// Makes it `due` at the latest.
    pub fn bring_forward(&self, due: Ticks) {
        if self.due.fetch_min(due, Ordering::SeqCst) > due {
            self.announce();
        }
    }

    /// Makes it due at once.
    #[inline(always)]
    pub fn expire(&self) {
        if self.due.swap(AT_ONCE, Ordering::SeqCst) != AT_ONCE {
            self.announce();
        }
    }

    /// Runs `body` on the housekeeping core, which is not rescheduled meanwhile. It must [read](Self::get) it next.
    #[inline(always)]
    pub fn batch(&self, body: impl FnOnce()) {
        self.is_batching.store(true, Ordering::SeqCst);
        body();
        self.is_batching.store(false, Ordering::SeqCst);
    }

    #[inline(always)]
    fn announce(&self) {
        if !self.is_batching.load(Ordering::SeqCst) {
            cores::reschedule(HOUSEKEEPING_CORE);
        }
    }
}

/// A bounded queue from any core to the housekeeping core.
pub struct Mailbox<T, const N: usize> {
    queue: Mutex<Deque<T, N>>,
    /// It changes only under the lock.
    has_any: AtomicBool,
}

impl<T, const N: usize> Default for Mailbox<T, N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, const N: usize> Mailbox<T, N> {
    pub const fn new() -> Self {
        Self {
            queue: Mutex::new(Deque::new()),
            has_any: AtomicBool::new(false),
        }
    }

    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// Returns false if it is full.
    pub fn push(&self, item: T) -> bool {
        let mut queue = self.queue.lock();
        if queue.push_back(item).is_err() {
            return false;
        }
        self.has_any.store(true, Ordering::Relaxed);
        drop(queue);
        cores::reschedule(HOUSEKEEPING_CORE);
        true
    }

    /// Takes the oldest item.
    #[inline]
    pub fn pop(&self) -> Option<T> {
        if self.is_empty() {
            return None;
        }
        let mut queue = self.queue.lock();
        self.has_any.store(queue.len() > 1, Ordering::Relaxed);
        queue.pop_front()
    }
}
