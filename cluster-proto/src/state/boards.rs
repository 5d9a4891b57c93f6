//! Boards that come to a cluster while it runs, and boards that leave it for good.

use super::ClusterState;
use super::events::EventKind;
use super::images::Image;
use super::records::{Board, Denied, Digest, NO_NUMBER, Name};
use crate::ids::{BoardId, BoardSet};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Makes a board or witness known, or gives it another name. `edition` is that of the description that names it:
    /// one that was removed since then stays outside.
    pub(super) fn add_board(
        &mut self,
        board: BoardId,
        name: &Name,
        witness: bool,
        edition: u32,
    ) -> Result<u16, Denied> {
        if name.is_empty() || board.at() >= B {
            return Err(Denied::Invalid);
        }
        if self
            .boards()
            .any(|(id, it)| id != board && it.name == *name)
        {
            return Err(Denied::Taken);
        }
        match self.boards[board.at()].as_mut() {
            Some(known) if known.witness != witness => return Err(Denied::Taken),
            Some(known) if known.name == *name => return Ok(NO_NUMBER),
            Some(known) => known.name = name.clone(),
            None if edition < self.settings.edition => return Err(Denied::Outdated),
            None => {
                self.boards[board.at()] = Some(Board::new(name.clone(), false, witness));
            }
        }
        self.record_operator_event(EventKind::Admitted, Some(board), None);
        Ok(NO_NUMBER)
    }

    /// Removes a board that runs no guest and keeps no guest's volume. Its tenure ends with it, and so does the wait of
    /// its guests if it is fenced. The cluster forgets its copies of kept volumes.
    pub(super) fn remove_board(&mut self, board: BoardId) -> Result<u16, Denied> {
        self.board(board).ok_or(Denied::Unknown)?;
        if self.bound_to(board).any(|it| !self.awaits_board(it.0)) {
            return Err(Denied::Running);
        }
        if self.all_volumes().any(|it| self.boards_of(it).has(board)) {
            return Err(Denied::LocalVolume);
        }
        if self.boards().count() == 1
            || self
                .guests()
                .any(|it| it.2.settings.allowed.0 == board.bit())
        {
            return Err(Denied::NoBoard);
        }
        let needed = |digest: &Digest| {
            let mut definitions = self.all_definitions();
            definitions.any(|it| it.1.images().any(|it| it == digest))
        };
        // Another board fetches what a drained one alone has.
        let is_only = |image: &Image| image.holders().0 == board.bit() && needed(&image.digest);
        if self.images.iter().any(is_only) {
            return Err(Denied::Busy);
        }
        // Its lease outlasts this entry, so it has to hand its addresses over first. Draining it does that.
        if self.may_be_announcing(board) {
            return Err(Denied::Busy);
        }
        self.end_wait_for_removed_board(board);
        self.record_operator_event(EventKind::Dismissed, Some(board), None);
        for guest in self.guests_mut() {
            guest.settings.allowed.set(board, false);
        }
        self.images.remove_holder(board);
        self.lose_copies(BoardSet::of(board), |_| true);
        self.boards[board.at()] = None;
        Ok(NO_NUMBER)
    }
}
