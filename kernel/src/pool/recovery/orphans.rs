//! Replaces the pool under the local volumes, and decides which of their guests may go on.

use el2_hyp::volume::Label;
use storage::{Health, Lsn, Pool};

use super::RecoveryHost;
use crate::guests::DeviceAddress;
use crate::pool::{BoardPool, OpenPool, Scrubber};
use crate::time::AT_ONCE;

/// A local volume whose pool has lost its disk. Its guest's requests are refused.
#[derive(Clone)]
pub struct Orphan {
    pub address: DeviceAddress,
    name: Label,
    written_at: Lsn,
    /// The guest has had an I/O error.
    has_failed: bool,
}

impl OpenPool {
    /// Closes the clients of all local volumes. Their requests in flight never complete.
    #[cold]
    pub(in crate::pool) fn orphan_volumes(&mut self) {
        while let Some(volume) = self.volumes.pop() {
            self.queue.close_client(volume.client);
            if !volume.is_detached {
                self.orphans.push(Orphan {
                    has_failed: volume.has_failed || !volume.is_idle(),
                    address: volume.address,
                    name: volume.name,
                    written_at: volume.written_at,
                });
            }
        }
    }

    /// Notes that a request of this device has failed for want of a volume.
    #[cold]
    #[inline(never)]
    pub(in crate::pool) fn note_refusal(&mut self, address: DeviceAddress) {
        for orphan in &mut self.orphans {
            orphan.has_failed |= orphan.address == address;
        }
    }
}

impl BoardPool {
    /// Exchanges the pool that has lost its disk for `pool`. Returns false while it still has other clients.
    pub(super) fn swap(&self, pool: &mut Pool, host: &dyn RecoveryHost) -> bool {
        let Some(mut locked) = self.open() else {
            return false;
        };
        let open = &mut *locked;
        // These are of guests that have started since the disk was lost.
        if open.queue.open_clients() > open.volumes.len()
            || !open.queue.is_drained()
            || !open.volumes.iter().all(|it| it.is_idle())
        {
            return false;
        }
        open.orphan_volumes();
        // Operations beyond the durable ones may be this board's own, or a tool's while the disk was elsewhere.
        let intact_until = Some(open.queue.pool().durable()).filter(|it| *it == pool.end());
        // A failure explains a torn sync, and a copy of metadata that was being written.
        open.seen_health = Health {
            damaged_nodes: 0,
            ..pool.health()
        };
        (open.scrubber, open.bad_range) = (Scrubber::new(pool), None);
        open.seal_due = AT_ONCE;
        open.queue.swap_pool(pool);
        drop(locked);
        self.adopt_orphans(intact_until, host);
        true
    }

    /// Attaches the volumes whose writes are `intact_until` that LSN again, and has the other guests restarted.
    fn adopt_orphans(&self, intact_until: Option<Lsn>, host: &dyn RecoveryHost) {
        let mut restarted = 0_u64;
        // An orphan stays listed until it is attached, since its guest may be making a request on another core.
        while let Some(orphan) = self.open().and_then(|it| it.orphans.last().cloned()) {
            let guest = orphan.address.guest;
            let is_intact = |it: &Orphan| {
                !it.has_failed && Some(it.written_at) <= intact_until || !host.is_running(guest)
            };
            let is_attached =
                is_intact(&orphan) && self.attach(orphan.address, orphan.name.as_str()).is_ok();
            let orphan = self.open().and_then(|mut it| it.orphans.pop());
            if !(is_attached && orphan.as_ref().is_some_and(is_intact))
                && restarted >> guest & 1 == 0
            {
                restarted |= 1 << guest;
                host.restart_guest(guest);
            }
        }
    }
}
