//! Time as the caller supplies it. Emulated boards run on a clock that stops while they are starved, and timeouts
//! must be measured by the same clock.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use jiff::Timestamp;

/// A source of time.
pub trait Clock: Send + Sync {
    /// The time since some fixed instant. It never goes back.
    fn monotonic(&self) -> Duration;

    /// The time since 1970 (UTC).
    fn unix_time(&self) -> Duration;

    /// Formats milliseconds since 1970 for a sentence that the user reads. The default is [`rfc3339`].
    fn format(&self, unix_ms: u64) -> String {
        rfc3339(unix_ms)
    }

    /// Blocks for about that long.
    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}

/// This machine's clock.
#[derive(Debug)]
pub struct SystemClock(Instant);

impl Default for SystemClock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for SystemClock {
    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    fn unix_time(&self) -> Duration {
        SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
    }
}

/// Measures the time since it was started.
#[derive(Clone)]
pub struct Stopwatch {
    clock: Arc<dyn Clock>,
    started: Duration,
}

impl Stopwatch {
    pub(crate) fn start(clock: Arc<dyn Clock>) -> Self {
        Self {
            started: clock.monotonic(),
            clock,
        }
    }

    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.clock.monotonic().saturating_sub(self.started)
    }
}

/// Formats milliseconds in the largest unit that suits them.
pub fn rough_duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// The end of a timeout.
#[derive(Clone)]
pub struct Deadline {
    pub(crate) stopwatch: Stopwatch,
    pub(crate) timeout: Duration,
}

impl Deadline {
    /// The time that is left; zero once the deadline has passed.
    pub fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.stopwatch.elapsed())
    }

    /// Whether the time is up.
    pub fn has_passed(&self) -> bool {
        self.remaining().is_zero()
    }
}

/// Converts milliseconds since 1970, saturating at the end of the calendar.
pub fn timestamp(unix_ms: u64) -> Timestamp {
    let unix_ms = i64::try_from(unix_ms).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(unix_ms).unwrap_or(Timestamp::MAX)
}

/// Formats milliseconds since 1970 as RFC 3339, in UTC.
pub fn rfc3339(unix_ms: u64) -> String {
    format!("{:.3}", timestamp(unix_ms))
}
