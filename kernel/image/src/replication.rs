//! The board's [`Replicator`], and how the volume jobs reach it.

use el2_hyp::volume::Sector;
pub use kernel::replication::Mismatch;
use kernel::replication::{ReplicaParts, ReplicationHooks, Replicator};
use platform::disk::any::AnyDisk;

use crate::board::{GUESTS, PROTECTIONS, STREAMS};

pub static REPLICATION: Replicator<AnyDisk> = Replicator::new();

struct Hooks;

impl ReplicationHooks for Hooks {
    fn allows_write(&self, first: Sector, bytes: u64) -> bool {
        crate::volumes::snapshot::allows(first, bytes)
    }

    fn note_held_write(&self, guest: usize) {
        PROTECTIONS.note_held_write(&STREAMS, guest);
    }
}

/// Connects the replicator to the disk, if there is one.
pub fn initialise() {
    if let Some(disk) = crate::disk::disk() {
        REPLICATION.connect(ReplicaParts {
            disk,
            guests: &GUESTS,
            hooks: &Hooks,
        });
    }
}

pub fn request_poll() {
    REPLICATION.request_poll()
}

pub fn request_reconcile() {
    REPLICATION.request_reconcile()
}

pub fn release(group: usize) -> bool {
    REPLICATION.release(group)
}

pub fn mismatch_at(at: Sector) -> Mismatch {
    REPLICATION.mismatch_at(at)
}

pub mod checksums {
    use core::task::Poll;

    use el2_hyp::volume::checksums::Sum;
    use el2_hyp::volume::table::Table;

    use super::{REPLICATION, Sector};

    pub fn enable(disk: &crate::disk::BoardDisk) {
        REPLICATION.checksums().enable(disk)
    }

    pub fn yield_area_to(table: &Table) -> bool {
        REPLICATION.checksums().yield_area_to(table)
    }

    pub fn request_save() -> u64 {
        REPLICATION.checksums().request_save()
    }

    pub fn poll_save(number: u64) -> Poll<bool> {
        REPLICATION.checksums().poll_save(number)
    }

    pub fn can_update() -> bool {
        REPLICATION.checksums().can_update()
    }

    pub fn set(at: Sector, sum: Sum) {
        REPLICATION.checksums().set(at, sum)
    }

    pub fn clear(at: Sector) {
        REPLICATION.checksums().clear(at)
    }

    pub fn write_back_now() -> bool {
        REPLICATION.checksums().write_back_now()
    }

    pub fn find(at: Sector) -> Poll<Option<Sum>> {
        REPLICATION.checksums().find(at)
    }
}
