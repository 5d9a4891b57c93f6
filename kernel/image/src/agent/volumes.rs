//! Volumes that another board has, too: what the cluster state says of them, and what their owners ask of it.

use cluster_proto::state::types::Reason;
use kernel::tasks::TaskHost;

use super::BoardAgent;
use super::state::AgentHost;
use crate::clock::now;
use crate::{guests, replication};

impl<H: TaskHost> AgentHost<'_, H> {
    /// Takes the word of either to the other.
    pub(super) fn keep_volumes(&mut self, agent: &mut BoardAgent) {
        if let Some(secret) = &self.state.secret {
            let node = agent.node();
            let own = replication::LocalBoard {
                board: node.board(),
                incarnation: node.incarnation(),
                era: node.era(),
                secret,
                slot_of: &|guest| self.state.slot_of_any_epoch(guest),
            };
            replication::reconcile(node.cluster_state(), &own, &|board| agent.find(board));
        }
        for (guest, epoch, change) in replication::proposals() {
            agent.request_in_sync_set(now(), (guest, epoch), change, self);
        }
        while let Some(place) = replication::next_failed_guest() {
            if let Some(copy) = &mut self.state.copies[place] {
                copy.reason = Reason::OldVolumes;
            }
            guests::destroy(self.host, place);
        }
    }
}
