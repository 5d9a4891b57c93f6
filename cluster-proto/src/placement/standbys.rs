//! Where the copies of protected guests are kept. They have the room that guests leave.

use super::memory::{Accounting, guests_on, used_mib};
use super::{Verdict, verdict_live};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::{BOARD_GUESTS, BOARD_STANDBYS};
use crate::state::ClusterState;

/// What a board has left, in MiB, beside its guests, the copies that it keeps, one `more`, and the images of all these;
/// none if they do not fit.
pub(super) fn free_mib_with_standbys<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
    more: Option<GuestId>,
) -> Option<u32> {
    let mut guests = guests_on(state, board);
    for id in state.standbys_on(board).chain(more) {
        guests[id.at()] = true;
    }
    let count = guests.iter().filter(|is_there| **is_there).count();
    let has = state.board(board)?.capacity.memory_mib;
    let left = has.checked_sub(used_mib(state, board, &guests, Accounting::All));
    left.filter(|_| count <= BOARD_GUESTS)
}

/// Whether a board has too little room for its guests beside the copies that it keeps of others'.
#[must_use]
pub fn is_overfull<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
) -> bool {
    free_mib_with_standbys(state, board, None).is_none()
}

/// Whether another guest would lose its standby if guest `id` came to `board`.
#[must_use]
pub fn displaces_standby<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let group = |id| state.guest(id).map_or(0, |it| it.spec.apart);
    let kept = || state.standbys_on(board).filter(|other| *other != id);
    let is_apart = |other| group(id) != 0 && group(other) == group(id);
    kept().next().is_some()
        && (kept().any(is_apart) || free_mib_with_standbys(state, board, Some(id)).is_none())
}

/// What a board would have left, in MiB, if it kept a copy of guest `id`; none if it cannot. The guest must be able to
/// go on there as it is, so its replicated volumes must be in step there.
#[must_use]
pub fn free_mib_as_standby<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Option<u32> {
    let owner = state.guest(id)?.owner;
    let kept = state.standbys_on(board).filter(|other| *other != id);
    let is_backed = |other: GuestId| other != id && state.protection_state(other).backup.is_some();
    let sent = state.owned_by(owner).filter(|other| is_backed(other.0));
    let may = owner != board
        && kept.count().max(sent.count()) < BOARD_STANDBYS
        && state.volumes_allow(id, state.protection_state(id).wanted)
        && matches!(verdict_live(state, id, board), Verdict::Fits { .. });
    may.then(|| free_mib_with_standbys(state, board, Some(id)))?
}

/// The board that is to be the standby of guest `id`: of those that can, the one with the most memory left. After one
/// that was given up, the next by number.
#[must_use]
pub fn choose_standby<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    away: BoardSet,
) -> Option<BoardId> {
    let boards = state.boards().map(|it| it.0).filter(|it| !away.has(*it));
    let fit = boards.filter_map(|board| Some((free_mib_as_standby(state, id, board)?, board)));
    let rank = |&(left, board): &(u32, BoardId)| match state.protection_state(id).lapsed_on {
        Some(failed) => u32::from(board <= failed),
        None => u32::MAX - left,
    };
    fit.min_by_key(rank).map(|(_, board)| board)
}
