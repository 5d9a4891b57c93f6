//! A store of either format, so that a board's image has only one copy of the engine.

use core::task::Poll;

use cluster_proto::replication::changes::Changes;
use cluster_proto::replication::intents::WriteIntents;
use cluster_proto::replication::pool::PoolVolumes;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::volume_change::VolumeChange;
use cluster_proto::replication::{BLOCK, Board, Damage, Operation, ReplicaMetadata, Tag, Verified};
use el2_hyp::device::virtio::block::disk::DmaSegment;

use super::store::{ChangeError, DeliverRead, Store, StoreCompletion, VolumeSizes};

/// A replica's volumes.
pub enum AnyStore<E, P> {
    /// On a disk with extents.
    Extents(E),
    /// In a pool.
    Pool(P),
}

/// Implements methods by calling those of the store inside.
macro_rules! forward {
    ($(fn $name:ident($this:ident: $receiver:ty $(, $argument:ident: $type:ty)*) $(-> $result:ty)?;)*) => {$(
        #[inline]
        fn $name($this: $receiver $(, $argument: $type)*) $(-> $result)? {
            match $this {
                Self::Extents(store) => store.$name($($argument),*),
                Self::Pool(store) => store.$name($($argument),*),
            }
        }
    )*};
}

impl<E: Store, P: Store<Map = E::Map>> Store for AnyStore<E, P> {
    forward! {
        fn sizes(self: &Self) -> VolumeSizes;
        fn metadata(self: &Self) -> ReplicaMetadata;
        fn begin_role(self: &mut Self, is_owner: bool);
        fn acquire_ring(self: &mut Self) -> bool;
        fn release_ring(self: &mut Self);
        fn read_for_guest(self: &mut Self, slot: u8, range: SectorRange, buffers: &[DmaSegment]) -> bool;
        fn verifies_reads(self: &Self) -> bool;
        fn checksum_of(self: &Self, block: &[u8; BLOCK]) -> u32;
        fn check_change(self: &mut Self, change: &VolumeChange) -> Result<(), ChangeError>;
        fn collect(self: &mut Self, deliver: &mut DeliverRead<'_>);
        fn next_completion(self: &mut Self) -> Option<StoreCompletion>;
        fn poll(self: &mut Self) -> bool;
        fn is_idle(self: &Self) -> bool;
        fn lose_disk(self: &mut Self);
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the store's own method"
)]
impl<E: Store, P: Store<Map = E::Map>> Board for AnyStore<E, P> {
    type Map = E::Map;

    forward! {
        fn changes(self: &mut Self) -> &mut Changes<E::Map>;
        fn memory(self: &mut Self, at: usize, bytes: usize) -> &mut [u8];
        fn submit(self: &mut Self, tag: Tag, operation: Operation, range: SectorRange, at: usize) -> bool;
        fn flush(self: &mut Self, tag: Tag) -> bool;
        fn write_mark(self: &mut Self, tag: Tag, metadata: &ReplicaMetadata) -> bool;
        fn accept(self: &mut Self, range: SectorRange, at: usize) -> bool;
        fn verify(self: &mut Self, range: SectorRange, at: usize) -> Option<Verified>;
        fn checksum(self: &mut Self, block: SectorRange) -> Poll<u32>;
        fn set_checksum(self: &mut Self, block: SectorRange, checksum: u32) -> bool;
        fn intents(self: &mut Self) -> Option<&mut WriteIntents>;
        fn report(self: &mut Self, block: SectorRange, damage: Damage);
        fn pool(self: &mut Self) -> Option<&mut dyn PoolVolumes>;
    }
}
