//! Gives a group the role that the cluster state assigns, but only after the disk has finished the old role's requests.
//!
//! The position in the stream of writes survives the switch, so a new owner can tell which followers need a resync.

use alloc::boxed::Box;

use cluster_proto::ids::{BoardSet, Epoch, Micros};
use cluster_proto::replication::Position;
use cluster_proto::replication::follower::Follower;
use cluster_proto::replication::owner::{Owner, Setup};
use cluster_proto::state::types::{Replica, Replicas};

use super::{
    ClusterView, GroupEvent, GroupHost, Keeping, ReplicaGroup, Requests, Role, Store,
    random_replica_id,
};

impl<S: Store> ReplicaGroup<S> {
    /// Updates the view. In a new era, epochs may start over and the replicas' positions are unknown.
    pub fn set_view(&mut self, view: ClusterView) {
        self.has_era_changed |= self
            .view
            .as_ref()
            .is_some_and(|it| it.local.era != view.local.era);
        // A new owner would fail the requests that the frozen guest has in flight.
        if self.owned_epoch() == Some(self.epoch)
            && self.view.as_ref().is_some_and(|it| view.resumes(it))
            && let Role::Owner(owner) = &mut self.role
        {
            owner.continue_in_next_epoch();
            self.epoch = view.epoch;
        }
        self.follow_keeper(&view);
        (self.view, self.dismissal) = (Some(view), None);
    }

    /// Prepares for the requests of a guest that is on this board now. Returns false if there is no memory.
    #[cold]
    pub fn attach(&mut self) -> bool {
        if !self.is_attached && self.store.acquire_ring() {
            self.requests = Requests::new(self.store.sizes().len());
            (self.is_attached, self.keeping) = (true, Keeping::No);
        }
        self.is_attached
    }

    /// Undoes [`attach`](Self::attach). The guest must have no request in flight.
    #[cold]
    pub fn detach(&mut self) {
        self.requests = Requests::default();
        self.is_attached = false;
    }

    /// Winds the group down, because the cluster state no longer has this replica.
    pub fn retire(&mut self) {
        (self.is_retired, self.dismissal) = (true, None);
    }

    /// Retires the group unless a guest uses it, and returns true if it is retired. A group whose disk has failed
    /// stays, because its replacement would not know of the failure. So does a member of the in-sync set whose
    /// acknowledged writes wait for space.
    pub fn release(&mut self) -> bool {
        self.is_retired |= !(self.is_attached || self.has_disk_failed() || self.is_full_member());
        self.is_retired
    }

    /// Retires a group whose disk has failed, so that a new one can take its place. That has to wait while another
    /// board's guest counts on this replica: it could migrate here, and would find writes missing.
    pub(crate) fn retire_failed(&mut self) {
        let is_counted_on = self.view.as_ref().is_some_and(|it| {
            it.owner.is_some() && !it.is_owned_here() && it.replicas.on(it.local.board).is_some()
        });
        self.is_retired |= !self.is_attached && !is_counted_on;
    }

    /// Tells a new group that its disk may have lost unflushed writes since the boot.
    pub(crate) fn note_disk_recovery(&mut self) {
        self.has_disk_recovered = true;
    }

    /// Returns true if this replica is in the in-sync set, and its writes wait for space.
    pub fn is_full_member(&self) -> bool {
        let view = self.view.as_ref();
        self.is_full() && view.is_some_and(|it| it.replicas.on(it.local.board).is_some())
    }

    /// Returns true if the guest has started or its set has changed by that view, and another copy can be asked.
    pub fn gains_a_copy(&self, view: &ClusterView) -> bool {
        let is_same = |it: &ClusterView| {
            (it.epoch, it.writer()) == (view.epoch, view.writer())
                && it.replicas.members() == view.replicas.members()
        };
        view.writer().is_some()
            && view.replicas.in_sync.len() > 1
            && !self.view.as_ref().is_some_and(is_same)
    }

    /// Returns true if any board runs the guest, by the last view.
    pub fn has_owner(&self) -> bool {
        self.view.as_ref().is_some_and(|it| it.owner.is_some())
    }

    /// Returns true if the guest's owner or keeper has ended by that view, so that no more writes will come.
    pub(crate) fn loses_writer(&self, view: &ClusterView) -> bool {
        view.writer().is_none() && self.view.as_ref().is_some_and(|it| it.writer().is_some())
    }

    /// Returns true if the group is winding down.
    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Returns true if the group has wound down, and can be dropped.
    pub fn has_ended(&self) -> bool {
        self.is_retired && matches!(self.role, Role::None) && !self.is_attached && self.is_idle()
    }

    /// Has the owner record a newer generation with this as the only replica, so that no other copy can pass for
    /// current. Returns false if the guest is not using this group in that epoch.
    #[cold]
    pub fn declare_sole_copy(&mut self, epoch: Epoch) -> bool {
        let view = self
            .view
            .as_mut()
            .filter(|it| it.epoch == epoch && it.is_owned_here());
        let Some(view) = view.filter(|_| self.is_attached) else {
            return false;
        };
        let metadata = self.store.metadata();
        let own = Replica {
            board: view.local.board,
            incarnation: view.local.incarnation,
            name: metadata.name,
        };
        let newest = view.replicas.generation.max(metadata.generation);
        view.replicas = Replicas {
            boards: BoardSet::of(own.board),
            generation: newest.saturating_add(1),
            in_sync: [own].into_iter().collect(),
            ..Replicas::NONE
        };
        view.others.clear();
        true
    }

