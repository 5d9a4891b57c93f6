//! Live migration, and saving and restoring a running guest.
//!
//! [`el2_hyp::migration`] serialises a running guest by pre-copy and restores it, and [`crate::stream`] carries the
//! bytes. This module joins the two. It never decides which copy of a guest runs: it reports that the destination has
//! everything, and waits for the cluster to commit the handover.
//!
//! In reading order:
//! - `departure`: the sending task, for a migration or a save.
//! - `arrival`: the receiving task, for a migration or a restore.
//! - `precopy`: the serialiser, and what is logged and reported about its rounds.
//! - `progress`: the status of recent migrations, which the tool polls.
//! - `history`, `dirty_rate`, `breakpoint`: diagnostics on the board's console.

mod arrival;
mod breakpoint;
mod departure;
mod dirty_rate;
mod history;
mod precopy;
mod progress;

use alloc::boxed::Box;

use cluster_proto::ids::MigrationId;
use el2_hyp::lock::Mutex;
use el2_hyp::record::MAX_SECTION;
use el2_hyp::record::precopy::Limits;

use crate::stream::StreamHost;

pub(crate) use arrival::Arrival;
pub use breakpoint::Breakpoint;
pub(crate) use breakpoint::Stage;
pub(crate) use departure::{Departure, Target};
pub use dirty_rate::{DirtyRateProbe, DirtyRateProbes};
use history::History;
pub(crate) use precopy::summary;
pub use progress::ProgressTable;

/// Concurrent outgoing migrations and saves. Each takes up to 400 KiB of heap.
pub(crate) const MAX_DEPARTURES: usize = 2;
/// Concurrent incoming migrations and restores. Each takes up to 400 KiB of heap.
pub(crate) const MAX_ARRIVALS: usize = 2;

/// The downtime that pre-copy aims for by default.
const TARGET_DOWNTIME_US: u64 = 10_000;
/// The downtime that is accepted by default when further rounds do not reach the target.
const MAX_DOWNTIME_US: u64 = 300_000;
/// The same for a save.
const MAX_SAVE_DOWNTIME_US: u64 = 1_000_000;
/// A guest is never throttled below this share of its speed to make pre-copy converge.
const MIN_SPEED_PERCENT: u8 = 20;

const DEFAULT_LIMITS: Limits = Limits {
    downtime: TARGET_DOWNTIME_US,
    at_worst: MAX_DOWNTIME_US,
    slowest: MIN_SPEED_PERCENT,
};

/// The limits of a save. It may pause the guest for longer, since no handover follows.
pub(crate) const SAVE_LIMITS: Limits = Limits {
    at_worst: MAX_SAVE_DOWNTIME_US,
    ..DEFAULT_LIMITS
};

/// The limits of a migration. A downtime that the operator has given is both the target and a hard limit.
pub(crate) fn limits(downtime_ms: Option<u16>) -> Limits {
    downtime_ms.map_or(DEFAULT_LIMITS, |milliseconds| {
        let downtime = u64::from(milliseconds) * 1000;
        Limits {
            downtime,
            at_worst: downtime,
            ..DEFAULT_LIMITS
        }
    })
}

/// What migration needs from the board.
pub trait MigrationHost: StreamHost {
    /// The board's migration state.
    fn migrations(&self) -> &'static Migrations;
    /// True if the tool has prepared a snapshot of the guest's volumes to go with this save.
    fn is_snapshot_prepared(&self, save: MigrationId) -> bool;
    /// Takes that snapshot, if there is one. The guest is paused, so its volumes match the saved memory.
    /// Returns false if it has to stay paused, and this has to be called again.
    fn take_snapshot(&self, save: MigrationId) -> bool;
}

/// The board's migration state that outlives the individual tasks.
pub struct Migrations {
    /// The status of recent migrations.
    pub progress: ProgressTable,
    /// Where the next migration is held for a test.
    pub breakpoint: Breakpoint,
    /// Running measurements of how fast guests dirty their memory.
    pub probes: DirtyRateProbes,
    last_history: Mutex<History>,
}

impl Default for Migrations {
    fn default() -> Self {
        Self::new()
    }
}

impl Migrations {
    /// Creates the state of a board that has not migrated anything.
    pub const fn new() -> Self {
        Self {
            progress: ProgressTable::new(),
            breakpoint: Breakpoint::new(),
            probes: DirtyRateProbes::new(),
            last_history: Mutex::new(History::EMPTY),
        }
    }

    /// Logs how the latest outgoing migration progressed over time.
    pub fn log_history(&self) {
        self.last_history.lock().log();
    }
}

/// Allocates a buffer for one record section without building it on the stack, which is too small.
fn section_buffer() -> Box<[u8; MAX_SECTION]> {
    let bytes = alloc::vec![0; MAX_SECTION].into_boxed_slice();
    bytes.try_into().expect("the lengths match")
}
