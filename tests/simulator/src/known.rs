//! What a board knows of its cluster's history.

use cluster_proto::ids::{BoardId, Era, Index, StorageId, Term};
use cluster_proto::node::Node;
use cluster_proto::state::types::Membership;
use cluster_proto::wire::auth::Authenticator;

/// How far a board's log goes, and whom it names as voters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Known {
    pub board: BoardId,
    pub memory: StorageId,
    pub era: Era,
    pub log_end: (Term, Index),
    pub membership: Membership,
}

impl Known {
    pub fn of<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>(
        node: &Node<A, B, G, D, L>,
    ) -> Self {
        Self {
            board: node.board(),
            memory: node.storage_id(),
            era: node.era(),
            log_end: node.log_end(),
            membership: *node.config(),
        }
    }

    /// Whether this board votes, and knows more than one that begins a new history and knows it for a voter: what was
    /// agreed may be lost by that.
    pub fn outdoes(&self, founder: &Self) -> bool {
        let knows = self.log_end.1.0 > 0;
        let votes = self.membership.votes(self.board, self.memory);
        let is_known = founder.membership.storage_id(self.board).is_some();
        knows && votes && is_known && (self.era, self.log_end) > (founder.era, founder.log_end)
    }
}