    /// Returns true once [`declare_sole_copy`](Self::declare_sole_copy) is on the disk.
    pub fn is_sole_copy(&self) -> bool {
        let owner = self.owner().zip(self.view.as_ref());
        owner.is_some_and(|(owner, view)| owner.is_alone(view.replicas.generation))
    }

    /// The view, if the group may have a role in it.
    fn current_view(&self) -> Option<&ClusterView> {
        self.view
            .as_ref()
            .filter(|_| !self.is_retired && !self.has_era_changed)
    }

    /// The epoch in which the group has to be the owner.
    pub(super) fn owned_epoch(&self) -> Option<Epoch> {
        let view = self
            .current_view()
            .filter(|it| it.is_owned_here() && self.is_attached || self.keeping == Keeping::Begun);
        view.map(|it| it.epoch)
    }

    pub(super) fn must_stop_following(&self) -> bool {
        self.current_view().is_none() || self.owned_epoch().is_some()
    }

    #[inline]
    pub(super) fn update_role(&mut self, now: Micros, host: &mut impl GroupHost) {
        let must_change = match self.role {
            Role::Owner(_) => self.owned_epoch() != Some(self.epoch),
            Role::Follower(_) => self.must_stop_following(),
            Role::None => true,
        };
        if must_change && self.end_role() {
            self.begin_role(now, host);
        }
    }

    /// Returns false while the role still has requests.
    #[cold]
    fn end_role(&mut self) -> bool {
        match &mut self.role {
            Role::Owner(owner) => {
                owner.close();
                if !owner.is_drained() {
                    return false;
                }
                self.position = match self.has_disk_failed || owner.assumes_restart() {
                    true => Position::UNKNOWN,
                    false => owner.position(),
                };
                self.requests.lose_owner();
            }
            Role::Follower(follower) => {
                follower.end();
                if follower.is_full() && (self.is_retired || self.has_era_changed) {
                    follower.abandon();
                }
                if !follower.is_drained() {
                    return false;
                }
                self.position = follower.position();
                // A resync has rewritten whatever an earlier failure lost.
                self.has_disk_failed &= !follower.was_resynced();
                self.has_disk_failed |= follower.has_failed();
            }
            Role::None => {}
        }
        self.role = Role::None;
        if self.is_changing() {
            self.poll_change();
        }
        true
    }

    #[cold]
    #[inline(never)]
    fn begin_role(&mut self, now: Micros, host: &mut impl GroupHost) {
        if core::mem::take(&mut self.has_era_changed) {
            (self.epoch, self.position, self.stream) = (Epoch(0), Position::UNKNOWN, None);
            // The next poll takes a role in the new era.
            return;
        }
        let Some(view) = self.current_view() else {
            return;
        };
        let (board, incarnation) = (view.local.board, view.local.incarnation);
        let is_kept = view.is_kept;
        let (sizes, metadata) = (self.store.sizes(), self.store.metadata());
        let is_keeper = self.keeping == Keeping::Begun;
        self.store.begin_role(self.owned_epoch().is_some());
        match self.owned_epoch() {
            // The attached guest may be an earlier instance that is still stopping. The new epoch is for the next one.
            Some(epoch) if epoch > self.epoch && (is_keeper || !host.is_guest_gone()) => {
                self.epoch = epoch;
                if !is_kept {
                    self.began_failed = self.has_disk_failed;
                }
                (self.has_reported_failure, self.has_reported_overruling) = (false, false);
                let setup = Setup {
                    board,
                    incarnation,
                    epoch,
                    mark: metadata,
                    joining_generation: self.store.joining_generation(),
                    position: self.position,
                    name: random_replica_id(host),
                    has_failed: self.has_disk_failed,
                };
                let mut owner = boxed(|| Owner::new(setup, &sizes, now));
                owner.mutate(self.fault);
                owner.set_lap_chunks(host.lap_chunks());
                if is_keeper {
                    owner.become_keeper();
                }
                // The position is known after a resync, or once an owner has had its set committed.
                if self.has_disk_recovered && self.position == Position::UNKNOWN {
                    owner.assume_restart();
                }
                self.role = Role::Owner(owner);
                host.report(GroupEvent::BecameOwner);
            }
            Some(_) => {}
            None => {
                let mut follower =
                    boxed(|| Follower::new(incarnation, &sizes, metadata, self.position));
                follower.mutate(self.fault);
                self.role = Role::Follower(follower);
            }
        }
    }
}

/// A role takes a fifth of the stack. Allocating first, in a frame of its own, lets it be built in place.
#[inline(never)]
fn boxed<T>(build: impl FnOnce() -> T) -> Box<T> {
    Box::write(Box::new_uninit(), build())
}
