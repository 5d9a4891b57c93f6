//! Whether enough voters are present for the cluster to decide anything.

use cluster_proto::ids::{BoardId, StorageId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ClusterView;

/// The number of voters, and how many are present.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Quorum {
    /// The number of voter slots.
    pub voters: usize,
    /// Voters that the leader hears, itself among them; without a leader, those that answer this tool.
    pub present: usize,
    /// The size of a majority.
    pub needed: usize,
    /// Whether a majority would be left after the loss of one more voter.
    pub survives_one_more_loss: bool,
}

/// Counts the voters, and those that are present.
pub(crate) fn quorum(view: &ClusterView) -> Quorum {
    let membership = &view.state.seats;
    let voters = membership.iter().count();
    let heard = |board: BoardId| match view.leader.and_then(|leader| view.report(leader)) {
        Some(reported) => {
            view.leader == Some(board)
                || reported
                    .echoes
                    .iter()
                    .any(|it| it.board == board && it.heard)
        }
        // A leader that is out of this tool's reach may still lead the others.
        None if view.leader.is_some() => view.is_heard(board),
        None => view.report(board).is_some(),
    };
    let blank = view.era.is_blank();
    // Before the cluster has formed, no voter slot is assigned.
    let is_assigned = |memory: StorageId| blank || memory != StorageId(0);
    let present = membership
        .iter()
        .filter(|(_, board, memory)| is_assigned(*memory) && heard(*board))
        .count();
    // A vacant voter slot does not count towards the majority.
    let taken = if blank { voters } else { membership.taken() };
    let needed = taken / 2 + 1;
    Quorum {
        voters,
        present,
        needed,
        survives_one_more_loss: present > needed,
    }
}
