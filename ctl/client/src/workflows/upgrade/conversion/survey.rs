//! Which release each board runs. The boards are the only record of how far an upgrade has come.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::sd_card::CardStep;
use cluster_proto::wire::message::Status;

use crate::cluster::connection::BoardReport;
use crate::workflows::upgrade::sd_card::request_step;
use crate::{Client, Result};

/// The boards and witnesses at one instant. Each is in one of the four sets.
#[derive(Default)]
pub struct Survey {
    /// Those that run 0.3.0.
    pub earlier: BoardSet,
    /// Those that run this release on trial.
    pub on_trial: BoardSet,
    /// Those that run it for good.
    pub kept: BoardSet,
    /// Those that do not answer.
    pub silent: BoardSet,
    /// The reports of the boards that run this release.
    pub reports: Vec<(BoardId, BoardReport)>,
    /// True if a board of 0.3.0 knows a leader.
    pub has_earlier_leader: bool,
}

impl Survey {
    /// Asks these boards in today's protocol, and those that do not answer through the `earlier` client.
    pub fn take(client: &mut Client, earlier: &mut Client, boards: BoardSet) -> Result<Self> {
        let mut survey = Self::default();
        for board in boards.iter() {
            let set = if let Some(report) = client.peers(board)? {
                let card = match report.is_unconfirmed() {
                    true => request_step(client, board, CardStep::Look)?.map(|it| it.on_trial),
                    false => Some(false),
                };
                survey.reports.extend(card.map(|_| (board, report)));
                match card {
                    Some(true) => &mut survey.on_trial,
                    Some(false) => &mut survey.kept,
                    None => &mut survey.silent,
                }
            } else if let Some(report) = earlier.peers(board)? {
                survey.has_earlier_leader |= report.status.leader.is_some();
                &mut survey.earlier
            } else {
                &mut survey.silent
            };
            set.set(board, true);
        }
        Ok(survey)
    }

    /// The statuses of the boards that run this release.
    pub fn statuses(&self) -> impl Iterator<Item = (BoardId, &Status)> {
        self.reports.iter().map(|it| (it.0, &it.1.status))
    }

    /// True if a cluster of this release is running.
    pub fn has_leader(&self) -> bool {
        self.statuses().any(|it| it.1.leader.is_some())
    }

    /// True if the cluster state is to be read from this release. A board of 0.3.0 without a leader may have been away
    /// for long.
    pub fn is_state_converted(&self) -> bool {
        self.has_leader()
            || self.earlier.is_empty()
            || !self.has_earlier_leader && !self.awaiting_return().is_empty()
    }

    /// The boards that leave their disks alone, and take no part in any cluster.
    pub fn standing_aside(&self) -> BoardSet {
        let is_aside = |it: &(_, &Status)| it.1.memory.0 == 0 && it.1.era.is_blank();
        self.statuses().filter(is_aside).map(|it| it.0).collect()
    }

    /// The boards that have a cluster state while no board has a vote, as after a conversion.
    pub fn awaiting_return(&self) -> BoardSet {
        if self.has_leader() || self.statuses().any(|it| it.1.votes) {
            return BoardSet(0);
        }
        let remembering = self.statuses().filter(|it| it.1.last.0 > 0);
        remembering.map(|it| it.0).collect()
    }
}
