//! Reads the state of a running board of 0.3.0. It shows the same pages as a journal's snapshot has.

use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::wire::codec::Malformed;
use cluster_proto::wire::message::PageHead;

use super::{frozen, to_current};

/// The section behind the last one of 0.3.0.
const END_SECTION: u8 = 7;

/// Gathers such pages. Their cursors have today's encoding, and are only passed back to the board.
pub struct StateReader(frozen::state::ClusterState);

impl Default for StateReader {
    fn default() -> Self {
        Self(frozen::state::ClusterState::new())
    }
}

impl StateReader {
    /// Like [`cluster_proto::client::gather`]: returns what to ask for next, or `None` when the state is whole.
    pub fn gather(&mut self, head: &PageHead, page: &[u8]) -> Option<Cursor> {
        if head.from == Cursor::START {
            *self = Self::default();
        }
        let is_read = self.0.read_page(page).is_ok() && self.0.index == head.index;
        if !is_read || head.next <= head.from {
            return Some(Cursor::START);
        }
        ((head.next.section as u8) < END_SECTION).then_some(head.next)
    }

    /// Converts the whole state, as a board will convert its journal.
    ///
    /// # Errors
    /// It makes no sense, or does not fit.
    pub fn convert<const B: usize, const G: usize, const D: usize>(
        mut self,
        state: &mut ClusterState<B, G, D>,
    ) -> Result<(), Malformed> {
        if !self.0.is_consistent() {
            return Err(Malformed::Range);
        }
        to_current::convert(&mut self.0, None, state)
    }
}
