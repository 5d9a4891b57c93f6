//! The parts of the board that jobs use.

use super::jobs::Effect;
use crate::disk::{BoardDisk, DiskDriver};
use crate::info;
use crate::pool::BoardPool;
use crate::replication::Replicator;

pub struct Context<D: DiskDriver> {
    pub disk: &'static BoardDisk<D>,
    pub pool: &'static BoardPool,
    pub replication: &'static Replicator<D>,
}

impl<D: DiskDriver> Context<D> {
    /// Logs what a job has done, and updates the damage reports.
    #[cold]
    pub fn report(&self, volume: &str, effect: &Effect) {
        let what = match effect {
            Effect::Created => "is made",
            Effect::Removed => "is removed",
            Effect::Grown => "has grown",
            Effect::RolledBack => "is rolled back",
            Effect::Exchanged { .. } => "holds what another one did",
        };
        info!("disk: volume {volume} {what}");
        match effect {
            Effect::Removed => self.disk.damage().volume_removed(volume),
            // The bad blocks are in the kept snapshot now, and perhaps still in the volume.
            Effect::RolledBack if self.disk.damage().has_damaged_blocks() => {
                self.disk.damage().volume_removed(volume);
                self.pool.start_check(Some(volume));
            }
            Effect::Exchanged { other, kept } => {
                self.disk.damage().volumes_exchanged(volume, other, kept)
            }
            Effect::Created | Effect::Grown | Effect::RolledBack => {}
        }
    }
}
