//! The board's clock: the Arm physical counter, which tests advance by hand.
//!
//! Deadlines are kept in [`Ticks`], so that checking one needs no division. The cluster protocol counts [`Micros`].

use core::sync::atomic::{AtomicU64, Ordering};

use cluster_proto::ids::Micros;
use el2_hyp::arch::timer;
pub use el2_hyp::gate::Ticks;

/// A deadline that has always passed.
pub const AT_ONCE: Ticks = Ticks(0);

/// Reads the counter.
#[inline]
pub fn now() -> Ticks {
    Ticks(timer::now())
}

/// Converts microseconds to ticks, rounding down.
#[inline]
pub fn ticks(microseconds: u64) -> Ticks {
    Ticks(timer::ticks(microseconds))
}

/// Converts ticks to microseconds, rounding down.
#[inline]
pub fn microseconds(ticks: Ticks) -> u64 {
    timer::microseconds(ticks.0)
}

/// The deadline that many microseconds from now.
#[inline]
pub fn after_us(microseconds: u64) -> Ticks {
    now().after(ticks(microseconds))
}

/// The protocol's clock: microseconds since the counter was zero.
#[inline]
pub fn now_micros() -> Micros {
    Micros(microseconds(now()))
}

/// The first tick at which [`now_micros`] shows `at` or later.
pub fn ticks_at(at: Micros) -> Ticks {
    // Whole seconds are converted apart, since a 128-bit division is a long library call.
    let (frequency, seconds, rest) = (timer::frequency(), at.0 / 1_000_000, at.0 % 1_000_000);
    Ticks(seconds.saturating_mul(frequency)).after(Ticks((rest * frequency).div_ceil(1_000_000)))
}

/// A time that cores share without a lock.
pub struct AtomicTicks(AtomicU64);

impl AtomicTicks {
    /// Starts with `value`.
    pub const fn new(value: Ticks) -> Self {
        Self(AtomicU64::new(value.0))
    }

    /// See [`AtomicU64::load`].
    #[inline(always)]
    pub fn load(&self, order: Ordering) -> Ticks {
        Ticks(self.0.load(order))
    }

    /// See [`AtomicU64::store`].
    #[inline(always)]
    pub fn store(&self, value: Ticks, order: Ordering) {
        self.0.store(value.0, order);
    }

    /// See [`AtomicU64::swap`].
    #[inline(always)]
    pub fn swap(&self, value: Ticks, order: Ordering) -> Ticks {
        Ticks(self.0.swap(value.0, order))
    }

    /// See [`AtomicU64::fetch_min`].
    #[inline(always)]
    pub fn fetch_min(&self, value: Ticks, order: Ordering) -> Ticks {
        Ticks(self.0.fetch_min(value.0, order))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_deadline_is_never_served_early() {
        for at in [1, 2, 3, 999_999, 1_000_001] {
            let due = ticks_at(Micros(at));
            assert_eq!(microseconds(due), at);
            assert_eq!(microseconds(Ticks(due.0 - 1)), at - 1);
        }
        assert_eq!(ticks_at(Micros(u64::MAX)), Ticks::NEVER);
    }
}
