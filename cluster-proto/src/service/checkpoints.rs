//! How guests' standbys are kept up to date, as the guests' board tells who asks. It decides nothing: which standby
//! counts is in the cluster state.

use heapless::Vec;

use crate::ids::GuestId;
use crate::limits::BOARD_STANDBYS;
use crate::wire::codec::record;

record! {
    /// A guest's checkpoints of late. Sums are over the last `window_ms`.
    Checkpoints {
        /// Whose.
        guest: GuestId,
        /// Bytes that are left to send of the first copy, at most; zero once the standby has that.
        first_left: u64,
        /// The age of the newest checkpoint that is safe, microseconds: so much the guest would lose. Zero while there
        /// is none.
        lag_us: u32,
        /// Over how long the rest is counted, milliseconds. Zero: nothing was counted yet.
        window_ms: u32,
        /// Checkpoints that became safe.
        count: u32,
        /// Pages that the guest wrote, each once for a checkpoint.
        pages: u32,
        /// Bytes that went to the standby.
        bytes: u64,
        /// How long the guest stood still, microseconds.
        still_us: u32,
        /// The part of that for which it waited for the line to its standby, microseconds.
        throttled_us: u32,
        /// How long the first output behind a checkpoint waited, on average, microseconds; zero if none did.
        delay_us: u32,
        /// How long a core of the guest's board worked for it, microseconds.
        work_us: u32,
    }
}

impl Copy for Checkpoints {}

/// Those of a board's guests.
pub type BoardCheckpoints = Vec<Checkpoints, BOARD_STANDBYS>;

/// The most that they take up, encoded, bytes.
pub const MAX_BYTES: usize = 2 + BOARD_STANDBYS * (2 + 2 * 8 + 8 * 4);
