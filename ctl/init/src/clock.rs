//! Keeps the guest's clock with the board's, which tells the time about once a minute.
//!
//! It only slews. Programs rely on a clock that never goes back, so a step towards a wrong time could not be undone.
//! After a pause the board sets the clock with a command of its own.

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use nix::time::{ClockId, clock_settime};

use crate::sys;

/// The most that one message slews the clock, which bounds the harm of a late one. Linux needs 128 s for that.
const MAX_SLEW_US: i64 = 64_000;

/// How far to slew a clock that is `lag_us` behind, or ahead if that is negative.
fn correction_us(lag_us: i64) -> i64 {
    lag_us.clamp(-MAX_SLEW_US, MAX_SLEW_US)
}

/// The guest's time since 1970.
pub fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Sets the clock to a time since 1970.
pub fn set(time: Duration) -> io::Result<()> {
    Ok(clock_settime(ClockId::CLOCK_REALTIME, time.into())?)
}

/// Moves the clock towards the board's time since 1970.
pub fn follow(board_time: Duration) -> io::Result<()> {
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    sys::slew_clock(correction_us(micros(board_time) - micros(now())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL_S: i64 = 64;
    /// The rate at which Linux slews, in microseconds a second.
    const SLEW_PPM: i64 = 500;
    const MESSAGES_A_YEAR: i64 = 365 * 86_400 / INTERVAL_S;

    /// The largest error in a year after the first hour, in microseconds, of a clock that gains `drift_ppm`.
    fn largest_error_us(drift_ppm: i64, mut ahead_us: i64) -> i64 {
        let (mut largest_us, mut unslewed_us) = (0, 0);
        for number in 0..MESSAGES_A_YEAR {
            // Some messages are lost, and some have waited while the guest was paused.
            let delay_us = if number % 97 == 0 { 4_000_000 } else { 2_000 };
            if number % 7 != 0 {
                unslewed_us = correction_us(-ahead_us - delay_us);
            }
            let slewed_us = unslewed_us.clamp(-SLEW_PPM * INTERVAL_S, SLEW_PPM * INTERVAL_S);
            unslewed_us -= slewed_us;
            ahead_us += drift_ppm * INTERVAL_S + slewed_us;
            if number * INTERVAL_S > 3_600 {
                largest_us = largest_us.max(ahead_us.abs());
            }
        }
        largest_us
    }

    #[test]
    fn a_drifting_clock_stays_within_a_fifth_of_a_second_for_a_year() {
        for (drift_ppm, ahead_us) in [(200, 900_000), (-200, -900_000)] {
            let error_us = largest_error_us(drift_ppm, ahead_us);
            assert!(error_us < 200_000, "{error_us} us at {drift_ppm} ppm");
        }
    }
}
