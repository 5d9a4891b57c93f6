//! Local volumes become replicated while their guest runs, or replicated ones local: its requests go by a set from then
//! on, or straight to the disk.
//!
//! Nothing may be under way on the one way while the other is used. So the set has no room for a moment, and the
//! guest's devices wait as they do for a full disk. A device is served under its lock, which
//! [`in_flight`](el2_hyp::guest::Guest::in_flight) takes: what that counts is all that was begun before the way
//! changed.

use alloc::boxed::Box;

use cluster_proto::ids::{BoardSet, Epoch};
use cluster_proto::state::types::{Replica, Replicas};
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;

use super::{ReplicaGroup, Role};
use crate::disk::{Holder, disk};
use crate::replication::{request_reconcile, unroute};
use crate::{guests, info};

/// How far that is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Conversion {
    /// The disk ends what the guest has given it directly.
    ToReplicated,
    /// The disk is to say that this is the only copy, so that no other one passes for as new.
    RecordingSoleCopy,
    /// The set ends what it has under way.
    ToLocal,
}

impl ReplicaGroup {
    /// The cluster state has its volumes on this board alone, for the guest of that epoch. Whether that one has them of
    /// this set, and has to be given them.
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

/// Goes on with the passage of a set. No lock is held.
pub fn poll(host: &impl Host, entry: &Mutex<Option<Box<ReplicaGroup>>>) {
    let guest = entry.lock().as_ref().and_then(|group| group.guest_slot);
    let guest = guest.and_then(guests::find).map(|it| &it.guest);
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
            // No device has the set in hand any more when each was looked at.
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
