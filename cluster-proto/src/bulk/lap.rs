//! Lets a stream outlast its chunk numbers.
//!
//! A stream that never ends runs in *laps*. When all chunks are acknowledged, the sender may begin the next lap, whose
//! numbers start again at [`LAP_START`]. A frame's tag covers its lap, so a frame that was recorded in an earlier one
//! is rejected. The lap is not sent: the receiver infers it from a number that would otherwise be long past.

use super::MAX_RING;

/// The number of a later lap's first chunk. The lowest numbers have a meaning while a stream is opened.
pub(super) const LAP_START: u32 = 4;
/// The numbers with which a lap's first frames can arrive. The lowest is that of a request for an ack.
pub(super) const OPENING_NUMBERS: core::ops::Range<u32> =
    LAP_START - 1..LAP_START + MAX_RING as u32;
/// The shortest lap, in chunks. By its end the sender no longer sends any of the opening numbers.
pub const MIN_LAP_CHUNKS: u32 = OPENING_NUMBERS.end + MAX_RING as u32 + 1;
/// The lap of a board's streams, in chunks: up to 3 TB.
pub const LAP_CHUNKS: u32 = 1 << 31;
