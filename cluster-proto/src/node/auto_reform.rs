//! What an automatic return needs beyond a reform (`docs/internals/protocol.md`, section 7).
//!
//! The board that remembers may have been cut off while the voter slots went to others. Its voters would then look as
//! if they had lost their memory, and it would begin a second history beside the living one.

use super::Node;
use crate::ids::{BoardId, BoardSet, Index, Micros};
use crate::state::types::Denied;
use crate::wire::auth::Authenticator;
use crate::wire::note::Note;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Why the cluster may not return around this board by itself. With `since`, only boards count that have heard what
    /// this one sent then.
    pub(super) fn auto_reform_denied(&self, since: Option<Micros>) -> Option<Denied> {
        if self.hears_a_follower() {
            Some(Denied::NotAlone)
        } else if !self.blank_with_newer_package().is_empty() {
            Some(Denied::Outdated)
        } else {
            (!self.unheard(since).is_empty()).then_some(Denied::Unaccounted)
        }
    }

    /// The boards that keep the cluster from returning around this one, if an operator's reform would be carried out.
    #[must_use]
    pub fn return_blocked_note(&self) -> Option<Note> {
        if !self.could_reform() || self.hears_a_follower() {
            return None;
        }
        let (unheard, newer) = (self.unheard(None), self.blank_with_newer_package());
        (!(unheard | newer).is_empty()).then_some(Note::ReturnBlocked { unheard, newer })
    }

    /// A board without a log tells the edition of its package.
    pub(super) fn edition_note(&self) -> Option<Note> {
        let edition = self.edition;
        (self.log.last() == Index(0) && edition > 0).then_some(Note::Edition { edition })
    }

    fn hears_a_follower(&self) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::FollowerIgnored) {
            return false;
        }
        self.live_statuses().any(|status| status.leader.is_some())
    }

    /// The boards without a voter slot that this one knows of and does not hear. Every reform needs those with a voter
    /// slot.
    fn unheard(&self, since: Option<Micros>) -> BoardSet {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::NonVotersUnheard) {
            return BoardSet(0);
        }
        // An older package may name boards that were removed since.
        let named = match self.edition > self.cluster_state.settings.edition {
            true => self.configured_boards,
            false => BoardSet(0),
        };
        let is_heard = |board: BoardId| {
            let has_echoed = |since| self.peers[board.at()].echoed >= since;
            self.live_status(board).is_some() && since.is_none_or(has_echoed)
        };
        let known = (self.known_boards() | named).without(self.board) - self.voter_boards();
        known.iter().filter(|board| !is_heard(*board)).collect()
    }

    /// The voters that have no log, and a package of a later edition than any that this board knows.
    fn blank_with_newer_package(&self) -> BoardSet {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::NewerPackageIgnored) {
            return BoardSet(0);
        }
        // The cluster state has an edition only once one was applied; until then it is that of the founders' packages.
        let known = self.cluster_state.settings.edition.max(self.edition);
        let is_newer = |board: &BoardId| {
            let is_blank = self
                .live_status(*board)
                .is_some_and(|it| it.last == Index(0));
            is_blank && self.peers[board.at()].edition > known
        };
        self.voter_boards().iter().filter(is_newer).collect()
    }
}
