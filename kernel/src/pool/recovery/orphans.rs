//! Replaces the pool under the local volumes, and decides which of their guests may go on.

use storage::VolumeName;
use storage::{DatasetId, Health, Pool};

use super::RecoveryHost;
use crate::guests::DeviceAddress;
use crate::pool::idle::IdleTimer;
use crate::pool::{BoardPool, OpenPool, Scrubber};

/// A local volume whose pool has lost its disk. Its guest's requests are refused.
pub struct Orphan {
    pub address: DeviceAddress,
    name: VolumeName,
    dataset: DatasetId,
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
                    dataset: volume.dataset,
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
        // A failure explains a torn sync, and a copy of metadata that was being written.
        open.seen_health = Health {
            damaged_nodes: 0,
            ..pool.health()
        };
        (open.scrubber, open.bad_range) = (Scrubber::new(pool), None);
        open.idle = IdleTimer::new(pool.end());
        open.queue.swap_pool(pool);
        // The lock is still held, so no request of an unharmed guest is refused between the check and the attachment.
        let (old_pool, mut harmed) = (&*pool, core::mem::take(&mut open.orphans));
        harmed.retain(|it| {
            let is_intact = !it.has_failed && old_pool.is_intact_in(open.queue.pool(), it.dataset);
            !is_intact || open.attach(it.address, it.name.as_str()).is_err()
        });
        drop(locked);
        while let Some(Orphan { address, name, .. }) = harmed.pop() {
            // A guest that does not run remembers nothing of its volume.
            if host.is_running(address.guest) || self.attach(address, name.as_str()).is_err() {
                harmed.retain(|it| it.address.guest != address.guest);
                host.restart_guest(address.guest);
            }
        }
        true
    }
}
