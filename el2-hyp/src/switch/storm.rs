//! A limit for what goes to everyone.
//!
//! A frame to a group, or to a station that nobody has heard of, is copied to many and delivered by every switch of the
//! network behind ours. So each guest's port may send only so many of them a second, and a burst at once. It is a token
//! bucket, kept as the time at which it will be full again.

use core::sync::atomic::{AtomicU64, Ordering};

use crate::gate::Ticks;

/// Frames a second, in the long run, where a card's rules say nothing else. Hosts send some ten; each frame costs every
/// guest of the network an interrupt, or as much.
pub const FLOODS_PER_SECOND: u32 = 500;
/// Frames at once, at least.
pub const FLOOD_BURST: u64 = 64;
/// So many parts of a second's frames may come at once, if that is more.
const BURSTS_PER_SECOND: u64 = 8;

/// The bucket of one port.
pub(super) struct Bucket {
    /// When it is full again, by the counter.
    full: AtomicU64,
    /// What one frame takes of it, in ticks of the counter.
    each: AtomicU64,
    /// How far `full` may be ahead when a frame passes, in ticks.
    ahead: AtomicU64,
}

impl Bucket {
    /// One that nothing is taken from, before it is [`reset`](Self::reset).
    pub(super) const fn new() -> Self {
        Self {
            full: AtomicU64::new(0),
            each: AtomicU64::new(0),
            ahead: AtomicU64::new(0),
        }
    }

    /// Whether a frame may pass at `now`. It is taken for passed.
    pub(super) fn take(&self, now: Ticks) -> bool {
        let each = self.each.load(Ordering::Relaxed);
        let ahead = self.ahead.load(Ordering::Relaxed);
        let taken = self
            .full
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |full| {
                let full = full.max(now.0);
                (full - now.0 <= ahead).then(|| full.saturating_add(each))
            });
        taken.is_ok()
    }

    /// Gives back what was taken for a frame that then did not pass.
    pub(super) fn give_back(&self) {
        let each = self.each.load(Ordering::Relaxed);
        self.full
            .update(Ordering::Relaxed, Ordering::Relaxed, |full| {
                full.saturating_sub(each)
            });
    }

    /// Full, for a port that may send `per_second` frames, on a counter of `hertz`.
    pub(super) fn reset(&self, per_second: u32, hertz: u64) {
        let per_second = u64::from(per_second.max(1));
        let each = hertz / per_second;
        let burst = FLOOD_BURST.max(per_second / BURSTS_PER_SECOND);
        self.each.store(each, Ordering::Relaxed);
        self.ahead.store(each * (burst - 1), Ordering::Relaxed);
        self.full.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERTZ: u64 = 62_500_000;

    fn bucket(per_second: u32) -> Bucket {
        let bucket = Bucket::new();
        bucket.reset(per_second, HERTZ);
        bucket
    }

    #[test]
    fn a_burst_and_then_the_rate() {
        for (rate, at_once) in [(FLOODS_PER_SECOND, FLOOD_BURST), (5000, 625), (10, 64)] {
            let bucket = bucket(rate);
            let start = Ticks(5_000_000_000);
            let burst = (0..1000).filter(|_| bucket.take(start)).count() as u64;
            assert_eq!(burst, at_once);
            // Ten seconds of asking ten times as often as is allowed.
            let (rate, step) = (u64::from(rate), HERTZ / u64::from(rate) / 10);
            let passed = (1..=10 * rate * 10)
                .filter(|n| bucket.take(Ticks(start.0 + n * step)))
                .count() as u64;
            assert_eq!(passed, 10 * rate);
        }
    }

    #[test]
    fn what_is_given_back_can_be_taken() {
        let bucket = bucket(FLOODS_PER_SECOND);
        while bucket.take(Ticks(0)) {}
        bucket.give_back();
        assert!(bucket.take(Ticks(0)));
        assert!(!bucket.take(Ticks(0)));
        bucket.reset(FLOODS_PER_SECOND, HERTZ);
        assert!(bucket.take(Ticks(0)));
    }

    #[test]
    fn the_end_of_time_is_no_trap() {
        let bucket = bucket(FLOODS_PER_SECOND);
        assert!(bucket.take(Ticks::NEVER));
        assert!(!bucket.take(Ticks(0)));
    }
}
