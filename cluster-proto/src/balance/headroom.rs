//! Whether a board has as much for a guest as that needs: what it is sure of even when all others are busy, or what
//! they leave as things are.

use super::{Balancer, Rule};
use crate::contention::{SLIGHT, contention_by};
use crate::ids::{BoardId, GuestId, Micros};
use crate::shares::{is_guaranteed, keeps_promises, share_of};
use crate::state::ClusterState;
use crate::state::types::Share;

impl<const B: usize, const G: usize> Balancer<B, G> {
    /// Whether guest `id` could have that cap on `board`, and nobody there would have less than it was promised.
    #[must_use]
    pub fn has_headroom<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        (id, cap): (GuestId, u16),
        board: BoardId,
    ) -> bool {
        let share = Share {
            cap,
            ..share_of(state, id)
        };
        let is_kept = keeps_promises(state, id, share, board) || !self.obeys(Rule::Caps);
        is_kept
            && (is_guaranteed(state, id, share, board)
                || self.leaves_headroom(now, state, (id, cap), board))
    }

    /// Whether the others on `board` want so little now that a guest with that cap would hardly wait for a core. A
    /// board to which it would have to move for that has to be so usually, too: where it is, it costs nothing if they
    /// change their minds.
    fn leaves_headroom<const D: usize>(
        &self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        (id, cap): (GuestId, u16),
        board: BoardId,
    ) -> bool {
        let is_there = state.guest(id).is_some_and(|it| it.owner == board);
        let averages = if is_there { 0..1 } else { 0..2 };
        let leaves = |average: usize| {
            let wants = |other: GuestId| match other == id {
                true => u32::from(cap) * 10,
                false => self.wanted(other, average),
            };
            contention_by(state, id, board, wants) <= SLIGHT
        };
        self.has_fresh_report(now, board) && averages.into_iter().all(leaves)
    }

    /// How busy `board` would be with guest `id` there, if that used all of this cap: thousandths of its cores.
    pub(super) fn busy_with<const D: usize>(
        &self,
        state: &ClusterState<B, G, D>,
        (id, cap): (GuestId, u16),
        board: BoardId,
    ) -> u32 {
        let others = state.bound_to(board).map(|it| it.0);
        let others = others.filter(|other| *other != id);
        let wants = others.map(|other| self.wanted(other, 0));
        let cores = state.board(board).map_or(0, |it| it.capacity.cores);
        (wants.sum::<u32>() + u32::from(cap) * 10) / u32::from(cores.max(1))
    }
}
