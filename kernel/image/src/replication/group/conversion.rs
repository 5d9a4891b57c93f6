//! Converts a running guest's volumes from local to replicated, or back.
//!
//! The guest's requests go either straight to the disk or through a group, and one path must be drained before the
//! other is used. So the group reports no free slots for a moment, and the devices wait as they do for a full queue.
//! [`in_flight`](el2_hyp::guest::Guest::in_flight) takes each device's lock, so it counts every request that was
//! started before the path changed.

use alloc::boxed::Box;

use cluster_proto::ids::{BoardSet, Epoch};
use cluster_proto::state::types::{Replica, Replicas};
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;
use kernel::info;

use super::{ReplicaGroup, Role};
use crate::board::GUESTS;
use crate::disk::{Holder, disk};
use crate::replication::{request_reconcile, unroute};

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

impl ReplicaGroup {
    /// Starts the conversion to local volumes. Returns false if the guest is not using this group in that epoch.
    pub fn convert_to_local(&mut self, epoch: Epoch) -> bool {
        let is_owner =
            |it: &&mut super::ClusterView| it.epoch == epoch && it.owner == Some(it.board);
        let view = self.view.as_mut().filter(is_owner);
        let Some(view) = view.filter(|_| self.guest_slot.is_some()) else {
            return false;
        };
        let mark = self.store.metadata();
        let own = Replica {
            board: view.board,
            incarnation: view.incarnation,
            name: mark.name,
        };
        view.replicas = Replicas {
            boards: BoardSet::of(own.board),
            generation: view
                .replicas
                .generation
                .max(mark.generation)
                .saturating_add(1),
            in_sync: [own].into_iter().collect(),
            ..Replicas::NONE
        };
        view.others.clear();
        view.endpoints.clear();
        self.conversion = Some(Conversion::RecordingSoleCopy);
        true
    }
}

/// Advances a group's conversion. Call it with no lock held.
pub fn poll(host: &impl Host, entry: &Mutex<Option<Box<ReplicaGroup>>>) {
    let guest = entry.lock().as_ref().and_then(|group| group.guest_slot);
    let guest = guest
        .and_then(|slot| {
            // SAFETY: the reference does not outlive this function.
            unsafe { GUESTS.find_unchecked(slot) }
        })
        .map(|it| &it.guest);
    let in_flight = guest.map_or(0, |it| it.in_flight());
    let mut locked = entry.lock();
    let Some(group) = locked.as_mut() else { return };
    let generation = group.view.as_ref().map_or(0, |it| it.replicas.generation);
    match (group.conversion, guest, &group.role) {
        (Some(Conversion::ToReplicated), ..) if group.requests.len() == in_flight => {
            group.conversion = None
        }
        (Some(Conversion::RecordingSoleCopy | Conversion::ToLocal), None, _) => {
            group.conversion = None;
            group.retire();
        }
        (Some(Conversion::RecordingSoleCopy), _, Role::Owner(owner))
            if owner.is_alone(generation) =>
        {
            group.conversion = Some(Conversion::ToLocal);
            return;
        }
        (Some(Conversion::ToLocal), Some(guest), Role::Owner(owner))
            if in_flight == 0 && owner.is_drained() && group.store.is_idle() =>
        {
            info!("guest {}: its volumes are on this board alone", group.guest);
            if let Some(disk) = disk() {
                disk.holders()
                    .transfer(Holder::Group(group.index), Holder::Guest(guest.id));
            }
            drop(locked);
            unroute(guest.id);
            // Taking each device's lock once ensures that none still uses the old route.
            guest.in_flight();
            locked = entry.lock();
            if let Some(group) = locked.take() {
                group.free();
            }
        }
        _ => return,
    }
    drop(locked);
    request_reconcile();
    if let Some(guest) = guest {
        guest.resume_disks(host);
    }
}
