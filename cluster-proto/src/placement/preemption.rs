//! Preemption: chooses the guests of lower priority that must stop so that a more important one fits.

use super::memory::{Guests, guests_on, used_mib};
use super::{hard_constraint, others_on, shares_cores};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::BOARD_GUESTS;
use crate::state::ClusterState;
use crate::state::types::{Board, Guest};

/// The board on which the fewest guests must be preempted for guest `id`, and the first of them. Ties go to a board
/// with a core for each vCPU. A guest that conflicts by anti-affinity must always leave.
pub(super) fn displace<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    away: BoardSet,
) -> Option<(BoardId, GuestId)> {
    let guest = state.guest(id)?;
    let mut best: Option<((usize, bool), BoardId, GuestId)> = None;
    for (board, _) in state.boards().filter(|(board, _)| !away.has(*board)) {
        let Ok(entry) = hard_constraint(state, id, guest, board) else {
            continue;
        };
        let Some((count, first)) = victims(state, id, guest, board, entry) else {
            continue;
        };
        let rank = (count, shares_cores(state, id, board).is_some());
        if best.is_none_or(|(least, ..)| rank < least) {
            best = Some((rank, board, first));
        }
    }
    best.map(|(_, board, first)| (board, first))
}

/// How many guests must leave `board`, lowest priority first, and the first of them; `None` if `guest` would still not
/// fit.
fn victims<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    guest: &Guest,
    board: BoardId,
    entry: &Board,
) -> Option<(usize, GuestId)> {
    let must =
        |other: &Guest| guest.settings.apart != 0 && other.settings.apart == guest.settings.apart;
    let lower = |other: &Guest| other.settings.priority < guest.settings.priority;
    let others = || state.owned_by(board).filter(move |other| other.0 != id);
    // A guest that is still migrating to the board cannot be told to leave it.
    let arrives = |other: &Guest| other.owner != board;
    let mut bound = state.bound_to(board).filter(|other| other.0 != id);
    if bound.any(|(_, _, other)| must(other) && (!lower(other) || arrives(other))) {
        return None;
    }
    let forced = others().filter(|(_, _, other)| must(other));
    let places = others_on(state, id, board);
    let mut guests = guests_on(state, board);
    guests[id.at()] = true;
    let is_enough = |guests: &Guests<G>, gone: usize| {
        used_mib(state, board, guests) <= entry.capacity.memory_mib
            && places.saturating_sub(gone) < BOARD_GUESTS
    };
    // All victims shut down at the same time, so one that has not been asked yet goes first.
    let next = |first: Option<GuestId>, victim| match first {
        Some(first) if !state.is_about_to_stop(first) => Some(first),
        _ => Some(victim),
    };
    let (mut count, mut first) = (0, None);
    for (other_id, _, _) in forced {
        guests[other_id.at()] = false;
        count += 1;
        first = next(first, other_id);
    }
    while !is_enough(&guests, count) {
        let (victim, ..) = others()
            .filter(|(other_id, _, other)| guests[other_id.at()] && lower(other))
            .min_by_key(|(_, _, other)| other.settings.priority)?;
        guests[victim.at()] = false;
        count += 1;
        first = next(first, victim);
    }
    Some((count, first?))
}
