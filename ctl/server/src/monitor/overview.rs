//! What the page shows first, and what a token that is limited to guests gets to see of it.

use axum::body::Bytes;
use hearth_client::SubjectId;
use hearth_client::ids::TroubleId;
use hearth_client::status::{BoardLoss, ClusterStatus};
use schemars::JsonSchema;
use serde::Serialize;

use crate::access::Principal;
use crate::encoding::to_json;
use crate::host::LabBoard;
use crate::notify::TargetStatus;

/// The troubles that name no guest, unless one is their subject.
const CLUSTER_TROUBLES: [TroubleId; 10] = [
    TroubleId::ShuttingDown,
    TroubleId::NotFounded,
    TroubleId::NoLeader,
    TroubleId::QuorumAtRisk,
    TroubleId::BoardSilent,
    TroubleId::BoardJoining,
    TroubleId::NoLease,
    TroubleId::Disarmed,
    TroubleId::LinkFault,
    TroubleId::PackageMismatch,
];

/// The cluster as the server sees it.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Overview {
    /// The cluster's name.
    pub cluster: String,
    /// Set while the server cannot reach the cluster. Everything else is then out of date.
    pub unreachable: Option<Outage>,
    /// The status; `null` until a board has answered.
    pub status: Option<ClusterStatus>,
    /// What the loss of each board would cost.
    pub losses: Vec<BoardLoss>,
    /// The boards' plugs and cables, if they run in a lab.
    pub lab: Option<Vec<LabBoard>>,
    /// The targets of this server's notifications.
    pub notify: Vec<TargetStatus>,
    /// Whether this server keeps the schedule of backups and sends notifications, which `hearth web` does not.
    pub has_duties: bool,
    /// Whether this server runs as a guest of the cluster.
    pub is_inside: bool,
}

/// The server's loss of contact with the cluster.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Outage {
    /// What went wrong, and what to check.
    pub trouble: String,
    /// When a board last answered, or else when the server started, in milliseconds since 1970.
    pub since_unix_ms: i64,
}

/// An overview and its JSON, which is made once however many ask for it.
pub struct Published {
    pub overview: Overview,
    pub overview_json: Bytes,
    status_json: Bytes,
}

impl Published {
    pub fn new(overview: Overview) -> Self {
        Self {
            overview_json: to_json(&overview).into(),
            status_json: to_json(&overview.status).into(),
            overview,
        }
    }

    pub fn overview_for(&self, who: &Principal) -> Bytes {
        match who.is_scoped() {
            true => to_json(&self.overview.limited_to(who)).into(),
            false => self.overview_json.clone(),
        }
    }

    pub fn status_for(&self, who: &Principal) -> Bytes {
        match who.is_scoped() {
            true => to_json(&self.overview.limited_to(who).status).into(),
            false => self.status_json.clone(),
        }
    }
}

impl Overview {
    /// The status, unless it is unknown or out of date.
    pub fn current_status(&self) -> hearth_client::Result<&ClusterStatus> {
        let why = match (&self.unreachable, &self.status) {
            (None, Some(status)) => return Ok(status),
            (Some(outage), _) => &outage.trouble,
            (None, None) => "the server has just started, and no board has answered yet: try again",
        };
        Err(hearth_client::Code::Unreachable.error(why))
    }

    /// The same without whatever concerns guests that `who` does not have.
    pub fn limited_to(&self, who: &Principal) -> Self {
        let mut limited = self.clone();
        limited.lab = None;
        limited.notify.clear();
        for loss in &mut limited.losses {
            loss.guests.retain(|it| who.has_guest(&it.guest));
        }
        if let Some(status) = &mut limited.status {
            limit_status(status, who);
        }
        limited
    }
}

fn limit_status(status: &mut ClusterStatus, who: &Principal) {
    status.retain_troubles(|it| match it.concerns(SubjectId::Guest) {
        Some(guest) => who.has_guest(guest),
        None => CLUSTER_TROUBLES.contains(&it.id),
    });
    status.notes.clear();
    status.services.clear();
    status.groups.clear();
    status.guests.retain(|it| who.has_guest(&it.name));
    for board in &mut status.boards {
        board.guests.retain(|it| who.has_guest(it));
        board.alerts.clear();
        (board.damage, board.storage) = (None, None);
    }
}
