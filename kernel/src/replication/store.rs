//! What a replica group needs from a disk.

use cluster_proto::manifest::{MAX_DISKS, MAX_GUEST_VOLUMES};
use cluster_proto::replication::queue::{ENTRIES, SectorRange};
use cluster_proto::replication::volume_change::VolumeChange;
use cluster_proto::replication::{Board, ReplicaMetadata, Tag};
use el2_hyp::device::virtio::block::IN_FLIGHT;

/// The most requests that one guest can have in flight. If need be, a disk leaves one to its UEFI variables.
pub const MAX_GUEST_REQUESTS: usize = MAX_DISKS * IN_FLIGHT;
/// The most requests that a store has at a time: the protocol's queue, the owner's metadata, and the guest's reads.
pub const MAX_STORE_REQUESTS: usize = ENTRIES + 1 + MAX_GUEST_REQUESTS;

/// The size of each volume of a group, in sectors.
pub type VolumeSizes = heapless::Vec<u64, MAX_GUEST_VOLUMES>;

/// Names a request to a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    /// One that the owner or the follower made through [`Board`].
    Protocol(Tag),
    /// The [guest's read](Store::read_for_guest) in this slot.
    GuestRead(u8),
}

/// A request that a store has finished.
#[derive(Clone, Copy, Debug)]
pub struct StoreCompletion {
    /// Which one.
    pub request: StoreRequest,
    /// How it has ended.
    pub outcome: Outcome,
}

/// How a request to a store has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has succeeded.
    Done,
    /// The disk has failed it, or a block that it read is damaged.
    Failed,
    /// The pool has no space for this update, or for an earlier one.
    Full,
}

impl From<bool> for Outcome {
    fn from(succeeded: bool) -> Self {
        if succeeded { Self::Done } else { Self::Failed }
    }
}

/// Takes the slot of a guest's read, a byte offset in that read, and the data there.
pub type DeliverRead<'a> = dyn FnMut(u8, usize, &[u8]) + 'a;

/// Why the volumes of a running guest were not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// The guest does not run on this board.
    NotOwner,
    /// Another change is in progress.
    Busy,
    /// The pool has no space.
    Full,
    /// A snapshot has that name or ID.
    Exists,
    /// A volume or the pool has reached its limit of snapshots.
    TooManySnapshots,
    /// A disk has failed, or the guest has stopped. Some copies may have the change.
    Failed,
}

/// The volumes of one replica. [`Board`] has what the protocol asks of them, and this adds what the group does.
pub trait Store: Board {
    /// The volumes' present sizes.
    fn sizes(&self) -> VolumeSizes;
    /// The replica's identity and generation, as last written.
    fn metadata(&self) -> ReplicaMetadata;
    /// See [`Setup::joining_generation`](cluster_proto::replication::owner::Setup::joining_generation).
    fn joining_generation(&self) -> u32;

    /// Tells the store which role uses it from now on.
    fn begin_role(&mut self, is_owner: bool);

    /// Makes sure that the store has the ring behind [`Board::memory`]. Returns false if there is no memory for it.
    fn acquire_ring(&mut self) -> bool;
    /// Gives up the ring, if the store has it. No request may be using it.
    fn release_ring(&mut self);

    /// Starts a read for the guest's request in `slot`. If it succeeds, the data has passed its checksums.
    fn read_for_guest(&mut self, slot: u8, range: SectorRange);

    /// Checks that this store could make a change.
    ///
    /// # Errors
    /// Why it could not.
    fn check_change(&mut self, change: &VolumeChange) -> Result<(), ChangeError>;

    /// Takes in what the disk has finished. It calls `deliver` with the data of the guest's reads.
    fn collect(&mut self, deliver: &mut DeliverRead<'_>);
    /// Starts the store's own work. Returns true if the group has to be polled again at once.
    fn poll(&mut self) -> bool;
    /// Takes the oldest completion.
    fn next_completion(&mut self) -> Option<StoreCompletion>;
    /// Returns true if the store has no work of its own in progress.
    fn is_idle(&self) -> bool;
    /// Forgets all requests because the disk is broken.
    fn lose_disk(&mut self);
}

/// The newest metadata among a group's volumes, without an identity if they come from different replicas. One
/// incomplete volume makes the copy incomplete. The caller leaves out a volume that was just added, which has none yet.
pub fn newest_metadata(volumes: impl Iterator<Item = ReplicaMetadata>) -> ReplicaMetadata {
    let newest = |one: ReplicaMetadata, other: ReplicaMetadata| {
        let is_newer = other.generation > one.generation;
        let newest = if is_newer { other } else { one };
        match one.name == other.name {
            true => newest,
            false => ReplicaMetadata { name: 0, ..newest },
        }
    };
    let mut incomplete_generation = None;
    let with_data = volumes.filter(|it| {
        if it.is_incomplete() {
            incomplete_generation = incomplete_generation.max(Some(it.generation));
        }
        !it.is_disposable()
    });
    let metadata = with_data.reduce(newest).unwrap_or(ReplicaMetadata::NONE);
    incomplete_generation.map_or(metadata, |it| metadata.with_incomplete_volume(it))
}
