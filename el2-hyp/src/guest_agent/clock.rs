//! Setting the clock of a guest that may have lost time.
//!
//! The session reads the guest's clock, sets it if it is certainly behind, and reads it again. Only that reading tells
//! whether it has worked: an agent also reports an error if it has set the clock but could not run `hwclock`, and a
//! command may have waited in the guest for any length of time. A pause cannot put a clock ahead, so such a clock is
//! left alone.

use super::{Command, PING_INTERVAL_MS, Phase, Session};

/// A clock is left alone unless it is behind by more than this and the error of the board's own.
pub const CLOCK_TOLERANCE_MS: u64 = 2_000;
/// How often one check sets a clock that stays behind.
pub const CLOCK_ATTEMPTS: u8 = 3;
const NANOS_PER_MILLI: u64 = 1_000_000;

/// The time of day, from a source that knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RealTime {
    /// Milliseconds since 1970 (UTC).
    pub unix_ms: u64,
    /// How far the board's counter may have drifted since that source was heard.
    pub max_error_ms: u64,
}

/// How a check has ended, unless the clock was right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockOutcome {
    /// The clock has been set.
    Set {
        /// How far it was behind.
        lag_ms: u64,
    },
    /// The agent does not read the clock, or does not set it.
    Refused,
}

/// A check that has not ended.
#[derive(Default)]
pub(super) struct ClockCheck {
    /// The time of day when the newest command was begun. The agent executes it later, so a clock that shows less is
    /// behind, however slow the agent is.
    unix_ms: u64,
    reading: Reading,
    /// An agent that has not answered is not asked again before this time.
    retry_ms: u64,
    /// How often the command to set the clock has been sent.
    attempts: u8,
    lag_ms: u64,
}

/// What the agent has said of its clock.
#[derive(Default)]
enum Reading {
    #[default]
    Missing,
    Refused,
    UnixMs(u64),
}

impl ClockCheck {
    /// Takes the number in the agent's answer, which is in nanoseconds since 1970.
    pub fn record_reading(&mut self, unix_ns: Option<u64>) {
        self.retry_ms = 0;
        self.reading = unix_ns.map_or(Reading::Refused, |it| Reading::UnixMs(it / NANOS_PER_MILLI));
    }

    /// Counts an attempt, and returns the time to set in nanoseconds since 1970.
    pub fn begin_attempt(&mut self) -> u64 {
        self.attempts += 1;
        self.unix_ms.saturating_mul(NANOS_PER_MILLI)
    }
}

impl Session {
    /// Reports that the guest may have lost time. [`poll_clock`](Self::poll_clock) does the rest.
    pub fn check_clock(&mut self) {
        self.clock = Some(ClockCheck::default());
        if self.phase.is_about_clock() {
            self.become_idle();
        }
    }

    /// Whether a check of the clock has not ended yet.
    pub fn is_checking_clock(&self) -> bool {
        self.clock.is_some()
    }

    /// Tells a container's init the time, so that it can correct its drift. Returns false if that has to wait. The init
    /// of an earlier release answers with an error, which is ignored.
    pub fn tell_time(&mut self, time: RealTime) -> bool {
        let is_free =
            self.phase == Phase::Idle && self.obstacle().is_none() && self.clock.is_none();
        if is_free {
            self.begin(Command::TellTime(time.unix_ms));
        }
        is_free
    }

    /// Takes the next step of a check, unless the agent is absent or is needed for something else. It is to be called
    /// after [`poll`](Self::poll).
    pub fn poll_clock(&mut self, time: RealTime) -> Option<ClockOutcome> {
        let is_free = self.phase == Phase::Idle && self.obstacle().is_none();
        let now_ms = self.now_ms;
        let check = self
            .clock
            .as_mut()
            .filter(|it| is_free && it.retry_ms <= now_ms)?;
        let command = match core::mem::take(&mut check.reading) {
            Reading::Missing => {
                check.retry_ms = now_ms + PING_INTERVAL_MS;
                Command::ReadClock
            }
            Reading::UnixMs(guest_ms) => {
                let lag_ms = check.unix_ms.saturating_sub(guest_ms);
                if lag_ms <= CLOCK_TOLERANCE_MS.saturating_add(time.max_error_ms) {
                    let ClockCheck {
                        attempts, lag_ms, ..
                    } = self.clock.take()?;
                    return (attempts > 0).then_some(ClockOutcome::Set { lag_ms });
                }
                if check.attempts == CLOCK_ATTEMPTS {
                    return self.clock.take().and(Some(ClockOutcome::Refused));
                }
                check.lag_ms = check.lag_ms.max(lag_ms);
                Command::SetClock
            }
            Reading::Refused => return self.clock.take().and(Some(ClockOutcome::Refused)),
        };
        check.unix_ms = time.unix_ms;
        self.begin(command);
        None
    }
}
