//! Frees a slot for a guest whose boards all run as many guests as they can.
//!
//! Replicas tie a guest to two or three boards. When a nearly full cluster starts, the boards that are up first take
//! guests that could also run on later ones, and so shut out others that cannot.

use heapless::Deque;

use super::{Verdict, free_mib, verdict, verdict_live};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::BOARD_GUESTS;
use crate::state::ClusterState;

/// The next live migration, as guest and destination, on the shortest chain that frees a slot for a waiting guest. The
/// boards in `away` take no part. Each migration brings a free slot one board closer, so repeating this ends.
#[must_use]
pub fn make_way<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    away: BoardSet,
) -> Option<(GuestId, BoardId)> {
    let is_full = |board: &BoardId| state.bound_to(*board).count() >= BOARD_GUESTS;
    let shuts_out = |board: &BoardId| {
        state.guests().any(|(id, _, guest)| {
            // One that keeps failing would start a chain each time.
            guest.failures == 0
                && state.needs_board(id)
                && state.replicas(id).is_some_and(|it| it.boards.has(*board))
                && verdict(state, id, *board) == Verdict::Full
                && state.definition_on(id, *board).memory_mib <= free_mib(state, *board)
        })
    };
    let mut queue = Deque::<BoardId, B>::new();
    queue.extend(
        (state.board_set() - away)
            .iter()
            .filter(is_full)
            .filter(shuts_out),
    );
    let mut seen = away | queue.iter().copied().collect();
    while let Some(from) = queue.pop_front() {
        let movable = state.owned_by(from).filter(|it| {
            it.2.is_settled()
                && it.2.stays == 0
                && !state.is_to_stay(it.0)
                && !state.is_protected(it.0)
        });
        for (id, ..) in movable {
            for to in (state.in_sync(id) - seen).iter() {
                match verdict_live(state, id, to) {
                    Verdict::Fits { .. } => return Some((id, to)),
                    Verdict::Full => {
                        seen.set(to, true);
                        queue.extend([to]);
                    }
                    _ => {}
                }
            }
        }
    }
    None
}
