//! How long something has lasted in all, if it begins and ends again and again: one word that every core may read at
//! any time.

use core::sync::atomic::{AtomicU64, Ordering};

/// Says that it lasts now; the counter never gets that far.
const RUNNING: u64 = 1 << 63;

/// Counts ticks. One core at a time begins and ends it.
///
/// While it lasts, the word is the moment at which it would have begun to have lasted so long without a pause.
#[derive(Debug)]
pub struct Meter(AtomicU64);

impl Default for Meter {
    fn default() -> Self {
        Self::new()
    }
}

impl Meter {
    /// It has never lasted.
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// It begins, at `now` by the counter.
    #[inline]
    pub fn begin(&self, now: u64) {
        let total = self.0.load(Ordering::Relaxed);
        debug_assert!(total & RUNNING == 0, "it ends before it begins again");
        self.0
            .store(now.wrapping_sub(total) | RUNNING, Ordering::Relaxed);
    }

    /// It ends.
    #[inline]
    pub fn end(&self, now: u64) {
        let since = self.0.load(Ordering::Relaxed);
        self.0
            .store(now.wrapping_sub(since) & !RUNNING, Ordering::Relaxed);
    }

    /// For how many ticks it has lasted by `now`.
    pub fn total(&self, now: u64) -> u64 {
        let word = self.0.load(Ordering::Relaxed);
        match word & RUNNING {
            0 => word,
            // Another core's counter may be read a moment earlier than this one began.
            _ => now.saturating_sub(word & !RUNNING),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_counts_what_lasts_and_what_has_lasted() {
        let meter = Meter::new();
        assert_eq!(meter.total(1_000), 0);
        meter.begin(1_000);
        assert_eq!(meter.total(1_007), 7);
        assert_eq!(meter.total(990), 0);
        meter.end(1_010);
        assert_eq!(meter.total(5_000), 10);
        meter.begin(5_000);
        assert_eq!(meter.total(5_000), 10);
        meter.end(5_005);
        assert_eq!(meter.total(9_000), 15);
    }

    #[test]
    fn it_may_last_from_the_counters_first_tick() {
        let meter = Meter::new();
        meter.begin(0);
        meter.end(u64::MAX >> 1);
        assert_eq!(meter.total(0), u64::MAX >> 1);
    }
}
