//! What a [`Board`](super::Board) provides in addition if its volumes are in a storage pool.
//!
//! On such a board, a read fails if any of its blocks is damaged, and [`Board::submit`](super::Board::submit) writes
//! only to repair a block. All other changes are [`Update`]s.

use core::task::Poll;

use super::Tag;
use super::block_version::BlockVersion;
use super::lineage::Lineage;
use super::queue::SectorRange;
use super::tombstones::Tombstones;
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::wire::codec::{record, tagged};

/// The longest name of a snapshot, in bytes.
pub const MAX_SNAPSHOT_NAME: usize = 63;
/// The most snapshots of one volume.
pub const MAX_SNAPSHOTS: usize = 64;
/// How the name of a snapshot starts that keeps flushed writes from being overwritten by an older copy.
pub const DIVERGED_PREFIX: &str = "diverged-";
/// How the name of such a snapshot starts if it is taken in the middle of a resync, to keep blocks that may be good
/// copies of damaged ones. Only those blocks are of use.
pub const UNPROVEN_PREFIX: &str = "diverged-blocks-";
/// How the name of a backup's snapshot starts. A board deletes such a snapshot by itself when its pool is full.
pub const BACKUP_PREFIX: &str = "auto-backup";
/// As a snapshot's size: whatever size the volume has.
pub const WHOLE_VOLUME: u64 = u64::MAX;

record! {
    /// What all copies of a snapshot have in common.
    SnapshotInfo {
        /// Its random identity, which is never zero.
        id: u64,
        /// When it was taken, in seconds since 1970. Zero leaves that to the board that takes it.
        time: u64,
        /// The operator's name for it.
        name: heapless::String<MAX_SNAPSHOT_NAME>,
    }
}

record! {
    /// A volume, or one of its snapshots.
    #[derive(Copy)]
    Dataset {
        /// The volume's index among the guest's replicated volumes.
        volume: u8,
        /// The snapshot's identity.
        snapshot: Option<u64>,
    }
}

impl Dataset {
    /// The volume itself.
    #[must_use]
    pub fn live(volume: u8) -> Self {
        let snapshot = None;
        Self { volume, snapshot }
    }
}

/// What the pool's catalog says about a dataset. A snapshot has what its volume had when it was taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatasetState {
    /// Its size.
    pub sectors: u64,
    /// The highest stamp of any write or discard.
    pub stamp: u64,
    /// The histories in which it has taken part.
    pub lineage: Lineage,
    /// Its recently deleted snapshots.
    pub tombstones: Tombstones,
}

tagged! {
    /// Selects parts of a dataset. Selecting too much is harmless.
    #[derive(Copy)]
    Filter {
        /// Everything but holes. That includes lost blocks.
        0 => Allocated {},
        /// What was written or discarded with this stamp or a higher one.
        1 => StampedSince {
            /// The lowest such stamp.
            stamp: u64,
        },
        /// What the dataset does not share with a snapshot of the same volume; everything if that does not exist.
        2 => DiffersFrom {
            /// The snapshot's identity.
            snapshot: u64,
        },
    }
}

record! {
    /// Consecutive sectors that a [`Filter`] treats alike.
    #[derive(Copy, Default)]
    Stretch {
        /// Whether the filter selects them.
        is_selected: bool,
        /// The sector after the last: a multiple of a segment, or at least the dataset's size.
        end: u64,
    }
}

/// A change to the volumes. Without a `stamp`, it gets [`Lineage::outside_stamp`].
///
/// The volume reaches a `stamp` only with the whole change: if that is made in parts, the earlier ones get one less.
/// Blocks that the disk fails to write get an outside stamp.
#[derive(Clone, Copy, Debug)]
pub enum Update<'a> {
    /// A write. If it covers only a part of a damaged block, it succeeds and that block becomes lost.
    Write {
        /// The sectors.
        run: SectorRange,
        /// The offset of the data in the ring buffer.
        at: usize,
        /// The write's stamp in the current history.
        stamp: Option<u64>,
    },
    /// Makes sectors read as zeros.
    Discard {
        /// The sectors.
        run: SectorRange,
        /// The discard's stamp in the current history.
        stamp: Option<u64>,
    },
    /// Makes a block unreadable until it is written again.
    Lose(SectorRange),
    /// Replaces the lineages of the volumes, by index. It need not be atomic.
    Lineages(&'a [Option<Lineage>; MAX_GUEST_VOLUMES]),
    /// Passes this number to [`Lineage::set_flush_limit`] of the first volume.
    FlushLimit(u32),
    /// Takes a snapshot of several volumes at one instant. A volume that has it already is skipped.
    Snapshot {
        /// The snapshot.
        info: &'a SnapshotInfo,
        /// Its size for each volume in sectors, or zero to skip the volume. A volume has only zeros beyond that.
        sizes: &'a [u64],
    },
    /// Grows a volume, unless it is that large already.
    Grow {
        /// The volume's index.
        volume: u8,
        /// Its new size.
        sectors: u64,
    },
}

/// A replica's volumes in a pool. The methods that start a request return false if they have to be called again later.
pub trait PoolVolumes {
    /// Starts an update. Updates take effect in the order of these calls, and a power cut leaves a prefix of them.
    /// Once one has failed or found the pool full, all later ones end alike until [`resume`](Self::resume). That holds
    /// up no other kind of request.
    fn update(&mut self, tag: Tag, update: Update<'_>) -> bool;

    /// Starts an update that writes bytes which the volume should have already, from offset `at` of the ring buffer.
    /// No other update is in flight. A damaged block may be repaired in place, which keeps it shared with snapshots.
    fn rewrite(&mut self, tag: Tag, run: SectorRange, at: usize) -> bool {
        let stamp = None;
        self.update(tag, Update::Write { run, at, stamp })
    }

    /// Says whether the reads and writes that start from now on can wait for those of guests.
    fn set_background(&mut self, _is_background: bool) {}

    /// Accepts updates again; none is in flight.
    fn resume(&mut self);

    /// Whether the update that last found the pool full is worth another try.
    fn has_gained_space(&mut self) -> bool;

    /// Starts reading from a snapshot to offset `at` of the ring buffer. Sectors beyond its end read as zeros.
    fn read_snapshot(&mut self, tag: Tag, snapshot: u64, run: SectorRange, at: usize) -> bool;

    /// Starts rewriting a snapshot's damaged block from offset `at`, with data that is known to have its version. It
    /// fails unless the data also matches the checksum.
    fn heal_snapshot(&mut self, tag: Tag, snapshot: u64, block: SectorRange, at: usize) -> bool;

    /// Deletes the volume's snapshots that `deleted` contains, and [merges](Tombstones::merge) it into the volume's
    /// tombstones. It is called again until that is durable, which gives true, or the disk has failed.
    fn prune(&mut self, volume: u8, deleted: &Tombstones) -> Poll<bool>;

    /// The state of a dataset, if it exists.
    fn state(&mut self, dataset: Dataset) -> Option<DatasetState>;

    /// The version of the block that starts at `sector`. It matches nothing if it cannot be determined.
    fn block_version(&mut self, dataset: Dataset, sector: u64) -> Poll<BlockVersion>;

    /// The volume's snapshot with this index, oldest first.
    fn snapshot(&mut self, volume: u8, index: usize) -> Option<SnapshotInfo>;

    /// The stretch that starts at `sector`, a multiple of a segment. A dataset is one hole beyond its end, which may
    /// differ from a larger snapshot. Whatever cannot be determined is selected. All completed updates are seen.
    fn walk(&mut self, dataset: Dataset, filter: Filter, sector: u64) -> Poll<Stretch>;
}
