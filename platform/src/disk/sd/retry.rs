//! Decides when a failed command is given up, and how fast the bus runs.
//!
//! A card that collects garbage is slow, and a card with bad contacts corrupts bits. Waiting helps only the first, and
//! a slower clock only the second.

use super::STALL_TIMEOUT_US;
use super::registers::EVENTS;

/// How often a command is sent before it may be given up.
const ATTEMPTS: u32 = 3;
/// The clock is halved when one command has had this many CRC errors.
const CRC_ERRORS_TO_SLOW_DOWN: u32 = 2;
/// The clock is never slower than this.
const SLOWEST_HZ: u32 = 12_500_000;
/// The clock is doubled again after this many commands without a CRC error. That number doubles with each try.
pub const FIRST_PROBATION: u32 = 1 << 10;
/// The most commands between two such tries.
const LONGEST_PROBATION: u32 = 1 << 20;

/// The events that show corrupted bits on the bus.
const CRC_ERRORS: u32 = EVENTS::COMMAND_SUM::SET.value
    | EVENTS::COMMAND_END::SET.value
    | EVENTS::DATA_SUM::SET.value
    | EVENTS::DATA_END::SET.value;
/// The event of a card that sends or takes no data.
pub const TIMED_OUT: u32 = EVENTS::DATA_TIMEOUT::SET.value;

/// The failures of the current command, and the clock that the bus should have.
pub struct Retries {
    failures: u32,
    crc_errors: u32,
    /// When the command was first sent, in microseconds.
    first_sent_at: u64,
    full_hz: u32,
    hz: u32,
    /// The commands that have succeeded since the last CRC error or change of the clock.
    successes: u32,
    probation: u32,
}

impl Retries {
    /// For a card whose bus runs at `hz`.
    pub const fn new(hz: u32) -> Self {
        Self {
            failures: 0,
            crc_errors: 0,
            first_sent_at: 0,
            full_hz: hz,
            hz,
            successes: 0,
            probation: FIRST_PROBATION,
        }
    }

    /// The clock for the next command.
    pub fn hz(&self) -> u32 {
        self.hz
    }

    /// A command is sent, for the first time or again.
    pub fn note_attempt(&mut self, now: u64) {
        if self.failures == 0 {
            self.first_sent_at = now;
        }
    }

    /// The command has succeeded.
    pub fn note_success(&mut self) {
        (self.failures, self.crc_errors) = (0, 0);
        self.successes = self.successes.saturating_add(1);
        if self.hz < self.full_hz && self.successes >= self.probation {
            (self.hz, self.successes) = (2 * self.hz, 0);
            self.probation = (2 * self.probation).min(LONGEST_PROBATION);
        }
    }

    /// The attempt has failed with these `events`. Returns true if the command is given up.
    pub fn note_failure(&mut self, events: u32, now: u64) -> bool {
        self.failures += 1;
        if events & CRC_ERRORS != 0 {
            (self.crc_errors, self.successes) = (self.crc_errors + 1, 0);
            if self.crc_errors == CRC_ERRORS_TO_SLOW_DOWN && self.hz / 2 >= SLOWEST_HZ {
                self.hz /= 2;
            }
        }
        // The controller's own timeout is shorter than a stall, so one stall can fail several attempts.
        let may_be_stall = events & TIMED_OUT != 0 && now - self.first_sent_at < STALL_TIMEOUT_US;
        let is_given_up = self.failures >= ATTEMPTS && !may_be_stall;
        if is_given_up {
            (self.failures, self.crc_errors) = (0, 0);
        }
        is_given_up
    }
}
