//! Finds the guests of a cluster state that correspond to `[[guest]]` tables.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Guest;
use hearth_pack::FullClusterState;

/// True if a guest could be a `[[guest]]`: it is neither part of a group nor another guest's pending successor.
pub fn is_standalone(state: &FullClusterState, id: GuestId) -> bool {
    !state.is_successor(id) && !state.is_template(id) && state.group_of(id).is_none()
}

/// The [standalone](is_standalone) guest of that name.
pub fn find_guest<'a>(state: &'a FullClusterState, name: &str) -> Option<(GuestId, &'a Guest)> {
    let mut guests = state.guests().filter(|it| is_standalone(state, it.0));
    let found = guests.find(|it| it.2.spec.name == name)?;
    Some((found.0, found.2))
}
