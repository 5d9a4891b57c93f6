//! How a guest's protection is: what is agreed, and what its board measures.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Protection;
use hearth_common::report::Failure;
use hearth_pack::{Size, protect};
use serde::Serialize;

use super::checkpoints::{self, CheckpointStats};
use super::lack;
use crate::cluster::session::{ClusterView, Session};

/// A guest's protection.
#[derive(Debug, Serialize)]
pub struct ProtectionStatus {
    /// What its operator wants.
    #[serde(skip)]
    wanted: Protection,
    /// Failover from its board is off.
    #[serde(skip)]
    is_disarmed: bool,
    /// What is wanted, as a description says it.
    pub kind: &'static str,
    /// The board that keeps a copy of it.
    pub backup: Option<String>,
    /// Whether it could go on there.
    pub ready: bool,
    /// Why it could not, if it is to be protected.
    pub lacks: Option<String>,
    /// What its board tells.
    #[serde(flatten)]
    pub measured: CheckpointStats,
}

impl ProtectionStatus {
    /// As far as the cluster state knows.
    pub fn of(view: &ClusterView, id: GuestId) -> Self {
        let protection = view.state.protection_state(id);
        let owner = view
            .state
            .guest(id)
            .and_then(|it| view.state.board(it.owner));
        Self {
            is_disarmed: view.state.disarmed || owner.is_some_and(|it| it.disarmed),
            wanted: protection.wanted,
            kind: protect::name(protection.wanted),
            backup: protection.backup.map(|it| view.board_name(it.board)),
            ready: protection.backup.is_some_and(|it| it.ready),
            lacks: lack::why(view, id),
            measured: CheckpointStats::default(),
        }
    }

    /// With what the guest's board tells.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn ask(client: &mut Session, view: &ClusterView, id: GuestId) -> Result<Self, Failure> {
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
        self.wanted != Protection::None
    }

    /// What becomes of the guest if its board is lost, where its standby is ready.
    pub fn outlook(&self) -> Option<String> {
        let standby = self.backup.as_ref().filter(|_| self.ready)?;
        Some(match self.wanted {
            _ if self.is_disarmed => format!("it goes on at {standby} only after `hearth arm`"),
            Protection::Snapshot => {
                format!("it goes on at {standby} as it was some seconds before")
            }
            _ => format!("it goes on at {standby} with its memory and its connections"),
        })
    }

    /// How far its standby is, in a few words.
    pub fn progress(&self) -> String {
        match (&self.backup, self.measured.first_copy_left_bytes) {
            _ if self.ready => "ready".into(),
            (Some(_), Some(left)) => format!("first copy, {} left", Size(left)),
            (Some(_), None) => "first copy".into(),
            (None, _) => "no backup yet".into(),
        }
    }

    /// What it costs, what is in the way, and what would help.
    pub fn notes(&self, view: &ClusterView, id: GuestId) -> Vec<String> {
        let mut notes = lack::notes(view, id);
        notes.extend(self.measured.first_copy_left_bytes.map(|_| self.progress()));
        let Some(rates) = &self.measured.checkpoints else {
            return notes;
        };
        let [lag, rate, delay, cost] = rates.cells();
        notes.push(format!(
            "checkpoints: {rate}, lag {lag}; answers wait {delay}; that costs {cost}"
        ));
        if rates.is_too_fast() {
            let (name, waits) = (view.guest_name(id), rates.throttled_percent);
            notes.push(format!("it writes to its memory too fast for the line to its backup, and waits for that {waits:.0} % of the time"));
            notes.push(format!("a link of the cluster's own would help ([[board.link]] in cluster.toml), or a cap (`hearth scale {name} --cpu-cap PERCENT`)"));
            let allows = super::volume_conflict(&view.state, id, Protection::Snapshot).is_none();
            if self.wanted == Protection::Memory && allows {
                notes.push(format!("if it may lose some seconds, `hearth protect {name} --snapshot` sends less and delays no answer"));
            }
        }
        notes
    }
}
