//! Gives a pool the unused space of its disk: first the partition is enlarged, if there is one, and then the pool.

use crate::partition::{self, FirstSector};
use cluster_proto::journal_area::AREA_BYTES;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use storage::growth::Growth;
use storage::label::PoolLabel;
use storage::{Device, Error, Pool};

/// How a disk's pool would grow.
pub struct DiskGrowth {
    /// The new partition table, unless the partition is large enough.
    table: Option<FirstSector>,
    partition: Extent,
    pool: Growth,
}

impl DiskGrowth {
    /// Plans it for a disk of `sectors` that begins with `first`. Returns `None` if there is too little to gain.
    #[must_use]
    pub fn plan(first: &FirstSector, sectors: u64, label: &PoolLabel) -> Option<Self> {
        let table = partition::enlarge(first, sectors);
        let partition = partition::find(table.as_ref().unwrap_or(first), sectors).ok()?;
        Some(Self {
            table,
            partition,
            pool: Growth::plan(label, partition.sectors() * SECTOR_BYTES)?,
        })
    }

    /// The enlarged partition, in absolute sectors.
    #[must_use]
    pub fn partition(&self) -> Extent {
        self.partition
    }

    /// The label of the larger pool, without its ID.
    #[must_use]
    pub fn label(&self) -> &PoolLabel {
        self.pool.label()
    }

    /// What the pool's capacity gains, in bytes.
    #[must_use]
    pub fn added_bytes(&self) -> u64 {
        self.pool.added_bytes()
    }

    /// The first step, on the whole disk. It writes at most one sector.
    ///
    /// # Errors
    /// `DiskFailed`. The new table may not be durable then, so the pool must not grow.
    pub fn enlarge_partition(&self, disk: &mut dyn Device) -> storage::Result<()> {
        let Some(table) = &self.table else {
            return Ok(());
        };
        disk.write(0, table)?;
        disk.flush()?;
        let mut stored: FirstSector = [0; _];
        disk.read(0, &mut stored)?;
        (stored == *table).then_some(()).ok_or(Error::DiskFailed)
    }

    /// The second step, on the enlarged [partition](Self::partition).
    ///
    /// # Errors
    /// As [`Growth::execute`], which also says what it needs of `pool` and `id`.
    pub fn grow_pool(
        &self,
        partition: &mut dyn Device,
        pool: &mut Pool,
        id: u64,
    ) -> storage::Result<()> {
        self.pool.execute(partition, pool, id, AREA_BYTES as u64)
    }
}
