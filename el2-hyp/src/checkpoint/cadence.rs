//! When a guest stops for its next checkpoint. All times are microseconds.

/// From one stop to the next, at least.
pub const MIN_GAP: u64 = 5_000;
/// The same at most, for a guest whose output waits.
pub const MAX_GAP: u64 = 100_000;
/// The same for one whose output does not.
pub const SNAPSHOT_GAP: u64 = 2_000_000;
/// A guest that has work runs so many times as long as its last stop took.
const RUNS_PER_STOP: u64 = 8;

/// How a guest stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// Its output never waits.
    Snapshot,
    /// None waits.
    Quiet,
    /// Some waits, and the guest has more to do.
    Busy,
    /// Some waits, and the guest does, too.
    Idle,
}

impl Demand {
    /// How long after the beginning of a stop the next one is due. It took `last_pause` to copy the guest aside then.
    pub fn gap(self, last_pause: u64) -> u64 {
        match self {
            Self::Snapshot => SNAPSHOT_GAP,
            Self::Quiet => MAX_GAP,
            Self::Busy => (last_pause * (1 + RUNS_PER_STOP)).clamp(MIN_GAP, MAX_GAP),
            Self::Idle => MIN_GAP,
        }
    }
}
