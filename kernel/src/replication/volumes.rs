//! What a group's store has on a board: its volumes, its ring, and the reports of damage.

use alloc::vec::Vec;
use core::ops::DerefMut;

use cluster_proto::replication::Damage;
use cluster_proto::replication::queue::SectorRange;
use storage::VolumeName;
use storage::requests::{BLOCK_SECTORS, Requests, Sectors};

use super::parts::ReplicaParts;
use super::pool_store::PoolAccess;
use super::rings::{RingLoan, Rings};
use crate::disk::DiskDriver;

/// One group's share of the board's disk.
pub struct GroupDisk<D: 'static> {
    parts: &'static ReplicaParts<D>,
    volumes: Vec<VolumeName>,
    ring: RingLoan,
}

impl<D: DiskDriver> GroupDisk<D> {
    pub fn new(
        parts: &'static ReplicaParts<D>,
        rings: &'static Rings,
        volumes: Vec<VolumeName>,
    ) -> Self {
        Self {
            parts,
            volumes,
            ring: RingLoan::new(rings),
        }
    }

    /// These sectors hold good bytes now, so damage that was reported for their whole blocks is past.
    #[inline]
    pub fn clear_damage(&self, range: SectorRange) {
        let first = range.first.div_ceil(BLOCK_SECTORS);
        let end = (range.first + u64::from(range.sectors)) / BLOCK_SECTORS;
        if let Some(volume) = self.volumes.get(usize::from(range.volume)) {
            self.parts.disk.damage().blocks_written(
                volume.as_str(),
                first,
                end.saturating_sub(first),
            );
        }
    }

    /// Calls `visit` with the dataset's name and the number of each unrepaired block among these sectors.
    fn for_each_listed_block(&self, sectors: Sectors, visit: &mut dyn FnMut(&str, u64)) {
        let first = sectors.first.div_ceil(BLOCK_SECTORS);
        let end = (sectors.first + u64::from(sectors.count)) / BLOCK_SECTORS;
        let damage = self.parts.disk.damage();
        damage.for_each_unrepaired(&mut |finding| {
            let blocks = first.max(finding.first)..end.min(finding.blocks().end);
            let is_listed = !blocks.is_empty()
                && self.parts.pool.lock().is_some_and(|queue| {
                    let dataset = queue.pool().get(sectors.dataset);
                    // A name that was cut short may be another snapshot's.
                    dataset.is_ok_and(|it| it.properties.name == finding.volume.as_str())
                });
            if is_listed {
                blocks.for_each(|block| visit(&finding.volume, block));
            }
        });
    }

    /// Tells the operator about a damaged block.
    #[cold]
    pub fn report_block(&self, dataset: &str, block: u64, damage: Damage) {
        let reports = self.parts.disk.block_reports();
        match damage {
            Damage::Found => reports.damaged(dataset, block),
            Damage::Repaired => reports.repaired(dataset, block),
        }
    }
}

impl<D: DiskDriver> PoolAccess for GroupDisk<D> {
    fn date(&self) -> u32 {
        self.parts.wall_clock.seconds()
    }

    #[inline]
    fn lock(&mut self) -> (impl DerefMut<Target = Requests>, &mut [u8]) {
        (
            self.parts.pool.lock().expect("a pool stays"),
            self.ring.bytes(),
        )
    }

    fn ring(&mut self) -> &mut [u8] {
        self.ring.bytes()
    }

    fn acquire_ring(&mut self) -> bool {
        self.ring.acquire()
    }

    fn release_ring(&mut self) {
        self.ring.release();
    }

    fn report_damage(&mut self, dataset: &str, block: u64, damage: Damage) {
        self.report_block(dataset, block, damage);
    }

    fn is_listed_as_damaged(&mut self, block: Sectors) -> bool {
        let mut is_listed = false;
        self.for_each_listed_block(block, &mut |_, _| is_listed = true);
        is_listed
    }

    fn note_repaired(&mut self, sectors: Sectors) {
        self.for_each_listed_block(sectors, &mut |dataset, block| {
            self.report_block(dataset, block, Damage::Repaired);
        });
    }

    fn clear_damage(&mut self, range: SectorRange) {
        GroupDisk::clear_damage(self, range);
    }
}
