//! How a node takes part when it cannot simply replay its journal (`docs/internals/conversion.md`).
//!
//! Only a node whose disk is blank may help to found a cluster. Any other would replace a cluster that still exists.

use super::{JournalError, Node, Recovered};
use crate::ids::{Era, StorageId};
use crate::state::ClusterState;
use crate::wire::auth::Authenticator;

/// What a node may do, given its journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Participation {
    /// Its journal is blank or was read, or it keeps none.
    Full,
    /// Its journal is damaged, or on a disk that is missing. It joins a cluster that others remember, and founds none.
    JoinsOnly,
    /// Its journal may be the newest, and it cannot use it. It answers tools, and other boards count it as missing.
    ToolsOnly,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Says that this board's journal is damaged or missing. The node then takes no part in a founding, unless an
    /// operator orders a reform.
    pub fn report_lost_journal(&mut self) {
        if self.participation == Participation::Full {
            self.participation = Participation::JoinsOnly;
        }
    }

    /// True while a lost journal keeps this node from founding a cluster, and it has not found one to join.
    #[must_use]
    pub fn awaits_lost_cluster(&self) -> bool {
        self.participation == Participation::JoinsOnly && self.has_initial_state
    }

    /// Withdraws the node from its cluster until the next boot, because it must not replace its journal. It writes
    /// nothing and casts no vote, and the cluster cannot return by itself without it.
    pub fn stand_aside(&mut self) {
        self.participation = Participation::ToolsOnly;
        self.journaled = false;
        self.storage_id = StorageId(0);
    }

    /// True if the node has been made to [stand aside](Self::stand_aside).
    #[must_use]
    pub fn stands_aside(&self) -> bool {
        self.participation == Participation::ToolsOnly
    }

    /// Takes over a cluster state that was converted from a journal of another format, in place of
    /// [`Node::replay_journal`]. `convert` leaves the state as of its log's last entry, and returns its era. If it
    /// returns `None`, it has left the state alone.
    ///
    /// The node keeps its new storage ID, so it has no vote in that era, and writes nothing before the next one begins.
    ///
    /// # Errors
    /// Those of `convert`.
    pub fn inherit_state(
        &mut self,
        convert: impl FnOnce(&mut ClusterState<B, G, D>) -> Result<Option<Era>, JournalError>,
    ) -> Result<Recovered, JournalError> {
        let Some(era) = convert(&mut self.cluster_state)? else {
            return Ok(Recovered::Nothing);
        };
        self.leave_era(self.storage_id);
        let (index, term) = (self.cluster_state.index, self.cluster_state.term);
        self.has_initial_state = false;
        self.era = era;
        self.newest_generation = era.generation;
        self.term = term;
        self.log.restart(index, term);
        self.commit = index;
        self.journaled_commit = index;
        self.stable.on_replay(index);
        self.find_config();
        self.after_apply();
        Ok(Recovered::Remembered)
    }
}
