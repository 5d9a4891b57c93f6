//! Places the standbys of protected guests. Standbys only get the memory that running guests leave free.

use super::memory::{guests_on, used_mib};
use super::{Verdict, verdict_live};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::{BOARD_GUESTS, BOARD_STANDBYS};
use crate::state::ClusterState;

/// The free memory of `board` in MiB with its guests, its standbys, one `more` guest, and all their images; `None` if
/// they do not fit.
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
    let left = has.checked_sub(used_mib(state, board, &guests));
    left.filter(|_| count <= BOARD_GUESTS)
}

/// True if the guests and the standbys on `board` do not fit together.
#[must_use]
pub fn is_overfull<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
) -> bool {
    free_mib_with_standbys(state, board, None).is_none()
}

/// True if placing guest `id` on `board` would evict another guest's standby.
#[must_use]
pub fn displaces_standby<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let group = |id| state.guest(id).map_or(0, |it| it.settings.apart);
    let kept = || state.standbys_on(board).filter(|other| *other != id);
    let is_apart = |other| group(id) != 0 && group(other) == group(id);
    kept().next().is_some()
        && (kept().any(is_apart) || free_mib_with_standbys(state, board, Some(id)).is_none())
}

/// The free memory of `board` in MiB if it were the standby of guest `id`; `None` if it cannot be. The guest must be
/// able to resume there, so its replicated volumes must be in sync there.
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
        && state
            .protection_state(id)
            .wanted
            .suits(state.definition(id))
        && matches!(verdict_live(state, id, board), Verdict::Fits { .. });
    may.then(|| free_mib_with_standbys(state, board, Some(id)))?
}

/// Chooses the eligible board with the most free memory as the standby of guest `id`. After a standby was dropped, the
/// boards are tried in turn.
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
