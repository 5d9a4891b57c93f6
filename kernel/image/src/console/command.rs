//! What the operator's keys ask of the board.

/// What input asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// A byte for the guest in focus.
    Input {
        /// Which guest.
        guest: usize,
        /// The byte.
        byte: u8,
    },
    /// Freeze the guest in focus, or let it go on.
    Freeze {
        /// Which guest.
        guest: usize,
    },
    /// Destroy the guest in focus, and make it anew.
    Restart {
        /// Which guest.
        guest: usize,
    },
    /// Move the guest in focus to another place of this board.
    Migrate {
        /// Which guest.
        guest: usize,
    },
    /// Keep a standby of the guest in focus in another place of this board, or no longer.
    Protect {
        /// Which guest.
        guest: usize,
    },
    /// Measure how much the guest in focus writes.
    MeasureDirtyRate {
        /// How often its log is taken, milliseconds.
        every_ms: u64,
        /// Which guest.
        guest: usize,
    },
    /// Measure what packing the pages of the guest in focus would bring.
    MeasureCompression {
        /// Which guest.
        guest: usize,
    },
    /// Have the next move wait at the step of that key.
    Hold {
        /// The key.
        step: u8,
    },
    /// Tell how the newest move went over time.
    History,
    /// Tell how the board is.
    Status,
    /// Turn the board off.
    PowerOff,
    /// Start the board anew.
    Reboot,
}
