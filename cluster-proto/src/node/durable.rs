//! Finds journals that have lost what their voters acknowledged, and drops them (`docs/internals/protocol.md`, section
//! 8).
//!
//! Each voter announces how far its journal is durable. The others remember that, and object when the same voter later
//! turns up with less.

use super::{Node, Sink};
use crate::ids::{BoardId, BoardSet, Index, Micros, StorageId};
use crate::limits::{DURABLE_REPEAT, DURABLE_SAVE_DELAY};
use crate::wire::auth::Authenticator;
use crate::wire::note::Note;

/// The indexes that voters have announced as durable in the present era.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Announced<const B: usize> {
    /// By board: the memory that announced, and its highest index.
    indexes: [(StorageId, Index); B],
    /// The boards whose index is not in the journal yet, and when it is to be written.
    unsaved: Option<(BoardSet, Micros)>,
    /// This voter's own last announcement, and when it is to be repeated.
    own: (Index, Micros),
}

impl<const B: usize> Announced<B> {
    pub const NONE: Self = Self {
        indexes: [(StorageId(0), Index(0)); B],
        unsaved: None,
        own: (Index(0), Micros(0)),
    };

    /// The highest index that `storage_id` on `board` has announced, if any.
    pub fn of(&self, board: BoardId, storage_id: StorageId) -> Option<Index> {
        let &(known, index) = self.indexes.get(board.at())?;
        (known == storage_id && index.0 > 0).then_some(index)
    }

    /// Records an announcement. Returns whether it is higher than those before, or by another memory.
    pub fn raise(&mut self, board: BoardId, storage_id: StorageId, index: Index) -> bool {
        let is_higher = self.of(board, storage_id) < Some(index);
        let slot = self.indexes.get_mut(board.at()).filter(|_| is_higher);
        slot.map(|slot| *slot = (storage_id, index)).is_some()
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// The announcement for the heartbeat that is being sent, if one is due.
    pub(super) fn announce_durable(&mut self) -> Option<Note> {
        let (last, repeat_at) = self.announced.own;
        let is_due = self.commit > last || self.now >= repeat_at;
        if !is_due || !self.journaled || !self.stable.is_idle() || !self.may_vote() {
            return None;
        }
        self.announced.own = (self.commit, self.now.after(DURABLE_REPEAT));
        Some(Note::Durable { index: self.commit })
    }

    /// `board` has announced `index` in the heartbeat that was just taken in.
    pub(super) fn on_durable(&mut self, board: BoardId, index: Index) {
        let seated = self
            .config
            .storage_id(board)
            .filter(|storage_id| storage_id.0 != 0);
        let Some(storage_id) = seated.filter(|storage_id| self.has_storage_id(board, *storage_id))
        else {
            return;
        };
        if self.announced.raise(board, storage_id, index) {
            let first = (BoardSet(0), self.now.after(DURABLE_SAVE_DELAY));
            let (boards, _) = self.announced.unsaved.get_or_insert(first);
            boards.set(board, true);
        }
    }

    /// Writes the announcements that have been collected for long enough.
    pub(super) fn save_announced_if_due(&mut self, out: &mut dyn Sink) {
        let due = self.announced.unsaved.take_if(|(_, at)| *at <= self.now);
        if let Some((boards, _)) = due.filter(|_| self.journaled) {
            self.persist_announced(boards, out);
        }
    }

    /// A note for each voter whose log ends below what it has announced.
    pub(super) fn behind_notes(&self) -> impl Iterator<Item = Note> {
        let announced = self.announced.indexes.iter().zip(&self.peers);
        // A board that was removed gives its own state up when the voters have none, so then nothing would be left.
        let is_member = || self.cluster_state.board(self.board).is_some();
        announced.filter_map(move |(&(storage_id, index), peer)| {
            let status = peer.status.as_ref()?;
            let is_behind =
                status.last < index && (status.era, status.memory) == (self.era, storage_id);
            (is_behind && is_member()).then_some(Note::Behind {
                memory: storage_id,
                index,
            })
        })
    }

    /// Whether a log that ends at `last` lacks an entry that a voter has announced, and that is therefore committed.
    /// Such a log must not be elected. If that voter has lost its memory since, the entry may be gone for good.
    pub(super) fn lacks_announced(&self, last: Index) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::AnnouncedIgnored) {
            return false;
        }
        self.config.members().any(|(_, board, storage_id)| {
            let has_forgotten = || {
                self.live_status(board)
                    .is_some_and(|it| it.memory != storage_id)
            };
            self.announced.of(board, storage_id) > Some(last) && !has_forgotten()
        })
    }

    /// `board` says that the log of `storage_id` once reached `index`.
    pub(super) fn on_behind(
        &mut self,
        board: BoardId,
        storage_id: StorageId,
        index: Index,
        out: &mut dyn Sink,
    ) {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::OldJournalKept) {
            return;
        }
        let status = self.peers.get(board.at()).and_then(|it| it.status.as_ref());
        let is_same_era = status.is_some_and(|status| status.era == self.era);
        if is_same_era && storage_id == self.storage_id && self.log.last() < index {
            self.drop_journal(out);
        }
    }

    /// Gives up the log and the cluster state, in the journal too, and goes on as a newcomer.
    pub(super) fn drop_journal(&mut self, out: &mut dyn Sink) {
        self.counters.journals_dropped += 1;
        self.destroy_copies(out);
        let storage_id = self.new_storage_id();
        self.reset_replicated_state(storage_id);
        self.restart_journal(out);
    }
}
