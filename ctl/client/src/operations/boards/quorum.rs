//! Whether enough voters are present for the cluster to decide anything.

use cluster_proto::ids::{BoardId, BoardSet, StorageId};
use cluster_proto::wire::note::Note;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::words::listed;
use crate::{ClusterView, Text};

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
    let membership = &view.state.membership;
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

/// Explains why the board with the newest cluster state does not re-form the cluster by itself, if it reports a reason.
pub(crate) fn blocked_return(view: &ClusterView) -> Option<Text> {
    let (newest, unheard, newer) = view.state.board_set().iter().find_map(|board| {
        view.report(board)?
            .notes
            .iter()
            .find_map(|note| match *note {
                Note::ReturnBlocked { unheard, newer } => Some((board, unheard, newer)),
                _ => None,
            })
    })?;
    let name = |board: BoardId| view.board_name(board);
    let names = |boards: BoardSet| listed(&boards.iter().map(name).collect::<Vec<_>>(), "and");
    let newest = name(newest);
    let reform = text!("`hearth reform {newest}` continues from the state on {newest}");
    Some(match newer.is_empty() {
        true => text!(
            "too few voters still have the cluster state, and {newest} waits to hear {0}, where a newer one may be. \
             Switch on or reconnect {0}; if no other part of the cluster runs, {reform}",
            names(unheard)
        ),
        false => text!(
            "the cluster state on {newest} is older than the package of {}, so the cluster may have continued \
             without {newest}. Reconnect any boards that are cut off; if no other part of the cluster runs, {reform}, \
             and `hearth apply` brings that up to date",
            names(newer)
        ),
    })
}
