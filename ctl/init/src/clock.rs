//! Keeps the guest's clock with the board's, which tells the time about once a minute.
//!
//! It only slews. Programs rely on a clock that never goes back, so a step towards a wrong time could not be undone.
//! After a pause the board sets the clock with a command of its own.

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use hearth_init_protocol::clock::correction_us;
use nix::time::{ClockId, clock_settime};

use crate::sys;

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
