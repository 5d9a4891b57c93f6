//! Finds the guests of a cluster state that correspond to `[[guest]]` tables.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Guest;
use hearth_pack::FullClusterState;

pub use hearth_pack::is_independent;

/// The [independent](is_independent) guest of that name.
pub fn find_guest<'a>(state: &'a FullClusterState, name: &str) -> Option<(GuestId, &'a Guest)> {
    let mut guests = state.guests().filter(|it| is_independent(state, it.0));
    let found = guests.find(|it| it.2.name == name)?;
    Some((found.0, found.2))
}
