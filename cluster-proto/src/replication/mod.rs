//! A guest's volumes on the disks of two or three boards, in step (`docs/concepts/replication.md`).
//!
//! - [`queue`]: writes in their order, in a ring of memory, and which of them may be under way at the same time.
//! - [`record`]: what the owner sends, and [`status`] what another board says.
//! - [`changes`]: which parts of the volumes another replica may lack.
//! - [`owner`]: the board that runs the guest. [`peer`] is what it has of each other board, and [`link`] its end of the
//!   stream there; [`membership`] what it makes of the cluster state, and [`newest`] of the disks' marks;
//!   [`write_path`] how writes go their way, [`resync`] how a replica is brought up to date, [`comparison`] how
//!   replicas are compared, and [`read_repair`] how what cannot be read is fetched.
//! - [`follower`]: each other board.
//! - [`intents`]: which checksums can be trusted after a power cut. [`repair`] verifies and repairs what the owner
//!   reads, and `staleness` recognises a disk that has gone back in time.
//!
//! [`fault`] has the deliberate faults that the simulator has to find.
//!
//! Neither end touches a disk, a network or a clock: a [`Board`] does, and says when it is done. Which replicas are in
//! step is agreed in the [cluster state](crate::ledger).

pub mod changes;
pub mod comparison;
pub mod fault;
pub mod follower;
pub mod intents;
mod link;
mod membership;
mod newest;
pub mod owner;
mod peer;
pub mod queue;
pub mod read_repair;
pub mod record;
pub mod repair;
mod resync;
mod staleness;
pub mod status;
#[cfg(test)]
mod tests;
mod write_path;

use core::task::Poll;

use crate::ids::{BoardSet, Epoch};
use crate::limits::REPLICAS;
use crate::wire::codec::record;
use changes::Changes;
use intents::WriteIntents;
use queue::SectorRange;
pub use resync::ResyncStats;

/// Other boards with a replica, at most.
pub const PEERS: usize = REPLICAS - 1;
/// Bytes of a volume that are written, or compared, as one, at most.
pub const SEGMENT: usize = 64 << 10;
/// Bytes of a block: the least that is compared.
pub const BLOCK: usize = 4 << 10;
/// Bytes of a sector.
pub const SECTOR: usize = 512;
/// Blocks of a piece.
pub const BLOCKS: usize = SEGMENT / BLOCK;
const _: () = assert!(BLOCKS <= u16::BITS as usize);
/// Bytes of memory that either end has for what is under way.
pub const RING: usize = 1 << 20;
/// Pieces that are compared at the same time.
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

/// A request to the board's disk, until it has been answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(pub u32);

impl Tag {
    /// That of what an end does for itself, and not for an entry of its order.
    const OWN: Self = Self(1 << 31);
}

/// The board, as either end has it.
pub trait Board {
    /// Memory for a map of the volumes' regions.
    type Map: AsRef<[u64]> + AsMut<[u64]>;

    /// What is known of how other replicas' disks differ.
    fn changes(&mut self) -> &mut Changes<Self::Map>;

    /// So many bytes of the ring's memory, which the disk does not have.
    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8];

    /// Has the disk read or write sectors; the memory is the disk's until it has answered. False: it takes nothing more
    /// now.
    fn submit(&mut self, tag: Tag, operation: Operation, run: SectorRange, at: usize) -> bool;

    /// Has the disk make durable what it has written. False: it takes nothing more now.
    fn flush(&mut self, tag: Tag) -> bool;

    /// Has a mark written to the disk, and made durable. False: it takes nothing more now.
    fn write_mark(&mut self, tag: Tag, metadata: &ReplicaMetadata) -> bool;

    /// The sectors that were read to the memory at `at` are to be as they are: the disk's checksums of them, if it has
    /// any, are taken anew. False: not now.
    fn accept(&mut self, _run: SectorRange, _at: usize) -> bool {
        true
    }

    /// What the disk's checksums say of the blocks that were read there. None: not now.
    fn verify(&mut self, _run: SectorRange, _at: usize) -> Option<Verified> {
        Some(Verified::default())
    }

    /// The checksum that the disk has for a block, or [`NO_CHECKSUM`].
    fn checksum(&mut self, _block: SectorRange) -> Poll<u32> {
        Poll::Ready(NO_CHECKSUM)
    }

    /// Gives a block this checksum, or [`NO_CHECKSUM`], whatever it holds. Returns false if that is not possible now.
    fn set_checksum(&mut self, _block: SectorRange, _checksum: u32) -> bool {
        true
    }

    /// The replica's write intents. On a board without them no checksum is ever settled.
    fn intents(&mut self) -> Option<&mut WriteIntents> {
        None
    }

    /// Tells the operator about a damaged block of this disk.
    fn report(&mut self, _block: SectorRange, _damage: Damage) {}
}

/// What has become of a damaged block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// It stays damaged until it is written again.
    Found,
    /// It was written again from another replica.
    Repaired,
}

/// Blocks of a piece, a bit each. Those without a checksum are neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// They are as they were written.
    pub right: u16,
    /// They are not, unless their checksums are old.
    pub wrong: u16,
}

record! {
    /// What stands on a disk of the replica there.
    ReplicaMetadata {
        /// The random name of the replica. Zero: it was never in step, or is being brought up to date.
        name: u32,
        /// The newest generation of the in-sync set that it knows.
        generation: u32,
        /// The members of that set.
        members: BoardSet,
    }
}

impl Copy for ReplicaMetadata {}

impl ReplicaMetadata {
    /// Bytes of one, as it is sent and stands on a disk.
    pub const BYTES: usize = 16;

    /// That of a volume that has never been a replica.
    pub const NONE: Self = Self {
        name: 0,
        generation: 0,
        members: BoardSet(0),
    };
}

record! {
    /// Which write a replica has last, of all in their order. Two that have the same have the same bytes.
    Position {
        /// The epoch of the owner that wrote it. Zero: it is not known.
        epoch: Epoch,
        /// Its number.
        number: u64,
    }
}

impl Copy for Position {}

impl Position {
    /// That of a replica whose board has just started.
    pub const UNKNOWN: Self = Self {
        epoch: Epoch(0),
        number: 0,
    };

    /// Whether both are known to have the same bytes.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        self.epoch.0 != 0 && self == other
    }
}
