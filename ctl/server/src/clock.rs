//! This machine's time of day. The boards' time, which may be a lab's, is in the client's environment.

use std::time::SystemTime;

/// This machine's time of day, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}

/// The same as [`now_ms`] in seconds, which last until 2106.
pub fn now_s() -> u32 {
    u32::try_from(now_ms() / 1_000).unwrap_or(0)
}
