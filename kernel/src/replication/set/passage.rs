//! Local volumes become replicated while their guest runs, or replicated ones local: its requests go by a set from then on, or straight to the disk.
//!
//! Nothing may be under way on the one way while the other is used. So the set has no room for a moment, and the guest's devices wait as they do for a full disk. A device is served under
//! its lock, which [`in_flight`](el2_hyp::guest::Guest::in_flight) takes: what that counts is all that was begun before the way changed.

use alloc::boxed::Box;

use cluster_proto::ids::{BoardSet, Epoch};
use cluster_proto::state::types::{Replica, Replicas};
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;

use super::{Role, Set};
use crate::disk::{Holder, disk};
use crate::replication::{look_again, unroute};
use crate::{guests, info};

/// How far that is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Passage {
    /// The disk ends what the guest has given it directly.
    Joins,
    /// The disk is to say that this is the only copy, so that no other one passes for as new.
    Parts,
    /// The set ends what it has under way.
    Leaves,
}

impl Set {
    /// The cluster state has its volumes on this board alone, for the guest of that epoch. Whether that one has them of this set, and has to be given them.
    pub fn part(&mut self, epoch: Epoch) -> bool {
        let is_owner = |it: &&mut super::Known| it.epoch == epoch && it.owner == Some(it.board);
        let known = self.known.as_mut().filter(is_owner);
        let Some(known) = known.filter(|_| self.place.is_some()) else {
            return false;
        };
        let mark = self.store.mark();
        let own = Replica {
            board: known.board,
            incarnation: known.incarnation,
            name: mark.name,
        };
        known.replicas = Replicas {
            boards: BoardSet::of(own.board),
            generation: known
                .replicas
                .generation
                .max(mark.generation)
                .saturating_add(1),
            in_sync: [own].into_iter().collect(),
            ..Replicas::NONE
        };
        known.others.clear();
        known.endpoints.clear();
        self.passage = Some(Passage::Parts);
        true
    }
}

/// Goes on with the passage of a set. No lock is held.
pub fn poll(host: &impl Host, place: &Mutex<Option<Box<Set>>>) {
    let guest = place.lock().as_ref().and_then(|set| set.place);
    let guest = guest.and_then(guests::find).map(|it| &it.guest);
    let in_flight = guest.map_or(0, |it| it.in_flight());
    let mut locked = place.lock();
    let Some(set) = locked.as_mut() else { return };
    let generation = set.known.as_ref().map_or(0, |it| it.replicas.generation);
    match (set.passage, guest, &set.role) {
        (Some(Passage::Joins), ..) if set.requests.len() == in_flight => set.passage = None,
        (Some(Passage::Parts | Passage::Leaves), None, _) => {
            set.passage = None;
            set.retire();
        }
        (Some(Passage::Parts), _, Role::Owner(owner)) if owner.is_alone(generation) => {
            set.passage = Some(Passage::Leaves);
            return;
        }
        (Some(Passage::Leaves), Some(guest), Role::Owner(owner))
            if in_flight == 0 && owner.is_drained() && set.store.is_idle() =>
        {
            info!("guest {}: its volumes are on this board alone", set.guest);
            if let Some(disk) = disk() {
                disk.holders()
                    .pass(Holder::Set(set.at), Holder::Guest(guest.id));
            }
            drop(locked);
            unroute(guest.id);
            // No device has the set in hand any more when each was looked at.
            guest.in_flight();
            locked = place.lock();
            if let Some(set) = locked.take() {
                set.give_back();
            }
        }
        _ => return,
    }
    drop(locked);
    look_again();
    if let Some(guest) = guest {
        guest.resume_disks(host);
    }
}
