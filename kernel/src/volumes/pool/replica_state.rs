//! What jobs do to replication's part of a volume's metadata.
//!
//! The *lineage* describes the contents, and so goes with them. The *tombstones* name deleted snapshots, and like
//! snapshots stay with the volume's name.

use core::ops::Range;

use cluster_proto::ids::BoardSet;
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::replication::lineage::Lineage;
use cluster_proto::replication::tombstones::Tombstones;
use cluster_proto::service::jobs::ReplicaRank;
use storage::DatasetInfo;
use storage::dataset_info::Metadata;

const LINEAGE: Range<usize> = Lineage::OFFSET..Lineage::OFFSET + Lineage::BYTES;
const TOMBSTONES: Range<usize> = Tombstones::OFFSET..Tombstones::OFFSET + Tombstones::BYTES;

/// For a new volume that holds the same bytes wherever it has this `id`, so that its copies need no resync.
pub fn seeded(id: u64, position: u64) -> Metadata {
    let mut metadata = Metadata {
        id,
        ..Metadata::NEW
    };
    metadata.replication[LINEAGE].copy_from_slice(&Lineage::seeded(id, position).to_bytes());
    metadata
}

/// For a new volume that a resync is to fill.
pub fn incomplete(mut metadata: Metadata) -> Metadata {
    let replica = ReplicaMetadata::INCOMPLETE.to_bytes();
    metadata.replication[..ReplicaMetadata::BYTES].copy_from_slice(&replica);
    metadata
}

/// Whether a resync has yet to finish with a volume.
pub fn is_incomplete(volume: &Metadata) -> bool {
    ReplicaMetadata::read(&volume.replication).is_some_and(|it| it.is_incomplete())
}

/// The stamp for writes that belong to no history, in a clone of a snapshot whose highest stamp is `position`.
pub fn outside_stamp(snapshot: &Metadata, position: u64) -> u64 {
    Lineage::read(&snapshot.replication[LINEAGE]).outside_stamp(position)
}

/// The lineage of `volume` once it has these `contents`.
fn lineage_with(volume: &DatasetInfo<'_>, contents: &Metadata) -> [u8; Lineage::BYTES] {
    let before = Lineage::read(&volume.metadata().replication[LINEAGE]);
    Lineage::read(&contents.replication[LINEAGE])
        .replacing(before, volume.position)
        .to_bytes()
}

/// For `contents` that move to another name, and replace the `volume` there, if any. It is no longer a replica.
pub fn replaced(volume: Option<&DatasetInfo<'_>>, contents: &Metadata) -> Metadata {
    let mut metadata = Metadata {
        is_read_only: contents.is_read_only,
        id: contents.id,
        ..Metadata::NEW
    };
    metadata.replication[LINEAGE].copy_from_slice(&contents.replication[LINEAGE]);
    if let Some(volume) = volume {
        metadata.replication[LINEAGE].copy_from_slice(&lineage_with(volume, contents));
        metadata.replication[TOMBSTONES]
            .copy_from_slice(&volume.metadata().replication[TOMBSTONES]);
    }
    metadata
}

/// For a rollback. The volume stays the replica that it was, and its lineage shows a resync what differs.
///
/// Its generation grows, so that it outranks the copies that are not rolled back even if the cluster state is lost.
/// It has been forced, so it is the only member: a reform must not make it wait for a copy that was dropped since.
pub fn rolled_back(volume: &DatasetInfo<'_>, snapshot: &Metadata, rank: ReplicaRank) -> Metadata {
    let mut metadata = volume.metadata();
    if let Some(mut replica) =
        ReplicaMetadata::read(&metadata.replication).filter(|it| it.name != 0)
    {
        replica.generation = replica.generation.max(rank.generation).saturating_add(1);
        replica.members = BoardSet::of(rank.board);
        metadata.replication[..ReplicaMetadata::BYTES].copy_from_slice(&replica.to_bytes());
    }
    metadata.replication[LINEAGE].copy_from_slice(&lineage_with(volume, snapshot));
    metadata
}
