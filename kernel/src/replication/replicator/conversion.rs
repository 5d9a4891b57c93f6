//! Converts a running guest's volumes from local to replicated, or back.
//!
//! The guest's requests go either straight to the pool or through a group, and one path must be drained before the
//! other is used. So the group reports no free slots for a moment, and the devices wait as they do for a full queue.
//! [`in_flight`](Guest::in_flight) takes each device's lock, so it counts every request that was
//! started before the path changed.

use cluster_proto::ids::Span;
use el2_hyp::guest::Guest;
use el2_hyp::host::Host;
use el2_hyp::machine::VIRTIO_SLOTS;
use storage::VolumeName;

use super::Replicator;
use crate::disk::{DiskDriver, Holder, VolumeError};
use crate::guests::DeviceAddress;
use crate::info;
use crate::pool::BoardPool;

/// How often a group is polled during a conversion.
pub const POLL_INTERVAL: Span = Span::millis(1);

/// The phase of a conversion.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Conversion {
    /// Waits for the requests that the guest submitted straight to the disk.
    ToReplicated,
    /// Writes a newer generation with this as the only replica, so that no other copy can pass for current.
    RecordingSoleCopy,
    /// Waits for the requests that went through the group.
    ToLocal,
}

impl<D: DiskDriver> Replicator<D> {
    /// Gives a guest's replicated devices local routes in the pool, which take effect when it is unrouted here.
    fn attach_locally(
        &self,
        guest: usize,
        volumes: &[VolumeName],
        pool: &BoardPool,
    ) -> Result<(), VolumeError> {
        for device in (0..VIRTIO_SLOTS as usize).map(|device| DeviceAddress { guest, device }) {
            if let Some(route) = self.route_of(device) {
                pool.attach(device, volumes[usize::from(route.volume)].as_str())?;
            }
        }
        Ok(())
    }

    /// Advances a group's conversion. Call it with no group locked.
    #[cold]
    pub(super) fn poll_conversion(&self, index: usize, guest: Option<&Guest>, host: &impl Host) {
        let in_flight = guest.map_or(0, Guest::in_flight);
        let mut locked = self.replicas[index].lock();
        let (Some(replica), Some(parts)) = (locked.as_deref_mut(), self.parts.get()) else {
            return;
        };
        let (group, mut is_local) = (&mut replica.group, false);
        match (replica.conversion, guest) {
            (Some(Conversion::ToReplicated), _) if group.pending_requests() >= in_flight => {
                guest.inspect(|it| parts.pool.detach(it.id));
                replica.conversion = None;
            }
            (Some(Conversion::RecordingSoleCopy | Conversion::ToLocal), None) => {
                replica.conversion = None;
                group.retire();
            }
            (Some(Conversion::RecordingSoleCopy), _) if group.is_sole_copy() => {
                replica.conversion = Some(Conversion::ToLocal);
                return;
            }
            (Some(Conversion::ToLocal), Some(guest))
                if in_flight == 0 && group.owner().is_some() && group.is_idle() =>
            {
                if self
                    .attach_locally(guest.id, &replica.volumes, parts.pool)
                    .is_err()
                {
                    // Memory is short, so the guest waits for the next attempt.
                    return parts.pool.detach(guest.id);
                }
                info!(
                    "guest {}: its volumes are on this board alone",
                    group.guest()
                );
                is_local = true;
            }
            _ => return,
        }
        drop(locked);
        self.request_reconcile();
        let Some(guest) = guest else { return };
        if is_local {
            parts
                .disk
                .holders()
                .transfer(Holder::Group(index), Holder::Guest(guest.id));
            self.unroute(guest.id);
            // Taking each device's lock once ensures that none still uses the old route.
            guest.in_flight();
            self.free_group(index);
        }
        guest.resume_disks(host);
    }
}
