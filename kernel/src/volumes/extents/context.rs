//! The parts of the board that a job on extents uses.

use super::snapshot::CopyBeforeWrite;
use crate::disk::{BoardDisk, DiskDriver};
use crate::replication::Replicator;

pub struct Context<D: DiskDriver> {
    pub disk: &'static BoardDisk<D>,
    pub replication: &'static Replicator<D>,
    pub snapshot: &'static CopyBeforeWrite,
}
