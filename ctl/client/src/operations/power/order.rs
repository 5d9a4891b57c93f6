//! The order of guests that `after` gives.

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::limits::DEPENDENCY_TIMEOUT;
use hearth_pack::FullClusterState;

use crate::cluster::words;
use crate::{ClusterView, Text};

/// Splits `guests` into waves. Each guest is in the first wave that follows all guests for which it `waits`.
fn waves(mut guests: GuestSet, waits: impl Fn(GuestId) -> GuestSet) -> Vec<GuestSet> {
    let mut waves = Vec::new();
    while !guests.is_empty() {
        let free = guests.filter(|it| (waits(it) & guests).is_empty());
        // The cluster refuses cycles, but a state that was read from a board is not checked for them.
        let wave = if free.is_empty() { guests } else { free };
        waves.push(wave);
        guests = guests - wave;
    }
    waves
}

/// The guests that have an owner, in the order in which a shutdown ends them.
pub(super) fn shutdown_waves(state: &FullClusterState) -> Vec<GuestSet> {
    waves(state.owned_guests(), |it| ending_before(state, it))
}

/// The guests that have an owner and start after `id`, directly or through others.
pub(super) fn ending_before(state: &FullClusterState, id: GuestId) -> GuestSet {
    let owned = state.owned_guests();
    owned.filter(|it| state.all_dependencies(GuestSet::of(it)).has(id))
}

/// All guests, each behind those that it starts after, and otherwise by slot.
pub(crate) fn start_order(state: &FullClusterState) -> Vec<GuestId> {
    let all = state.guests().map(|it| it.0).collect();
    let waves = waves(all, |it| state.dependencies(it));
    waves.into_iter().flat_map(GuestSet::iter).collect()
}

/// The guests' names in alphabetical order, such as "cache and db".
pub(crate) fn names(state: &FullClusterState, guests: GuestSet) -> String {
    let known = guests.iter().filter_map(|it| state.guest(it));
    let mut names: Vec<_> = known.map(|it| it.name.to_string()).collect();
    names.sort();
    words::listed(&names, "and")
}

/// Why the leader does not place a guest, if a shutdown or `after` is the reason.
pub(crate) fn why_held(view: &ClusterView, id: GuestId) -> Option<Text> {
    let state = &view.state;
    if state.is_shutting_down() {
        return super::status_line(view);
    }
    let boards = state.board_set().iter();
    let present = boards.filter(|it| state.tenure(*it).0 != 0).collect();
    let awaited = state.awaited_guests(id, present);
    (!awaited.is_empty()).then(|| {
        text!(
            "it waits for {} to run and pass any health check (`after` in its configuration), for up to {}",
            names(state, awaited),
            super::duration_text((DEPENDENCY_TIMEOUT.0 / 1_000_000) as u32)
        )
    })
}
