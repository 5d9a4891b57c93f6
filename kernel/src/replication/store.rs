//! What a replica group needs from a disk.

use cluster_proto::manifest::MAX_DISKS;
use cluster_proto::replication::queue::{ENTRIES, SectorRange};
use cluster_proto::replication::{BLOCK, Board, ReplicaMetadata, Tag};
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::DmaSegment;

/// The most requests that one guest can have in flight.
pub const MAX_GUEST_REQUESTS: usize = MAX_DISKS * IN_FLIGHT;
/// The most requests that a store has at a time: the protocol's queue, the owner's metadata, and the guest's reads.
pub const MAX_STORE_REQUESTS: usize = ENTRIES + 1 + MAX_GUEST_REQUESTS;

/// The size of each volume of a group, in sectors.
pub type VolumeSizes = heapless::Vec<u64, MAX_DISKS>;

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
    /// Whether it succeeded.
    pub succeeded: bool,
}

/// The volumes of one replica. [`Board`] has what the protocol asks of them, and this adds what the group does.
pub trait Store: Board {
    /// The volumes' present sizes.
    fn sizes(&self) -> VolumeSizes;
    /// The replica's identity and generation, as last written.
    fn metadata(&self) -> ReplicaMetadata;

    /// Makes sure that the store has the ring behind [`Board::memory`]. Returns false if there is no memory for it.
    fn acquire_ring(&mut self) -> bool;
    /// Gives up the ring, if the store has it. No request may be using it.
    fn release_ring(&mut self);

    /// Starts a read straight into the buffers of a guest's request, which must stay in flight until the completion.
    /// Returns false if the disk cannot take it now.
    fn read_for_guest(&mut self, slot: u8, range: SectorRange, buffers: &[DmaSegment]) -> bool;
    /// What [`Board::checksum`] returns for a block that holds these bytes.
    fn checksum_of(&self, block: &[u8; BLOCK]) -> u32;

    /// Does the store's own work. Returns true if the group has to be polled again at once.
    fn poll(&mut self) -> bool;
    /// Takes the oldest completion.
    fn next_completion(&mut self) -> Option<StoreCompletion>;
    /// Returns true if the store has no work of its own in progress.
    fn is_idle(&self) -> bool;
    /// Forgets all requests because the disk is broken.
    fn lose_disk(&mut self);
}

/// The newest metadata among a group's volumes, without an identity if they come from different replicas. A volume that
/// was just added has none yet, and is left out by the caller.
pub fn newest_metadata(volumes: impl Iterator<Item = ReplicaMetadata>) -> ReplicaMetadata {
    let newest = |one: ReplicaMetadata, other: ReplicaMetadata| {
        let is_newer = other.generation > one.generation;
        let newest = if is_newer { other } else { one };
        match one.name == other.name {
            true => newest,
            false => ReplicaMetadata { name: 0, ..newest },
        }
    };
    volumes.reduce(newest).unwrap_or(ReplicaMetadata::NONE)
}
