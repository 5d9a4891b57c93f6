//! The time of day that the board gives its guests.
//!
//! The best source is the cluster's agreed time, or an NTP server for a standalone board. Until then the board uses
//! its real-time clock or else the last time that it has stored, but never a time before its boot package was made.
//! That is only a guess, so no running guest's clock is set from it.

use core::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use cluster_proto::ids::{Micros, Span};
use el2_hyp::guest_agent::RealTime;

use crate::time::now_micros;

/// The counter may be wrong by one part in this many.
const DRIFT: u64 = 2_000;
/// No source has told the time.
const NEVER: i64 = i64::MIN;

/// The time of day at one reading of the board's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSample {
    /// The monotonic time.
    pub at: Micros,
    /// Milliseconds since 1970 (UTC).
    pub unix_ms: u64,
}

/// A time of day that a board has stored for its next boot. Both are seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastTime {
    pub seconds: u32,
    /// The date of the boot package that the board ran then.
    pub package_date: u32,
}

impl LastTime {
    /// The time at which a boot with a package of that date starts. An earlier date than before may correct a wrong
    /// one, from which a board without any source of time could not recover otherwise.
    pub fn for_package(self, package_date: u32) -> u32 {
        match package_date < self.package_date {
            true => package_date,
            false => self.seconds.max(package_date),
        }
    }
}

/// The offset from the monotonic clock to the time of day.
pub struct WallClock {
    /// The Unix time at which the counter was zero.
    offset_ms: AtomicU64,
    /// When a source was last heard, by the monotonic clock. Another board may have heard it before this one booted.
    heard_at_ms: AtomicI64,
    follows_cluster: AtomicBool,
    package_date: AtomicU32,
    /// The real-time clock had a plausible time at boot.
    has_real_time_clock: AtomicBool,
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
            heard_at_ms: AtomicI64::new(NEVER),
            follows_cluster: AtomicBool::new(false),
            package_date: AtomicU32::new(0),
            has_real_time_clock: AtomicBool::new(false),
        }
    }

    /// Sets the clock at boot. Both times are seconds since 1970.
    pub fn initialise(&self, real_time_clock: Option<u32>, package_date: u32) {
        let plausible = real_time_clock.filter(|it| *it >= package_date);
        self.package_date.store(package_date, Ordering::Relaxed);
        self.has_real_time_clock
            .store(plausible.is_some(), Ordering::Relaxed);
        self.guess(plausible.unwrap_or(package_date));
    }

    /// Continues from the time that an earlier boot has stored, unless a real-time clock knows better.
    pub(crate) fn recall(&self, stored: LastTime) {
        let seconds = stored.for_package(self.package_date.load(Ordering::Relaxed));
        if seconds > self.seconds() && !self.has_real_time_clock.load(Ordering::Relaxed) {
            self.guess(seconds);
        }
    }

    /// What to store for the next boot.
    pub(crate) fn last_time(&self) -> LastTime {
        LastTime {
            seconds: self.seconds(),
            package_date: self.package_date.load(Ordering::Relaxed),
        }
    }

    fn guess(&self, seconds: u32) {
        self.set_offset(TimeSample {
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

    /// Sets the clock from a source that has just been heard.
    pub fn set(&self, sample: TimeSample) {
        self.set_aged(sample, Span(0));
    }

    /// Sets the clock from a source that was heard `age` before the sample.
    pub(crate) fn set_aged(&self, sample: TimeSample, age: Span) {
        self.set_offset(sample);
        let heard_at_ms = (sample.at.0 / 1_000).cast_signed() - (age.0 / 1_000).cast_signed();
        self.heard_at_ms.store(heard_at_ms, Ordering::Release);
    }

    /// The time of day, unless it is only a guess.
    pub(crate) fn real_time(&self) -> Option<RealTime> {
        let (heard_at_ms, now_ms) = (
            self.heard_at_ms.load(Ordering::Acquire),
            now_micros().0 / 1_000,
        );
        (heard_at_ms != NEVER).then(|| RealTime {
            unix_ms: self.offset_ms.load(Ordering::Relaxed) + now_ms,
            max_error_ms: now_ms.cast_signed().abs_diff(heard_at_ms) / DRIFT,
        })
    }

    fn set_offset(&self, sample: TimeSample) {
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
        assert_eq!(clock.real_time(), None);
        clock.set_from_ntp(sample(2_000));
        assert_eq!(clock.seconds(), 2_000);
        clock.follow_cluster();
        clock.set(sample(3_000));
        clock.set_from_ntp(sample(4_000));
        assert_eq!(clock.seconds(), 3_000);
    }

    #[test]
    fn the_stored_time_gives_way_to_a_real_time_clock_and_to_an_earlier_package() {
        let stored = LastTime {
            seconds: 9_000,
            package_date: 2_000,
        };
        for (real_time_clock, package_date, expected) in [
            (None, 2_000, 9_000),
            (None, 3_000, 9_000),
            (None, 10_000, 10_000),
            (Some(5), 2_000, 9_000),
            (Some(4_000), 2_000, 4_000),
            (None, 1_000, 1_000),
        ] {
            let clock = WallClock::new();
            clock.initialise(real_time_clock, package_date);
            clock.recall(stored);
            assert_eq!((clock.seconds(), clock.real_time()), (expected, None));
        }
    }

    #[test]
    fn the_error_grows_with_the_age_of_the_source() {
        let (clock, at, unix_ms) = (WallClock::new(), now_micros(), 9_000_000_000);
        clock.set_aged(TimeSample { at, unix_ms }, Span::millis(4_000_000));
        advance_us(2_000_000);
        let time = clock.real_time().unwrap();
        assert_eq!((time.unix_ms, time.max_error_ms), (unix_ms + 2_000, 2_001));
    }
}
