//! What a board reports about its disk: the space, and a pool's volumes, snapshots and templates.

use heapless::Vec;

use super::disk_activity::DiskActivity;
use crate::ids::{GuestId, VolumeId};
use crate::state::records::Name;
use crate::wire::codec::{choice, record};

/// The most entries of a [`DatasetPage`].
pub const PAGE_ENTRIES: usize = 6;
/// The most guests that a report names as waiting for space.
pub const MAX_WAITING: usize = 32;
/// The longest encoding of a report, a page or a job, in bytes.
pub const MAX_BYTES: usize = 1_200;
/// The longest encoding of a [`DatasetEntry`]: two names, and its numbers.
const ENTRY_BYTES: usize = 2 * (2 + crate::manifest::Name::MAX_BYTES) + 66;

const _: () = assert!(9 + PAGE_ENTRIES * ENTRY_BYTES <= MAX_BYTES && MAX_BYTES <= super::PIECE);

choice! {
    /// How a disk keeps its volumes.
    #[derive(Default)]
    DiskFormat {
        /// There is no disk, or it has no volumes that the board can use.
        #[default]
        None = 0,
        /// Extents, which only the tool finds, on a disk whose board is off.
        Extents = 1,
        /// A pool.
        Pool = 2,
    }
}

record! {
    /// The running scrub of a pool, or else the last one.
    #[derive(Copy, Default)]
    ScrubReport {
        /// True while it runs.
        is_running: bool,
        /// True if an operator has asked for it.
        is_requested: bool,
        /// What it has verified.
        checked_bytes: u64,
        /// What it has to verify in all.
        total_bytes: u64,
        /// The blocks of 4 KiB that have failed.
        bad_blocks: u64,
        /// When the last whole scrub ended, in seconds since 1970.
        finished_at: Option<u64>,
    }
}

record! {
    /// What a pool would gain by taking the unused space of its disk.
    #[derive(Copy, Default)]
    PoolGrowth {
        /// The added capacity.
        bytes: u64,
        /// The board has too little memory for the tables of that larger pool.
        lacks_memory: bool,
    }
}

record! {
    /// The state of a board's disk.
    #[derive(Default)]
    DiskReport {
        /// Its format.
        format: DiskFormat,
        /// What volumes can occupy.
        bytes: u64,
        /// What they and their snapshots do occupy, as of the last checkpoint.
        used_bytes: u64,
        /// What is set aside for the unwritten parts of volumes that are not thin.
        reserved_bytes: u64,
        /// What is neither used nor reserved.
        free_bytes: u64,
        /// What a conversion has taken over and has no checksums yet.
        unverified_bytes: u64,
        /// The RAM that the pool occupies.
        memory_bytes: u64,
        /// The scrub.
        scrub: ScrubReport,
        /// The guests that are paused at a write until there is space.
        waiting: Vec<GuestId, MAX_WAITING>,
        /// How the pool could grow.
        growth: PoolGrowth,
        /// The size of the images that the pool should keep, and has no room for.
        unkept_image_bytes: u64,
        /// The disk's latency and written bytes.
        activity: DiskActivity,
        /// The most that will be used when the log has been applied.
        max_used_bytes: u64,
        /// The same for what is used or reserved.
        max_promised_bytes: u64,
        /// A checkpoint or a deletion has yet to make the figures of used space exact.
        is_lagging: bool,
        /// What snapshots hold has not been counted since the last checkpoint.
        is_count_outdated: bool,
        /// It is being counted.
        is_counting: bool,
    }
}

impl DiskReport {
    /// A report with all figures at zero.
    #[must_use]
    pub fn new(format: DiskFormat) -> Self {
        Self {
            format,
            ..Self::default()
        }
    }
}

choice! {
    /// What a [`DatasetEntry`] describes.
    DatasetKind {
        /// A volume.
        Volume = 0,
        /// A snapshot of a volume.
        Snapshot = 1,
        /// A template.
        Template = 2,
    }
}

record! {
    /// A volume, snapshot or template.
    DatasetEntry {
        /// Which of those it is.
        kind: DatasetKind,
        /// The name of the volume or template.
        name: Name,
        /// A snapshot's own name; otherwise empty.
        snapshot: Name,
        /// The ID of a snapshot or template. For a volume, that of what it started as, or 0.
        id: u64,
        /// The ID with which a volume is marked, if any.
        volume_id: VolumeId,
        /// When a snapshot or template was made, in seconds since 1970.
        time: u64,
        /// Its size.
        bytes: u64,
        /// The data that it maps, shared or not. While its writes are in the log, this is an upper bound.
        used_bytes: u64,
        /// For a volume, what only its snapshots hold, as of the last [`Measure`](super::jobs::JobTask::Measure).
        snapshot_bytes: Option<u64>,
        /// No space is reserved for it.
        is_thin: bool,
        /// Guests may only read it.
        is_read_only: bool,
        /// A guest, a replica group or a job holds it.
        is_taken: bool,
        /// False while it is being made. If it is not taken either, its import was interrupted.
        is_ready: bool,
        /// A resync has yet to finish with the volume.
        awaits_resync: bool,
        /// The name of the replica that a volume belongs to; 0 if it is new, or its resync has not finished.
        replica: u32,
        /// The newest generation of the in-sync set that a volume has recorded; 0 if it has never been a replica.
        generation: u32,
        /// Two copies of a volume with the same version hold the same bytes. It is 0 if unknown.
        version: u64,
    }
}

record! {
    /// A part of the list of a pool's datasets. A disk without a pool has an empty list.
    #[derive(Default)]
    DatasetPage {
        /// Changes when a dataset comes or goes. Pages of different editions must not be combined.
        edition: u32,
        /// Where the next page starts, if there is one.
        next: Option<u16>,
        /// The entries, in no particular order.
        entries: Vec<DatasetEntry, PAGE_ENTRIES>,
    }
}
