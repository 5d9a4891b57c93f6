//! Which places core 0 has to look at, and when.

use core::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use crate::percore;

/// Places with something to do, a bit each.
static BUSY: AtomicU16 = AtomicU16::new(0);
/// When core 0 has to look, by the counter.
static DUE: AtomicU64 = AtomicU64::new(u64::MAX);

/// When core 0 has something to do for a guest, by the counter.
pub fn next_due() -> u64 {
    DUE.load(Ordering::Relaxed)
}

/// Core 0 is to look at a place soon.
pub fn call(id: usize) {
    BUSY.fetch_or(1 << id, Ordering::SeqCst);
    DUE.store(0, Ordering::SeqCst);
    percore::reschedule(0);
}

/// The places that are to be looked at, a bit each. Each is forgotten unless it is called for, or [again](look_again).
pub(super) fn take() -> u16 {
    DUE.store(u64::MAX, Ordering::SeqCst);
    BUSY.swap(0, Ordering::SeqCst)
}

/// Core 0 is to look at a place again at `due`.
pub(super) fn look_again(id: usize, due: u64) {
    BUSY.fetch_or(1 << id, Ordering::SeqCst);
    DUE.fetch_min(due, Ordering::SeqCst);
}
