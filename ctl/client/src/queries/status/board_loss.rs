//! Predicts what the loss of each board would cost.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::failover_targets;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::{BoardStatus, ClusterStatus};
use crate::ClusterView;
use crate::base::ids::{ProtectionKind, identifiers};

identifiers! {
    /// What becomes of a guest when its board is lost.
    FailoverOutcome {
        /// It resumes on its standby, and loses nothing.
        Resumes = "resumes",
        /// It resumes on its standby, and loses its last seconds.
        ResumesEarlier = "resumes_earlier",
        /// It boots on another board.
        Reboots = "reboots",
        /// It stays down until the board is back, unless it displaces a guest of lower priority.
        Waits = "waits",
    }
}

/// The predicted effects of losing one board or witness now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BoardLoss {
    /// The board's name.
    pub board: String,
    /// Whether too few voters would be left, which pauses all guests on all boards.
    pub stops_cluster: bool,
    /// What becomes of its guests.
    pub guests: Vec<GuestFailover>,
}

/// The predicted failover of one guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GuestFailover {
    /// The guest's name.
    pub guest: String,
    /// What becomes of it.
    pub outcome: FailoverOutcome,
    /// A board that has room for it. The cluster may choose another.
    pub to: Option<String>,
}

impl BoardLoss {
    /// The prediction for each board. `status` must be that of `view`.
    pub fn all(view: &ClusterView, status: &ClusterStatus) -> Vec<Self> {
        let boards = view.state.boards().zip(&status.boards);
        boards
            .map(|((id, _), board)| Self::of(view, status, id, board))
            .collect()
    }

    fn of(view: &ClusterView, status: &ClusterStatus, id: BoardId, board: &BoardStatus) -> Self {
        let stops_cluster =
            board.votes && view.is_heard(id) && !status.quorum.survives_one_more_loss;
        let fails_over = !(stops_cluster || status.disarmed || board.disarmed);
        let failover = |(guest, target): (GuestId, Option<BoardId>)| {
            let row = status.guests.iter().find(|it| it.number == guest.0)?;
            let standby = (row.protection.backup.clone()).filter(|_| row.protection.ready);
            let (outcome, to) = match (standby, target) {
                _ if !fails_over => (FailoverOutcome::Waits, None),
                (Some(standby), _) if row.protection.kind == ProtectionKind::Snapshot => {
                    (FailoverOutcome::ResumesEarlier, Some(standby))
                }
                (Some(standby), _) => (FailoverOutcome::Resumes, Some(standby)),
                (None, Some(to)) => (FailoverOutcome::Reboots, Some(view.board_name(to))),
                (None, None) => (FailoverOutcome::Waits, None),
            };
            Some(GuestFailover {
                guest: row.name.clone(),
                outcome,
                to,
            })
        };
        Self {
            board: board.name.clone(),
            stops_cluster,
            guests: (failover_targets(&view.state, id).filter_map(failover)).collect(),
        }
    }
}
