//! The progress of the resyncs of a board's guests.

use heapless::Vec;

use crate::ids::GuestId;
use crate::limits::BOARD_REPLICAS;
use crate::wire::codec::record;

record! {
    /// The other copy of a guest's volumes, while it is brought up to date.
    ResyncProgress {
        /// Whose.
        guest: GuestId,
        /// How much of it is, in thousandths.
        done: u16,
        /// How long the rest takes at that pace, seconds.
        left_s: u32,
    }
}

/// Those of a board's guests.
pub type Resyncs = Vec<ResyncProgress, BOARD_REPLICAS>;

/// The most that they take up, encoded, bytes.
pub const MAX_RESYNCS: usize = 2 + BOARD_REPLICAS * (2 + 2 + 4);
