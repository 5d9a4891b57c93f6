//! The commands that an operator can type on the serial line.

/// The meaning of a key. Commands for a guest apply to the one that has the focus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Pass a byte to the guest.
    Input {
        /// The guest's slot.
        guest: usize,
        /// The byte.
        byte: u8,
    },
    /// Freeze the guest, or resume it.
    Freeze {
        /// The guest's slot.
        guest: usize,
    },
    /// Destroy the guest and create it again.
    Restart {
        /// The guest's slot.
        guest: usize,
    },
    /// Live-migrate the guest to another slot of this board.
    Migrate {
        /// The guest's slot.
        guest: usize,
    },
    /// Start or stop checkpointing the guest to a standby in another slot of this board.
    Protect {
        /// The guest's slot.
        guest: usize,
    },
    /// Measure how fast the guest dirties its memory.
    MeasureDirtyRate {
        /// The interval at which the dirty log is read.
        every_ms: u64,
        /// The guest's slot.
        guest: usize,
    },
    /// Measure how well the guest's pages compress. Only benchmark builds can.
    MeasureCompression {
        /// The guest's slot.
        guest: usize,
    },
    /// Hold the next migration at one of its steps.
    Hold {
        /// The key that names the step.
        step: u8,
    },
    /// Print the history of the last migration.
    History,
    /// Print the board's status.
    Status,
    /// Turn the board off.
    PowerOff,
    /// Reboot the board.
    Reboot,
}
