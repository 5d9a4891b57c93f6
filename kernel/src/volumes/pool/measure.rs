//! The figures of used space that a pool's catalog lacks: what its log will add, and what only snapshots hold.

use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::service::datasets::DiskReport;
use storage::dataset_info::{Role, snapshots};
use storage::requests::Requests;
use storage::{Backlog, DatasetId, DatasetInfo, Error, Lsn, Pool, Reclaimable};

/// The steps of one poll. A step visits one leaf, or scans the catalog once.
const STEPS: usize = 16;
/// A log of at most so many [steps](Backlog::steps) is applied for a query. That takes an SD card about half a second.
const SHORT_LOG_STEPS: u64 = 128;
/// For the board's own use, a count is out of date once the used space has changed by this fraction of the pool.
const COUNT_TOLERANCE: u64 = 64;

/// What only the snapshots of one volume hold.
struct SnapshotUse {
    volume: DatasetId,
    bytes: u64,
}

/// What the board knows without reading its disk.
#[derive(Default)]
pub struct Figures {
    backlog: Backlog,
    counted: Vec<SnapshotUse>,
    /// How far the log had been applied when that count began, and the pool's used bytes when it ended.
    counted_at: Option<Lsn>,
    counted_use: u64,
    /// The count that no tool waits for.
    refresh: Option<Measure>,
}

impl Figures {
    /// Takes in the log's new records. The figures of datasets are as of this call.
    pub fn update(&mut self, pool: &Pool) {
        self.backlog.update(pool);
    }

    /// The most that a dataset maps.
    pub fn used_bytes(&self, pool: &Pool, dataset: DatasetId) -> u64 {
        self.backlog.forecast(pool, dataset).mapped_bytes
    }

    /// What only a volume's snapshots hold, if that has been counted.
    pub fn snapshot_bytes(&self, pool: &Pool, volume: DatasetInfo<'_>) -> Option<u64> {
        if snapshots(pool, &volume.properties.name).next().is_none() {
            return Some(0);
        }
        let counted = self.counted.iter().find(|it| it.volume == volume.id)?;
        Some(counted.bytes + self.backlog.forecast(pool, volume.id).displaced_bytes)
    }

    pub fn is_count_recent(&self, pool: &Pool) -> bool {
        let usage = pool.usage();
        usage.used.abs_diff(self.counted_use) <= usage.capacity / COUNT_TOLERANCE
    }

    pub fn is_counting(&self) -> bool {
        self.refresh.is_some()
    }

    /// Fills in a report's part on used space.
    pub fn describe(&mut self, pool: &Pool, report: &mut DiskReport) {
        self.update(pool);
        let usage = self.backlog.usage(pool);
        (report.max_used_bytes, report.max_promised_bytes) =
            (usage.used, usage.used + usage.reserved);
        report.is_lagging = self.backlog.steps() > 0 || pool.is_reclaiming();
        report.is_count_outdated = self.counted_at != Some(pool.applied());
        report.is_counting = self.is_counting();
    }

    /// Starts a count unless it would find the same again. A short log is applied first.
    #[cold]
    pub fn refresh(&mut self, queue: &mut Requests) {
        let pool = queue.pool();
        self.update(pool);
        let is_short = (1..=SHORT_LOG_STEPS).contains(&self.backlog.steps());
        let is_counted = |id| self.counted.iter().any(|it| it.volume == id);
        let is_current = self.counted_at == Some(pool.applied())
            && self.is_count_recent(pool)
            && volumes(pool).all(is_counted);
        if !self.is_counting() && (is_short || !is_current) {
            let lsn = if is_short {
                pool.visible()
            } else {
                pool.applied()
            };
            self.refresh = Some(Measure::after(queue, lsn));
        }
    }

    /// Continues that count.
    pub fn poll(&mut self, queue: &mut Requests) {
        if let Some(measure) = self.refresh.take_if(|it| it.poll(queue).is_ready()) {
            self.adopt(queue.pool(), measure);
        }
    }

    /// Takes the results of a count that has ended.
    pub fn adopt(&mut self, pool: &Pool, measure: Measure) {
        if measure.began_at >= self.counted_at {
            (self.counted, self.counted_at) = (measure.results, measure.began_at);
            self.counted_use = pool.usage().used;
        }
    }
}

fn volumes(pool: &Pool) -> impl Iterator<Item = DatasetId> {
    pool.datasets()
        .filter(|it| matches!(it.role(), Some(Role::Volume(_))))
        .map(|it| it.id)
}

/// Counts, for each volume, the data that only its snapshots hold.
pub struct Measure {
    /// The trees must include the log up to here.
    lsn: Lsn,
    awaits_deletions: bool,
    /// How far they did when the count began.
    began_at: Option<Lsn>,
    /// The volumes that have not been begun.
    volumes: Vec<DatasetId>,
    /// The snapshots that are left of the last volume in `results`.
    snapshots: Vec<DatasetId>,
    count: Reclaimable,
    results: Vec<SnapshotUse>,
}

impl Measure {
    /// A count after which all figures are exact, however long that takes.
    pub fn exact(queue: &mut Requests) -> Self {
        Self {
            awaits_deletions: true,
            ..Self::after(queue, queue.pool().visible())
        }
    }

    fn after(queue: &mut Requests, lsn: Lsn) -> Self {
        queue.with_pool(|pool, _| pool.apply(lsn));
        Self {
            lsn,
            awaits_deletions: false,
            began_at: None,
            volumes: Vec::new(),
            snapshots: Vec::new(),
            count: Reclaimable::default(),
            results: Vec::new(),
        }
    }

    pub fn poll(&mut self, queue: &mut Requests) -> Poll<()> {
        if self.began_at.is_none() {
            let pool = queue.pool();
            if pool.applied() < self.lsn && pool.health().failure.is_none()
                || self.awaits_deletions && pool.is_reclaiming()
            {
                return Poll::Pending;
            }
            (self.began_at, self.volumes) = (Some(pool.applied()), volumes(pool).collect());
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
