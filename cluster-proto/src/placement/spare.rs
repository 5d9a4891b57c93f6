//! Whether the cluster has room for the loss of any board, for one more guest, or for services.

use core::cmp::Reverse;

use super::memory::{free_mib, guests_on, used_mib};
use super::standbys::free_mib_with_standbys;
use super::{Verdict, anti_affinity_conflict, fits_except, hard_constraint, verdict};
use crate::ids::{BoardId, BoardSet, GuestId, GuestSet};
use crate::limits::{BOARD_GUESTS, SERVICE_MEMORY_MIB};
use crate::state::ClusterState;
use crate::state::records::{Phase, Wanted};

/// The first board whose loss the others could not absorb, by placing its guests one after another in order of
/// priority; nothing when there is none (N+1).
#[must_use]
pub fn missing_spare<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
) -> Option<BoardId> {
    state
        .boards()
        .filter(|(_, entry)| entry.tenure.0 != 0)
        .map(|(board, _)| board)
        .find(|&lost| !absorbs(state, lost))
}

/// Whether the guests of `lost` fit on the other boards, leaving those of lower priority and company aside: a first-fit
/// estimate.
#[must_use]
pub fn absorbs<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    lost: BoardId,
) -> bool {
    failover_targets(state, lost).all(|(_, target)| target.is_some())
}

/// Where each guest of `lost` that should run would go by that estimate, in the order of placement; `None` for one
/// that fits nowhere.
pub fn failover_targets<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    lost: BoardId,
) -> impl Iterator<Item = (GuestId, Option<BoardId>)> {
    let mut goes: [Option<BoardId>; G] = [None; G];
    let mut is_done = [false; G];
    core::iter::from_fn(move || {
        let (id, _, _) = state
            .owned_by(lost)
            .filter(|(id, _, guest)| !is_done[id.at()] && guest.wanted == Wanted::Running)
            .max_by_key(|(id, _, guest)| {
                (guest.settings.priority, state.definition(*id).memory_mib)
            })?;
        let room = state.boards().find(|&(board, entry)| {
            let mut guests = guests_on(state, board);
            for (at, _) in goes.iter().enumerate().filter(|it| *it.1 == Some(board)) {
                guests[at] = true;
            }
            guests[id.at()] = true;
            board != lost
                && matches!(verdict(state, id, board), Verdict::Fits { .. })
                && guests.iter().filter(|is_there| **is_there).count() <= BOARD_GUESTS
                && used_mib(state, board, &guests) <= entry.capacity.memory_mib
        });
        (goes[id.at()], is_done[id.at()]) = (room.map(|it| it.0), true);
        Some((id, goes[id.at()]))
    })
}

/// Those of a fenced board's `guests` that fit on other boards together, without preemption.
///
/// This runs while a fence is applied, so it tries only the emptiest suitable board for each guest, in the leader's
/// order. The leader searches further for the guests that this leaves out.
#[inline(never)]
pub(crate) fn guests_with_room<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    mut guests: GuestSet,
) -> GuestSet {
    let mut fitting = GuestSet::EMPTY;
    if guests.is_empty() {
        return fitting;
    }
    let mut rooms = [Room::default(); B];
    for (board, _) in state.boards().filter(|it| it.1.tenure.0 != 0) {
        let room = &mut rooms[board.at()];
        room.free_mib = free_mib(state, board);
        room.slots = BOARD_GUESTS.saturating_sub(state.bound_to(board).count());
    }
    let known = |id| Some((id, state.guest(id)?));
    while let Some((id, guest)) = guests
        .iter()
        .filter_map(known)
        .min_by_key(|it| Reverse(it.1.settings.priority))
    {
        guests.set(id, false);
        let left_mib = |board: &BoardId| rooms[board.at()].free_mib - rooms[board.at()].claimed_mib;
        let suits = |board: &BoardId| {
            rooms[board.at()].slots > 0
                && state.definition_on(id, *board).memory_mib <= left_mib(board)
                && hard_constraint(state, id, guest, *board).is_ok()
                && anti_affinity_conflict(state, id, *board).is_none()
        };
        let emptiest = state
            .in_sync(id)
            .iter()
            .filter(suits)
            .min_by_key(|it| Reverse(left_mib(it)));
        if let Some(board) = emptiest
            && let Verdict::Fits { left } = verdict(state, id, board)
            && left >= rooms[board.at()].claimed_mib
        {
            let room = &mut rooms[board.at()];
            room.claimed_mib += room.free_mib.saturating_sub(left);
            room.slots -= 1;
            fitting.set(id, true);
        }
    }
    fitting
}

/// What a board has left for further guests.
#[derive(Clone, Copy, Default)]
struct Room {
    free_mib: u32,
    /// The part of the free memory that earlier guests will take.
    claimed_mib: u32,
    slots: usize,
}

/// True if some board can run guest `id` without displacing another.
pub(crate) fn fits_somewhere<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> bool {
    fits_except(state, id, BoardSet(0))
}

/// True if the board of `leaving` can run guest `id` once `leaving` is gone.
pub(crate) fn fits_instead_of<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    leaving: GuestId,
) -> bool {
    let owned = state.guest(leaving).filter(|it| it.phase != Phase::Unowned);
    let Some((guest, board)) = state.guest(id).zip(owned.map(|it| it.owner)) else {
        return false;
    };
    let mut guests = guests_on(state, board);
    (guests[leaving.at()], guests[id.at()]) = (false, true);
    let needed = used_mib(state, board, &guests);
    anti_affinity_conflict(state, id, board).is_none_or(|other| other == leaving)
        && hard_constraint(state, id, guest, board).is_ok_and(|it| needed <= it.capacity.memory_mib)
}

/// A board that could not take the memory for the cluster's first service beside its guests and standbys.
#[must_use]
pub fn lacks_service_memory<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
) -> Option<BoardId> {
    if state.has_services() {
        return None;
    }
    let mut boards = state
        .boards()
        .filter(|it| it.1.tenure.0 != 0)
        .map(|it| it.0);
    boards.find(|board| {
        free_mib_with_standbys(state, *board, None).is_none_or(|left| left < SERVICE_MEMORY_MIB)
    })
}
