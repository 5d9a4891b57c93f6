//! What sets a patch apart from other imports: it keeps its base's lineage, so a resync sends only what it has changed.

use cluster_proto::service::jobs::NewSnapshot;
use cluster_proto::state::types::Name;
use storage::dataset_info::Metadata;
use storage::{DatasetId, DatasetInfo, Pool, Result, Snapshot};

use super::{edits, replica_state};

/// A patch, with what it needs of its base. A full pool may delete that while the patch runs.
#[derive(Clone)]
pub struct Patch {
    /// The ID that its incomplete dataset has, so that only the same patch continues it.
    pub id: u64,
    /// The stamp of its writes.
    pub position: u64,
    /// The volume of which it becomes a snapshot, and that snapshot.
    pub snapshot: Option<(Name, NewSnapshot)>,
    base: Metadata,
}

impl Patch {
    pub fn new(id: u64, base: &DatasetInfo<'_>, snapshot: Option<(Name, NewSnapshot)>) -> Self {
        Self {
            id,
            position: replica_state::outside_stamp(&base.metadata(), base.position),
            snapshot,
            base: base.metadata(),
        }
    }

    /// Turns `dataset` into the snapshot `new` of `volume`. After `Busy` it has to be called again.
    pub fn publish_snapshot(
        &self,
        pool: &mut Pool,
        dataset: DatasetId,
        (volume, new): &(Name, NewSnapshot),
    ) -> Result<()> {
        if let Some(planned) = edits::plan_snapshot(pool, volume, new)? {
            let metadata = Metadata {
                id: new.id,
                time: new.time,
                ..self.base
            };
            pool.snapshot(&[Snapshot {
                volume: dataset,
                name: planned.name,
                metadata: metadata.encode(),
            }])?;
        }
        pool.delete(dataset)
    }
}
