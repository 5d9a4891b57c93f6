//! What an [`ExtentStore`](super::ExtentStore) needs from a disk with extents.

use core::task::Poll;

use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{Damage, Operation, Tag};
use el2_hyp::device::virtio::block::disk::DmaSegment;
use el2_hyp::volume::{Extent, Sector};
use hearth_convert::extents::checksums::Sum;
use hearth_convert::extents::metadata::PAYLOAD_BYTES;
use platform::disk::{Flush, SubmitError};

use crate::disk::ReplicaIo;

/// What a volume's metadata sector holds for its replica.
pub type MetadataPayload = [u8; PAYLOAD_BYTES];

/// How a store reaches its disk, its ring, the checksums and the operator. Each request that the disk takes ends with
/// one call of [`ExtentStore::complete`](super::ExtentStore::complete).
pub trait ExtentAccess {
    /// Where the volume with this index lies; `None` after the last.
    fn extent(&self, volume: u8) -> Option<Extent>;
    /// The metadata last given to a volume, even if that is not durable yet.
    fn metadata(&self, volume: u8) -> Option<MetadataPayload>;

    /// See [`Store::acquire_ring`](crate::replication::Store::acquire_ring).
    fn acquire_ring(&mut self) -> bool;
    /// See [`Store::release_ring`](crate::replication::Store::release_ring).
    fn release_ring(&mut self);
    /// Bytes of the ring, which the disk may be reading.
    fn ring(&mut self, at: usize, bytes: usize) -> &[u8];
    /// The same for bytes that no request uses.
    fn ring_mut(&mut self, at: usize, bytes: usize) -> &mut [u8];

    /// Starts a transfer between the disk and the ring at offset `at`, which stays reserved until the completion.
    ///
    /// # Errors
    /// `Full` if it has to be submitted again later; any other means that it has failed.
    fn transfer(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        at: usize,
        bytes: usize,
    ) -> Result<(), SubmitError>;
    /// See [`Store::read_for_guest`](crate::replication::Store::read_for_guest).
    fn read_for_guest(&mut self, slot: u8, first: Sector, buffers: &[DmaSegment]) -> bool;
    /// Starts to write a volume's metadata. Its previous write must have completed.
    ///
    /// # Errors
    /// As for [`transfer`](Self::transfer). After `Full`, the next call has to have the same arguments.
    fn write_metadata(&mut self, volume: u8, payload: &MetadataPayload) -> Result<(), SubmitError>;
    /// Starts a flush that completes with this purpose and ID.
    ///
    /// # Errors
    /// As for [`transfer`](Self::transfer).
    fn flush(&mut self, io: ReplicaIo, id: u32) -> Result<Flush, SubmitError>;
    /// Forgets all requests because the disk is broken.
    fn lose_disk(&mut self);

    /// The checksum of a block's bytes.
    fn checksum_of(block: &[u8]) -> Sum;
    /// The checksum kept for the block with this sector. It is pending while it is being loaded.
    fn find_checksum(&mut self, block: Sector) -> Poll<Option<Sum>>;
    /// Whether the checksums of a segment can be changed now.
    fn can_update_checksums(&self) -> bool;
    /// Takes the checksums of the sectors from `first` on from the ring. A block that is only partly there gets none.
    fn update_checksums(&mut self, first: Sector, at: usize, bytes: usize);
    /// Sets or drops the checksum of one block.
    fn set_checksum(&mut self, block: Sector, checksum: Option<Sum>);
    /// Has every checksum written that has changed so far.
    fn save_checksums(&mut self);
    /// Whether the last save has succeeded, once it has ended.
    fn poll_save(&mut self) -> Poll<bool>;

    /// Reports what has become of a damaged block.
    fn report_damage(&mut self, block: SectorRange, damage: Damage);
    /// Reports that these sectors hold good data now.
    fn clear_damage(&mut self, range: SectorRange);
}
