//! The status of a guest's protection, from the cluster state and its board's measurements.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Protection;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::checkpoints::{self, CheckpointStats};
use super::obstacles::{self, ObstacleId};
use crate::base::ids::ProtectionKind;
use crate::{Client, ClusterView, Result, Text};

/// A guest's protection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProtectionStatus {
    /// Failover from its board is off.
    #[serde(default)]
    pub disarmed: bool,
    /// The configured protection.
    pub kind: ProtectionKind,
    /// The standby board.
    pub backup: Option<String>,
    /// Whether the guest could resume on the standby now.
    pub ready: bool,
    /// Why it could not, if it should be protected.
    pub lacks: Option<String>,
    /// The identifier of `lacks`.
    pub lacks_id: Option<ObstacleId>,
    /// The measurements of the guest's board.
    #[serde(flatten)]
    pub measured: CheckpointStats,
}

impl ProtectionStatus {
    /// Derives the status from the cluster state, without measurements.
    pub(crate) fn of(view: &ClusterView, id: GuestId) -> Self {
        let protection = view.state.protection_state(id);
        let owner = view
            .state
            .guest(id)
            .and_then(|it| view.state.board(it.owner));
        Self {
            disarmed: view.state.disarmed || owner.is_some_and(|it| it.disarmed),
            kind: protection.wanted.into(),
            backup: protection.backup.map(|it| view.board_name(it.board)),
            ready: protection.backup.is_some_and(|it| it.ready),
            lacks: obstacles::why(view, id),
            lacks_id: obstacles::why_id(view, id),
            measured: CheckpointStats::default(),
        }
    }

    /// Like [`of`](Self::of), with the measurements of the guest's board.
    pub(crate) fn ask(client: &mut Client, view: &ClusterView, id: GuestId) -> Result<Self> {
        let owner = view.state.guest(id).map(|guest| guest.owner);
        let reported = checkpoints::ask(client, view, owner)?;
        let own = reported.into_iter().find(|it| it.0 == id);
        Ok(Self {
            measured: own.map(|it| it.1).unwrap_or_default(),
            ..Self::of(view, id)
        })
    }

    /// Whether the guest is to be protected.
    pub fn is_wanted(&self) -> bool {
        self.kind != ProtectionKind::None
    }

    /// Describes what happens if the guest's board is lost; `None` without a ready standby.
    pub fn outlook(&self) -> Option<Text> {
        let standby = self.backup.as_ref().filter(|_| self.ready)?;
        Some(match self.kind {
            _ if self.disarmed => text!("it resumes on {standby} only once failover is on again"),
            ProtectionKind::Snapshot => {
                text!("it resumes on {standby} as it was some seconds before")
            }
            _ => text!("it resumes on {standby} with its memory and its connections"),
        })
    }

    /// How far its standby is, in a few words.
    pub fn progress(&self) -> String {
        match (&self.backup, self.measured.first_copy_left_bytes) {
            _ if self.ready => "ready".into(),
            (Some(_), Some(left)) => format!("first copy, {} left", Size(left)),
            (Some(_), None) => "first copy".into(),
            (None, _) => "no standby yet".into(),
        }
    }

    /// What it costs, what is in the way, and what would help.
    pub(crate) fn notes(&self, view: &ClusterView, id: GuestId) -> Vec<Text> {
        let mut notes = obstacles::notes(view, id);
        notes.extend(
            self.measured
                .first_copy_left_bytes
                .map(|_| self.progress().into()),
        );
        let Some(rates) = &self.measured.checkpoints else {
            return notes;
        };
        let [lag, rate, delay, cost] = rates.cells();
        notes.push(text!(
            "checkpoints: {rate}, lag {lag}; output is delayed by {delay}; cost {cost}"
        ));
        if rates.is_too_fast() {
            let (name, waits) = (view.guest_name(id), rates.throttled_percent);
            notes.push(text!(
                "it writes to its memory too fast for the link to its standby, and waits for that \
             {waits:.0} % of the time"
            ));
            notes.push(text!(
                "a dedicated cluster link would help ([[board.link]] in cluster.toml), or a cap (`hearth scale {name} \
                 --cpu-cap PERCENT`)"
            ));
            let allows =
                obstacles::volume_conflict(view.state.definition(id), Protection::Snapshot)
                    .is_none();
            if self.kind == ProtectionKind::Memory && allows {
                notes.push(text!(
                    "if it may lose a few seconds, `hearth protect {name} --snapshot` sends less and does not delay \
                     its output"));
            }
        }
        notes
    }
}
