//! Protection: continuous checkpoints of a guest to a standby on another board, in the manner of Remus.
//!
//! One checkpoint goes like this:
//! 1. The guest runs. Its output (frames, console bytes, writes to replicated volumes) is held back.
//! 2. The guest is paused, its dirty pages and device state are copied to a buffer, and it resumes.
//! 3. The buffer is streamed to the standby, which stages and acknowledges it.
//! 4. The output from step 1 is released. The standby applies the checkpoint to its copy of the guest.
//!
//! So the outside world never sees anything that the standby could not continue from. [`el2_hyp::checkpoint`] encodes
//! and applies checkpoints, and [`crate::stream`] carries them. The cluster, not this module, assigns a standby and
//! decides on a failover.
//!
//! In reading order:
//! - `protector`: the task on the guest's board, which runs the steps above.
//! - `schedule`: when to pause the guest.
//! - `traffic`: holding and releasing output, and buffering input during a pause.
//! - `held_frames`: the frame queue behind that.
//! - `standby`: the task on the standby's board.
//! - `stats`: what checkpoints cost.

mod held_frames;
mod protector;
mod schedule;
mod standby;
mod stats;
mod traffic;

use el2_hyp::gate::Cleared;

use crate::limits::MAX_BOARD_GUESTS;
use crate::memory::Owned;
use crate::stream::{StreamHost, Streams};

pub(crate) use protector::Protector;
pub(crate) use standby::StandbyTask;
pub use stats::CheckpointStats;
pub use traffic::Traffic;
use traffic::TrafficState;

/// What protection needs from the board.
pub trait ProtectionHost: StreamHost {
    /// The board's protection state.
    fn protections(&self) -> &'static Protections;
    /// Appends a byte to a guest's console buffer without showing it to anyone.
    fn withhold_console(&self, slot: usize, byte: u8);
    /// Shows the withheld console output before byte position `end`.
    fn release_console(&self, slot: usize, end: u64, cleared: &Cleared);
    /// Shows all withheld console output of a guest that has stopped by itself.
    fn release_final_console(&self, slot: usize);
    /// Lets replication retry the volume writes that were waiting for a checkpoint.
    fn release_volume_writes(&self);
}

/// The protection state that tasks share with the guests' devices and with the agent.
pub struct Protections {
    traffic: [TrafficState; MAX_BOARD_GUESTS],
    /// What checkpoints cost.
    pub stats: CheckpointStats,
}

impl Default for Protections {
    fn default() -> Self {
        Self::new()
    }
}

impl Protections {
    /// Creates the state of a board without protected guests.
    pub const fn new() -> Self {
        Self {
            traffic: [const { TrafficState::new() }; MAX_BOARD_GUESTS],
            stats: CheckpointStats::new(),
        }
    }

    /// Like [`Traffic::note_output`], for a volume write that replication holds back.
    pub fn note_held_write(&self, streams: &Streams, slot: usize) {
        self.traffic[slot].note_output(streams, slot);
    }
}

/// The unit in which memory for checkpoints is allocated: 2 MiB.
type Buffer = Owned<512>;
