//! Finds the boards that keep dropping out, so that they get no guests or copies for a while.
//!
//! Every node counts the fences that it sees, and names the *unsteady* boards in its heartbeats. A board that has
//! rebooted, and so forgotten its own record, learns it from there.

use super::Node;
use crate::ids::{BoardId, BoardSet, Index, Micros};
use crate::limits::{STEADY, UNSTEADY_DROPOUTS};
use crate::placement::PlacementHints;
use crate::state::types::Board;
use crate::wire::auth::Authenticator;
use crate::wire::note::Note;

/// One board's recent fences.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Dropouts {
    /// The newest fence that was seen.
    fenced_at: Index,
    /// The fences since the board last stayed in for [`STEADY`].
    count: u8,
    /// When the board was last seen to be out.
    out_at: Micros,
}

impl Dropouts {
    pub const NONE: Self = Self {
        fenced_at: Index(0),
        count: 0,
        out_at: Micros(0),
    };

    fn observe(&mut self, now: Micros, board: &Board, counts: bool) {
        let is_new = core::mem::replace(&mut self.fenced_at, board.fenced_at) < board.fenced_at;
        self.count = self.count.saturating_add((is_new && counts).into());
        if is_new || board.tenure.0 == 0 {
            self.out_at = now;
        } else if now.since(self.out_at) >= STEADY {
            self.count = 0;
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Counts the fences that were applied since the last call.
    pub(super) fn count_dropouts(&mut self) {
        // A node that is catching up applies old fences, and an operator announces maintenance by draining or
        // disarming.
        let counts = self.has_had_leader() && !self.cluster_state.disarmed;
        for (dropouts, board) in self.dropouts.iter_mut().zip(&self.cluster_state.boards) {
            match board {
                Some(it) => dropouts.observe(self.now, it, counts && !it.drained && !it.disarmed),
                None => *dropouts = Dropouts::NONE,
            }
        }
    }

    fn seen_unsteady(&self) -> BoardSet {
        let boards = (0..).map(BoardId).zip(&self.dropouts);
        let unsteady = boards.filter(|it| it.1.count >= UNSTEADY_DROPOUTS);
        unsteady.map(|it| it.0).collect()
    }

    /// Only this node's own findings are passed on, so that the reports cannot keep each other alive.
    pub(super) fn unsteady_note(&self) -> Option<Note> {
        let boards = self.seen_unsteady();
        (!boards.is_empty()).then_some(Note::Unsteady { boards })
    }

    /// The boards that keep dropping out, according to this node or any that it hears.
    pub(crate) fn unsteady_boards(&self) -> BoardSet {
        let is_news = |it: &&super::Peer| !it.unsteady.is_empty() && it.detector.is_alive(self.now);
        let reports = self.peers.iter().filter(is_news);
        reports.fold(self.seen_unsteady(), |all, peer| all | peer.unsteady)
    }

    /// Adds the unsteady boards to those that `hints` rule out, unless `fits` finds no board without them.
    pub(super) fn prefer_steady<'a>(
        &self,
        hints: PlacementHints<'a>,
        fits: impl FnOnce(PlacementHints<'a>) -> bool,
    ) -> PlacementHints<'a> {
        let away = hints.away | self.unsteady_boards();
        let steady = PlacementHints { away, ..hints };
        if away != hints.away && fits(steady) {
            steady
        } else {
            hints
        }
    }
}
