//! Synchronous replication of a guest's volumes to the disks of two or three boards.
//!
//! The board that runs the guest is the *owner*, and each other board with a replica is a *follower*. The [cluster
//! state](crate::state) records which replicas form the *in-sync set*. Neither end touches a disk, a network or a
//! clock: a [`Board`] does that, and reports completions.
//!
//! A guest's write takes this path:
//!
//! 1. `guest_io` copies it into the [`owner`]'s request [`queue`].
//! 2. `write_path` sends it to each `peer` as a [`record`], over that peer's `link`.
//! 3. [`follower`] copies it into its own queue, acknowledges it, and writes it to its disk.
//! 4. Once all in-sync followers have acknowledged it, the owner writes it to its own disk and completes it.
//!
//! A flush completes when all those disks have flushed, which followers report in their [`status`].
//!
//! The other modules keep the replicas equal across failures:
//!
//! - `membership` decides which followers a write waits for, by what `members` finds out about them. `newest` finds
//!   the newest replica when the cluster state does not know it. `outage` keeps them through a network outage.
//! - [`barriers`] are periodic flushes of all replicas, whose numbers show how far a disk has come.
//! - `resync` brings a replica back in sync, and [`comparison`] verifies replicas on request. `pacing` keeps both from
//!   crowding out the guest.
//! - [`repair`] replaces the blocks that fail `verification` by what it can `fetch`, and `staleness` recognises a disk
//!   that has gone back in time.
//! - [`fault`] has the deliberate faults that the simulator has to find.
//!
//! These rely on the [`pool`] that holds the volumes, and on the records of [`pool_messages`]:
//!
//! - `updates` applies the stream in order, and [`lineage`] records durably how far each volume has come.
//! - [`block_version`] proves that another replica has the version of a block that a repair needs.
//! - [`summary`] tells which of two replicas has come further. `divergence` keeps a copy that a resync would destroy.
//! - `pool_resync` sends snapshots and volumes by their `difference`, and [`tombstones`] carry deletions.
//! - [`full_pool`] keeps a write that waits for space from holding up the owner's queue.
//! - [`volume_change`] takes snapshots and grows volumes under the running guest. `pool_upkeep` does the rest.

pub mod barriers;
pub mod block_version;
pub mod comparison;
mod difference;
mod divergence;
mod fetch;
pub mod follower;
pub mod full_pool;
mod guest_io;
pub mod lineage;
mod link;
mod members;
mod membership;
mod newest;
mod numbered;
mod outage;
pub mod owner;
mod pacing;
mod peer;
pub mod pool;
pub mod pool_messages;
mod pool_resync;
mod pool_upkeep;
pub mod queue;
pub mod record;
pub mod repair;
mod replies;
mod request;
mod resync;
mod staleness;
pub mod status;
pub mod summary;
#[cfg(test)]
mod tests;
pub mod tombstones;
mod updates;
mod verification;
pub mod volume_change;
mod write_path;

use core::task::Poll;

use crate::ids::{BoardSet, Epoch};
use crate::limits::REPLICAS;
pub use crate::state::fault;
use crate::wire::codec::record;
use barriers::Barriers;
use queue::SectorRange;
pub use resync::ResyncStats;

/// The most followers that an owner can have.
pub const PEERS: usize = REPLICAS - 1;
/// The largest single write or comparison, in bytes.
pub const SEGMENT: usize = 64 << 10;
/// The unit of checksums and comparisons, in bytes.
pub const BLOCK: usize = 4 << 10;
/// The size of a sector, in bytes.
pub const SECTOR: usize = 512;
/// The number of sectors in a segment.
const SEGMENT_SECTORS: u64 = (SEGMENT / SECTOR) as u64;
/// The number of blocks in a segment.
pub const BLOCKS: usize = SEGMENT / BLOCK;
const _: () = assert!(BLOCKS <= u16::BITS as usize);
/// The size of the ring buffer in which each end keeps the data of its queued requests, in bytes.
pub const RING: usize = 1 << 20;
/// The most segments that are compared with one follower at a time.
pub const MAX_COMPARISONS: usize = 4;

/// The checksum of a block that has none.
pub const NO_CHECKSUM: u32 = 0;

/// Which way data goes between memory and a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// From the disk to memory.
    Read,
    /// From memory to the disk.
    Write,
}

/// Identifies a disk request until it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(pub u32);

impl Tag {
    /// The tag of the owner's own metadata write, which is not in the request queue.
    const OWN: Self = Self(1 << 31);
}

/// The disk and the memory that a board provides to an owner or a follower.
pub trait Board {
    /// Borrows `bytes` of the ring buffer at offset `at`. No disk request may be using them.
    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8];

    /// Starts a transfer between the disk and the ring buffer at offset `at`. The disk owns that memory until the
    /// request completes. Returns false if the disk's queue is full.
    fn submit(&mut self, tag: Tag, operation: Operation, run: SectorRange, at: usize) -> bool;

    /// Starts a flush of all completed writes. Returns false if the disk's queue is full.
    fn flush(&mut self, tag: Tag) -> bool;

    /// Starts writing and flushing the replica's metadata. Returns false if the disk's queue is full.
    fn write_mark(&mut self, tag: Tag, metadata: &ReplicaMetadata) -> bool;

    /// Checks the blocks that were read to offset `at` against their checksums. `None` means retry later.
    fn verify(&mut self, _run: SectorRange, _at: usize) -> Option<Verified> {
        Some(Verified::default())
    }

    /// The checksum that the disk has for a block, or [`NO_CHECKSUM`].
    fn checksum(&mut self, _block: SectorRange) -> Poll<u32> {
        Poll::Ready(NO_CHECKSUM)
    }

    /// The replica's barriers.
    fn barriers(&mut self) -> &mut Barriers;

    /// Tells the operator about a damaged block of this disk.
    fn report(&mut self, _block: SectorRange, _damage: Damage) {}

    /// The volumes' pool.
    fn pool(&mut self) -> &mut dyn pool::PoolVolumes;
}

/// What has become of a damaged block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// It stays damaged until it is written again.
    Found,
    /// It was written again from another replica.
    Repaired,
}

/// The result of verifying a segment, one bit per block. A block without a checksum is in neither set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The blocks that match their checksums.
    pub right: u16,
    /// The blocks that are damaged.
    pub wrong: u16,
}

record! {
    /// What a disk records about the replica that it holds.
    ReplicaMetadata {
        /// The replica's random identity. It is zero if the replica has never been in sync, or is being resynced.
        name: u32,
        /// The newest generation of the in-sync set that the replica knows.
        generation: u32,
        /// The members of that set.
        members: BoardSet,
    }
}

impl Copy for ReplicaMetadata {}

impl ReplicaMetadata {
    /// The encoded length, on the wire and on disk.
    pub const BYTES: usize = 16;

    /// The metadata of a volume that has never been a replica.
    pub const NONE: Self = Self {
        name: 0,
        generation: 0,
        members: BoardSet(0),
    };
}

record! {
    /// Identifies the last write that a replica has received. Replicas at the same position hold the same data.
    Position {
        /// The epoch of the owner that issued the write, or zero if the position is unknown.
        epoch: Epoch,
        /// The write's number in that owner's queue.
        number: u64,
    }
}

impl Copy for Position {}

impl Position {
    /// The position of a replica whose board has just booted.
    pub const UNKNOWN: Self = Self {
        epoch: Epoch(0),
        number: 0,
    };

    /// Whether both positions are known and equal.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        self.epoch.0 != 0 && self == other
    }
}
