//! What is told of a card that fails.

use core::fmt;

use super::registers::EVENTS;
use super::{Operation, Sector};

/// What went wrong, and was or was not mended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SdError {
    pub(super) operation: Operation,
    pub(super) sector: Sector,
    pub(super) events: u32,
    /// Whether it was given up.
    pub lost: bool,
    /// How many there were since the board booted.
    pub count: u32,
}

impl fmt::Display for SdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.operation {
            Operation::Read => "reading",
            Operation::Write => "writing",
        };
        let why = if self.events & EVENTS::COMMAND_TIMEOUT::SET.value != 0 {
            "no answer"
        } else if self.events & EVENTS::DATA_TIMEOUT::SET.value != 0 {
            "no data in time"
        } else if self.events & (EVENTS::DATA_SUM::SET + EVENTS::COMMAND_SUM::SET).value != 0 {
            "a wrong checksum"
        } else if self.events == 0 {
            "the card reports an error"
        } else {
            "an error of the bus"
        };
        let then = if self.lost { "given up" } else { "tried again" };
        let Self { sector, count, .. } = self;
        write!(
            f,
            "{what} sector {} failed ({why}), {then}; {count} so far",
            sector.0
        )
    }
}
