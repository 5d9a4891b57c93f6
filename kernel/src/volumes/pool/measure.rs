//! Counts, for each volume, the data that only its snapshots hold.

use alloc::vec::Vec;
use core::task::Poll;

use storage::dataset_info::{Role, snapshots};
use storage::requests::Requests;
use storage::{DatasetId, Error, Lsn, Reclaimable};

/// The steps of one poll. A step visits one leaf, or scans the catalog once.
const STEPS: usize = 16;

/// What only the snapshots of one volume hold.
pub struct SnapshotUse {
    pub volume: DatasetId,
    pub bytes: u64,
}

pub struct Measure {
    /// The trees must include the log up to here.
    lsn: Lsn,
    /// The volumes that have not been begun.
    volumes: Vec<DatasetId>,
    /// The snapshots that are left of the last volume in `results`.
    snapshots: Vec<DatasetId>,
    count: Reclaimable,
    pub results: Vec<SnapshotUse>,
}

impl Measure {
    pub fn new(queue: &mut Requests) -> Self {
        let lsn = queue.pool().visible();
        queue.with_pool(|pool, _| pool.apply(lsn));
        let volumes = queue
            .pool()
            .datasets()
            .filter(|it| matches!(it.role(), Some(Role::Volume(_))));
        Self {
            lsn,
            volumes: volumes.map(|it| it.id).collect(),
            snapshots: Vec::new(),
            count: Reclaimable::default(),
            results: Vec::new(),
        }
    }

    pub fn poll(&mut self, queue: &mut Requests) -> Poll<()> {
        if queue.pool().applied() < self.lsn && queue.pool().health().failure.is_none() {
            return Poll::Pending;
        }
        for _ in 0..STEPS {
            let Some((&snapshot, total)) = self.snapshots.last().zip(self.results.last_mut())
            else {
                let Some(volume) = self.volumes.pop() else {
                    return Poll::Ready(());
                };
                if let Ok(it) = queue.pool().get(volume) {
                    self.snapshots
                        .extend(snapshots(queue.pool(), &it.properties.name).map(|it| it.id));
                    self.results.push(SnapshotUse { volume, bytes: 0 });
                }
                continue;
            };
            match queue.with_pool(|pool, io| {
                pool.count_snapshot_only(io, snapshot, total.volume, &mut self.count)
            }) {
                Ok(None) => continue,
                Err(Error::Busy) => break,
                Ok(Some(bytes)) => total.bytes += bytes,
                // Something was deleted meanwhile, or the disk has failed. No figure is better than a wrong one.
                Err(_) => {
                    self.results.pop();
                    self.snapshots.clear();
                }
            }
            self.snapshots.pop();
            self.count = Reclaimable::default();
        }
        Poll::Pending
    }
}
