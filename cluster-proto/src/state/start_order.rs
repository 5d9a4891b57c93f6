//! Guests that start after others, and end before them when the cluster shuts down (`after` in the configuration).
//!
//! The order never has a cycle. How long a guest waits is the leader's business, since the state has no clock.

use super::ClusterState;
use super::events::EventKind;
use super::guest::Guest;
use super::records::{Denied, Phase, Reason, Wanted};
use crate::ids::{BoardSet, GuestId, GuestSet};
use crate::limits::DEPENDENCIES;

/// The slots of a guest's dependencies, a byte each. With a [`GuestSet`] for every guest the state would outgrow its
/// journal.
pub type DependencyList = heapless::Vec<u8, DEPENDENCIES, u8>;

/// The guests of a list.
pub(crate) fn dependency_set(list: &DependencyList) -> GuestSet {
    list.iter().map(|slot| GuestId((*slot).into())).collect()
}

/// The list of these guests; `None` if there are too many.
pub(crate) fn dependency_list(guests: GuestSet) -> Option<DependencyList> {
    const { assert!(GuestSet::SLOTS <= 1 << u8::BITS) };
    (guests.len() <= DEPENDENCIES).then(|| guests.iter().map(|it| it.0 as u8).collect())
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The guests after which `id` starts.
    #[must_use]
    pub fn dependencies(&self, id: GuestId) -> GuestSet {
        self.guest(id)
            .map_or(GuestSet::EMPTY, |it| dependency_set(&it.after))
    }

    /// The guests after which any of `guests` starts, directly or through others.
    #[must_use]
    pub fn all_dependencies(&self, guests: GuestSet) -> GuestSet {
        let (mut reached, mut new) = (GuestSet::EMPTY, guests);
        while !new.is_empty() {
            new = new
                .iter()
                .fold(reached, |all, it| all | self.dependencies(it))
                - reached;
            reached = reached | new;
        }
        reached
    }

    /// The guests that start after `id`.
    #[must_use]
    pub fn dependents(&self, id: GuestId) -> GuestSet {
        let all = self.guests().map(|it| it.0);
        all.filter(|it| self.dependencies(*it).has(id)).collect()
    }

    /// The guests that have an owner.
    #[must_use]
    pub fn owned_guests(&self) -> GuestSet {
        let owned = self.guests().filter(|it| it.2.phase != Phase::Unowned);
        owned.map(|it| it.0).collect()
    }

    /// Has `id` start after these guests.
    ///
    /// # Errors
    /// `Unknown` if one of the guests does not exist, `Invalid` if that would close a cycle, `Capacity` for more than
    /// [`DEPENDENCIES`].
    pub(crate) fn set_dependencies(&mut self, id: GuestId, after: GuestSet) -> Result<u16, Denied> {
        if after.iter().any(|it| self.guest(it).is_none()) {
            return Err(Denied::Unknown);
        }
        if (after | self.all_dependencies(after)).has(id) {
            return Err(Denied::Invalid);
        }
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        guest.after = dependency_list(after).ok_or(Denied::Capacity)?;
        Ok(id.0)
    }

    pub(super) fn change_dependencies(
        &mut self,
        id: GuestId,
        after: GuestSet,
    ) -> Result<u16, Denied> {
        self.set_dependencies(id, after)?;
        self.record_operator_event(EventKind::Revised, None, Some(id));
        Ok(id.0)
    }

    /// Has no guest start after `id` any more, because its slot becomes free.
    pub(super) fn leave_start_order(&mut self, id: GuestId) {
        for guest in self.guests_mut() {
            guest.after.retain(|slot| u16::from(*slot) != id.0);
        }
    }

    /// The dependencies that hold back the start of `id`: those that should run, and are not up. `present` are the
    /// boards that are in and have not restarted since they joined.
    ///
    /// It is empty for a guest that cannot start anyway, and for one that was running until it or its board failed.
    #[must_use]
    pub fn awaited_guests(&self, id: GuestId, present: BoardSet) -> GuestSet {
        let is_starting = |guest: &Guest| {
            (guest.wanted, guest.phase) == (Wanted::Running, Phase::Unowned)
                && self.starts_afresh(guest, present)
        };
        if self.is_shutting_down() || present.is_empty() || !self.guest(id).is_some_and(is_starting)
        {
            return GuestSet::EMPTY;
        }
        self.dependencies(id).filter(|other| {
            self.guest(other).is_some_and(|guest| {
                let runs = guest.phase == Phase::Running && present.has(guest.owner);
                guest.wanted == Wanted::Running && !(runs && self.is_healthy_backend(other))
            })
        })
    }

    /// False for a failover, and for any other start that only continues a guest's service.
    fn starts_afresh(&self, guest: &Guest, present: BoardSet) -> bool {
        match guest.cause() {
            Reason::None | Reason::Operator | Reason::PoweredOff | Reason::ShutDown => true,
            // If no board has outlasted its owner, the power has failed for all of them.
            Reason::Silent | Reason::Leaseless | Reason::Rebooted | Reason::Reformed => {
                let lost_at = self.board(guest.owner).map_or(0, |it| it.fenced_at.0);
                present.iter().all(|it| self.tenure(it).0 > lost_at)
            }
            _ => false,
        }
    }

    /// True if a guest passes the health check of every service that it is a back end of.
    fn is_healthy_backend(&self, id: GuestId) -> bool {
        self.services()
            .all(|(service, it)| it.healthy.has(id) || !self.backends(service).has(id))
    }
}
