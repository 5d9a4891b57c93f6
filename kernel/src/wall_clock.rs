//! The time of day that the board gives its guests.
//!
//! The best source is the cluster's agreed time, or an NTP server for a standalone board. Until then the board uses
//! its real-time clock, but never a time before its boot package was made.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_proto::ids::Micros;

use crate::time::now_micros;

/// The time of day at one reading of the board's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSample {
    /// The monotonic time.
    pub at: Micros,
    /// Milliseconds since 1970 (UTC).
    pub unix_ms: u64,
}

/// The offset from the monotonic clock to the time of day.
pub struct WallClock {
    /// The Unix time at which the counter was zero.
    offset_ms: AtomicU64,
    follows_cluster: AtomicBool,
}

impl Default for WallClock {
    fn default() -> Self {
        Self::new()
    }
}

impl WallClock {
    /// Creates a clock that starts in 1970.
    pub const fn new() -> Self {
        Self {
            offset_ms: AtomicU64::new(0),
            follows_cluster: AtomicBool::new(false),
        }
    }

    /// Sets the clock at boot. Both times are seconds since 1970.
    pub fn initialise(&self, real_time_clock: Option<u32>, package_date: u32) {
        let seconds = real_time_clock.unwrap_or(0).max(package_date);
        self.set(TimeSample {
            at: now_micros(),
            unix_ms: u64::from(seconds) * 1_000,
        });
    }

    /// Ignores NTP from now on. Its replies reach the clock through the cluster's agreed time instead.
    pub fn follow_cluster(&self) {
        self.follows_cluster.store(true, Ordering::Relaxed);
    }

    /// Sets the clock, unless it follows the cluster.
    pub(crate) fn set_from_ntp(&self, sample: TimeSample) {
        if !self.follows_cluster.load(Ordering::Relaxed) {
            self.set(sample);
        }
    }

    /// Sets the clock.
    pub fn set(&self, sample: TimeSample) {
        self.offset_ms.store(
            sample.unix_ms.saturating_sub(sample.at.0 / 1_000),
            Ordering::Relaxed,
        );
    }

    /// Seconds since 1970 (UTC), modulo 2^32.
    pub fn seconds(&self) -> u32 {
        let unix_ms = self.offset_ms.load(Ordering::Relaxed) + now_micros().0 / 1_000;
        (unix_ms / 1_000) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::advance_us;

    #[test]
    fn each_better_source_replaces_the_one_before() {
        let clock = WallClock::new();
        let sample = |seconds: u64| TimeSample {
            at: now_micros(),
            unix_ms: seconds * 1_000,
        };
        clock.initialise(Some(500), 1_000);
        advance_us(2_000_000);
        assert_eq!(clock.seconds(), 1_002);
        clock.set_from_ntp(sample(2_000));
        assert_eq!(clock.seconds(), 2_000);
        clock.follow_cluster();
        clock.set(sample(3_000));
        clock.set_from_ntp(sample(4_000));
        assert_eq!(clock.seconds(), 3_000);
    }
}
