//! What a group's store has on either kind of disk: its volumes, its ring, and the reports of damage.

use alloc::vec::Vec;

use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{BLOCK, Damage};
use el2_hyp::volume::table::BLOCK_SECTORS;
use el2_hyp::volume::{Extent, Label};

use super::parts::ReplicaParts;
use super::rings::{RingLoan, Rings};
use crate::disk::DiskDriver;
use crate::warn;

/// After this many disk errors, only those whose number is a power of two are logged.
const ERRORS_ALWAYS_LOGGED: u64 = 16;

/// A replicated volume on this board's disk.
#[derive(Clone)]
pub struct Volume {
    pub name: Label,
    pub extent: Extent,
}

/// One group's share of the board's disk.
pub struct GroupDisk<D: 'static> {
    pub parts: &'static ReplicaParts<D>,
    /// The group's index, which its requests carry in their tags.
    pub group: usize,
    pub volumes: Vec<Volume>,
    pub ring: RingLoan,
}

impl<D: DiskDriver> GroupDisk<D> {
    pub fn new(
        parts: &'static ReplicaParts<D>,
        rings: &'static Rings,
        group: usize,
        volumes: Vec<Volume>,
    ) -> Self {
        Self {
            parts,
            group,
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
                volume.name.as_str(),
                first,
                end.saturating_sub(first),
            );
        }
    }

    /// Tells the operator about a damaged block.
    #[cold]
    pub fn report_damage(&self, block: SectorRange, found: Damage) {
        let Some(volume) = self.volumes.get(usize::from(block.volume)) else {
            return;
        };
        let (disk, name, number) = (
            self.parts.disk,
            volume.name.as_str(),
            block.first / BLOCK_SECTORS,
        );
        let outcome = match found {
            Damage::Found => {
                disk.damage().block_damaged(name, number);
                "is not repaired so far"
            }
            Damage::Repaired => {
                disk.damage().block_repaired(name, number);
                "was repaired from another copy"
            }
        };
        let errors = disk.count_error();
        if errors <= ERRORS_ALWAYS_LOGGED || errors.is_power_of_two() {
            let byte = number * BLOCK as u64;
            warn!(
                "disk: error {errors}: the block at byte {byte} of volume {name} is damaged, and {outcome}"
            );
        }
    }
}
