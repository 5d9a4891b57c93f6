//! Soft anti-affinity: a group's members, and guests with the same `prefer_apart`, avoid each other's boards.

use cluster_proto::ids::{BoardId, GuestId, GuestSet};

use crate::journal::frozen::state::ClusterState;

/// How much company a guest has on a board that it would rather not have. Less is better.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Crowding {
    pub staying: usize,
    pub leaving: usize,
}

/// The guests on `board`, or on their way there, from which guest `id` prefers to be apart.
pub fn unwanted_neighbours(state: &ClusterState, id: GuestId, board: BoardId) -> GuestSet {
    let group = state.group_of(id).and_then(|it| state.group(it));
    let set = state.prefer_apart(id);
    if group.is_none() && set == 0 {
        return GuestSet::EMPTY;
    }
    let is_peer = |other| {
        group.is_some_and(|it| it.members.has(other))
            || (set != 0 && state.prefer_apart(other) == set)
    };
    let there = state.bound_to(board).map(|it| it.0);
    there
        .filter(|other| *other != id && is_peer(*other))
        .collect()
}

/// How crowded `board` is for guest `id`.
pub(crate) fn crowding(state: &ClusterState, id: GuestId, board: BoardId) -> Crowding {
    if !state.is_version_7() {
        return Crowding::default();
    }
    let all = unwanted_neighbours(state, id, board);
    let staying = state
        .groups()
        .fold(all, |left, it| left - it.1.retiring - it.1.replacing);
    Crowding {
        staying: staying.len(),
        leaving: (all - staying).len(),
    }
}
