//! Soft anti-affinity: a group's members, and guests with the same `prefer_apart`, avoid each other's boards.

use super::{PlacementHints, choose_live_except, displaces_standby, shares_cores};
use crate::ids::{BoardId, GuestId, GuestSet};
use crate::shares::keeps_caps;
use crate::state::ClusterState;
use crate::state::records::Reason;

/// After this many failed migrations a guest is left on its crowded board.
const MAX_ATTEMPTS: u8 = 3;

/// How much company a guest has on a board that it would rather not have. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Crowding {
    /// Such guests that will stay.
    pub staying: usize,
    /// Members of its group that are retiring, or that a roll will remove.
    pub leaving: usize,
}

/// The guests on `board`, or on their way there, from which guest `id` prefers to be apart.
#[must_use]
pub fn unwanted_neighbours<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> GuestSet {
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
#[must_use]
pub(crate) fn crowding<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Crowding {
    let all = unwanted_neighbours(state, id, board);
    let staying = state
        .groups()
        .fold(all, |left, it| left - it.1.retiring - it.1.replacing);
    Crowding {
        staying: staying.len(),
        leaving: (all - staying).len(),
    }
}

/// True if migrating to `board` would put guest `id` with more unwanted neighbours than it has.
#[must_use]
pub fn is_more_crowded<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let guest = state.guest(id);
    guest.is_some_and(|it| crowding(state, id, board) > crowding(state, id, it.owner))
}

/// The board to which guest `id` should migrate to have fewer unwanted neighbours, if that costs nobody anything.
///
/// Every such migration lowers the number of pairs that share a board, and the balancer never raises it, so they end.
#[must_use]
pub fn less_crowded_board<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    avoid: PlacementHints<'_>,
) -> Option<BoardId> {
    let guest = state
        .guest(id)
        .filter(|it| it.is_settled() && it.stays < MAX_ATTEMPTS)?;
    let here = crowding(state, id, guest.owner).staying;
    let group = state.group_of(id).and_then(|it| state.group(it));
    let is_changing = group.is_some_and(|it| it.is_rolling() || !it.retiring.is_empty());
    if here == 0 || is_changing || state.is_to_stay(id) || state.is_protected(id) {
        return None;
    }
    // What an operator has put together stays together.
    let together = unwanted_neighbours(state, id, guest.owner) | GuestSet::of(id);
    if together
        .iter()
        .filter_map(|it| state.guest(it))
        .any(|it| it.reason == Reason::Operator)
    {
        return None;
    }
    choose_live_except(state, id, avoid).filter(|&to| {
        crowding(state, id, to).staying < here
            && !displaces_standby(state, id, to)
            && shares_cores(state, id, to).is_none()
            && keeps_caps(state, id, to)
    })
}
