//! Guests that start after others, and end before them when the cluster shuts down (`after` in the configuration).

use cluster_proto::ids::{GuestId, GuestSet};

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Phase};
use crate::journal::frozen::limits::DEPENDENCIES;

/// The slots of a guest's dependencies, a byte each. With a `GuestSet` for every guest the state would outgrow its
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

impl ClusterState {
    /// The guests after which `id` starts.
    pub fn dependencies(&self, id: GuestId) -> GuestSet {
        self.options
            .get(id.at())
            .map_or(GuestSet::EMPTY, |it| dependency_set(&it.after))
    }

    /// The guests after which any of `guests` starts, directly or through others.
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

    /// The guests that have an owner.
    pub fn owned_guests(&self) -> GuestSet {
        let owned = self.guests().filter(|it| it.2.phase != Phase::Unowned);
        owned.map(|it| it.0).collect()
    }

    /// Has `id` start after these guests.
    pub(crate) fn set_dependencies(&mut self, id: GuestId, after: GuestSet) -> Result<u16, Denied> {
        if after.iter().any(|it| self.guest(it).is_none()) {
            return Err(Denied::Unknown);
        }
        if (after | self.all_dependencies(after)).has(id) {
            return Err(Denied::Invalid);
        }
        self.options_mut(id)?.after = dependency_list(after).ok_or(Denied::Capacity)?;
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
        for options in &mut self.options {
            options.after.retain(|slot| u16::from(*slot) != id.0);
        }
    }
}
