//! Discards sectors by erasing them.
//!
//! CMD32 and CMD33 give the range, and CMD38 erases it. The card is then asked for its status until it is no longer
//! busy, as after a write. The newer DISCARD argument is not used, because some cards advertise it and lack it.
//!
//! An erase is only a hint, so it is never retried and is no [`SdError`](super::SdError). After one has failed or timed
//! out, no more are sent until the board restarts.
//!
//! Source: SD Specifications, Part 1, Physical Layer Simplified Specification, sections 4.3.5 (erase), 4.10.2 (SD
//! status) and 4.14 (erase timeout).

use super::controller::ResponseKind;
use super::steps::CARD_ERRORS;
use super::{SECTOR_BYTES, STALL_TIMEOUT_US, SdCard};
use crate::device::Host;

/// The longest discard. All other requests wait behind it.
pub const MAX_ERASE_SECTORS: u64 = (4 << 20) / SECTOR_BYTES;

const SECOND_US: u64 = 1_000_000;
/// An allocation unit has this many sectors, shifted left by the card's AU_SIZE. That holds up to 8 MiB.
const UNIT_BASE_SECTORS: u64 = 16;
/// What each end of the range adds if it lies within an allocation unit.
const PARTIAL_UNIT_US: u64 = 250_000;
/// The timeout for a card that states none.
const DEFAULT_TIMEOUT_US: u64 = 3 * SECOND_US;

/// How long the card with this SD status may take for the longest discard, in microseconds. Returns `None` if that is
/// so long that the card would be given up meanwhile.
pub fn timeout_us(status: &[u32; 16]) -> Option<u64> {
    let byte = |at: usize| u64::from(status[at / 4].to_le_bytes()[at % 4]);
    // AU_SIZE, ERASE_SIZE, ERASE_TIMEOUT and ERASE_OFFSET: so many units take so many seconds, plus the offset.
    let (unit_size, units) = (byte(10) >> 4, byte(11) << 8 | byte(12));
    let (seconds, offset) = (byte(13) >> 2, byte(13) & 3);
    if unit_size == 0 || units == 0 || seconds == 0 {
        return Some(DEFAULT_TIMEOUT_US);
    }
    let erased = MAX_ERASE_SECTORS.div_ceil(UNIT_BASE_SECTORS << unit_size);
    let stated = seconds * SECOND_US * erased / units + offset * SECOND_US;
    Some(stated.max(SECOND_US) + 2 * PARTIAL_UNIT_US).filter(|it| *it < STALL_TIMEOUT_US)
}

impl<H: Host> SdCard<H> {
    /// Starts to erase. The three commands take microseconds, so their answers are waited for.
    #[cold]
    pub(super) fn begin_erase(&mut self, first: u64, sectors: u64) {
        // The controller is not asked to wait while the card is busy, since its own timeout may be too short.
        let is_accepted = |(index, argument): (u32, u64)| {
            self.controller
                .command(index, argument as u32, ResponseKind::Short)
                .is_ok_and(|[status, ..]| status & CARD_ERRORS == 0)
        };
        // CMD38 must not follow a range that the card may have missed.
        let commands = [(32, first), (33, first + sectors - 1), (38, 0)];
        self.erase_has_failed = self.erase_has_failed || !commands.into_iter().all(is_accepted);
        self.ask(sectors, self.controller.host().now());
    }

    /// The card has been busy with the first request for so many microseconds.
    pub(super) fn check_erase_timeout(&mut self, busy_us: u64) {
        let is_erasing = self.requests.front().is_some_and(|it| it.is_erase());
        self.erase_has_failed |= is_erasing && Some(busy_us) > self.identity.erase_timeout_us;
    }
}
