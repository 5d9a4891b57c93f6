//! The interval between the starts of two checkpoints. All times are in microseconds.

/// The shortest interval.
pub const MIN_GAP: u64 = 5_000;
/// The longest interval for a guest whose output is held.
pub const MAX_GAP: u64 = 100_000;
/// The interval for a guest whose output is never held.
pub const SNAPSHOT_GAP: u64 = 2_000_000;
/// A busy guest runs this many times as long as its last pause took.
const RUNS_PER_STOP: u64 = 12;

/// How urgently a guest needs its next checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// The guest only gets periodic snapshots, and its output is never held.
    Snapshot,
    /// No output is waiting.
    Quiet,
    /// Output is waiting, and the guest is computing.
    Busy,
    /// Output is waiting, and the guest is idle, probably until it gets a reply.
    Idle,
}

impl Demand {
    /// The interval to the next checkpoint, given how long the guest was paused for the last one.
    pub fn gap(self, last_pause: u64) -> u64 {
        match self {
            Self::Snapshot => SNAPSHOT_GAP,
            Self::Quiet => MAX_GAP,
            Self::Busy => (last_pause * (1 + RUNS_PER_STOP)).clamp(MIN_GAP, MAX_GAP),
            Self::Idle => MIN_GAP,
        }
    }
}
