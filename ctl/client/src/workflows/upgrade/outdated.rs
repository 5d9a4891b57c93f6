//! Which boards need an upgrade, and what stands in its way.

use std::fmt;

use cluster_proto::ids::BoardId;
use hearth_pack::FullClusterState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::downtime::{self, Downtime};
use super::readiness::{Blocker, blocker, reachable_state};
use crate::plan::executor::{refusal, stale_plan};
use crate::queries::status::encryption::has_other_setting;
use crate::{ClusterView, Code, Result};

/// A board that needs an upgrade.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OutdatedBoard {
    /// Its name.
    pub name: String,
    /// An execution finds the boards again, so their numbers need not survive serialisation.
    #[serde(skip)]
    number: u8,
    /// True if it only votes.
    pub witness: bool,
    /// The reasons, as phrases.
    pub why: Vec<String>,
    /// Their identifiers.
    #[serde(default)]
    pub why_ids: Vec<UpgradeReason>,
    /// How its restart interrupts guests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub downtime: Vec<Downtime>,
    /// How many seconds it may take to come back.
    #[serde(skip)]
    pub(super) limit_s: u64,
}

impl OutdatedBoard {
    /// A board that restarts from the image that it has.
    pub(super) fn to_restart(view: &ClusterView, board: BoardId) -> Self {
        Self {
            name: view.board_name(board),
            number: board.0,
            witness: false,
            why: Vec::new(),
            why_ids: Vec::new(),
            downtime: Vec::new(),
            limit_s: 0,
        }
    }

    /// A board that needs an upgrade for one reason.
    pub(super) fn because(view: &ClusterView, board: BoardId, why: UpgradeReason) -> Self {
        Self {
            witness: view.state.board(board).is_some_and(|it| it.witness),
            why: vec![why.released_text().into()],
            why_ids: vec![why],
            ..Self::to_restart(view, board)
        }
    }

    pub(super) fn id(&self) -> BoardId {
        BoardId(self.number)
    }

    /// True if its boot package may be why no cluster has been founded. Nothing runs then, so it can simply restart.
    pub(super) fn holds_up_founding(&self, view: &ClusterView) -> bool {
        let mut reports = view.reports.iter().flatten();
        self.why_ids.contains(&UpgradeReason::OtherConfiguration)
            && reports.all(|it| it.status.era.is_blank())
    }
}

impl fmt::Display for OutdatedBoard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why: Vec<_> = self.why_ids.iter().map(|it| it.text()).collect();
        write!(f, "{}: {}", self.name, why.join(", "))
    }
}

/// Why a board is upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeReason {
    /// It runs another image.
    OtherImage,
    /// Its boot package is of another configuration.
    OtherConfiguration,
    /// It does not have the cluster's new key.
    FormerKey,
    /// All boards were asked for.
    Requested,
    /// Beside another reason: it is drained, and the upgrade ends that.
    Drained,
    /// It runs release 0.3.0.
    EarlierRelease,
    /// An interrupted upgrade from that release has given it the image.
    Unfinished,
    /// It does not answer, so an upgrade from that release leaves it out.
    Absent,
}

impl UpgradeReason {
    /// The value in `why`, which scripts may match.
    fn released_text(self) -> &'static str {
        match self {
            Self::OtherConfiguration => "was packed from another description",
            Self::Requested => "starts anew",
            other => other.text(),
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::OtherImage => "has another image",
            Self::OtherConfiguration => "was packed from another configuration",
            Self::FormerKey => "has the former key",
            Self::Requested => "restarts",
            Self::Drained => "is drained, and takes guests again afterwards",
            Self::EarlierRelease => "runs release 0.3.0",
            Self::Unfinished => "is half-way through its upgrade",
            Self::Absent => "does not answer",
        }
    }
}

/// What boards should have.
pub struct UpgradeGoal<'a> {
    pub image: u64,
    /// The digest of the boot package.
    pub package: u64,
    /// The settings, which that digest leaves out.
    pub configuration: &'a hearth_pack::Plan,
    /// While the cluster's key is changed, the boards that do not answer under the new one.
    pub without_key: Vec<String>,
    /// Count up-to-date boards as outdated too.
    pub all: bool,
    /// The trial timeout.
    pub limit_s: u64,
}

impl UpgradeGoal<'_> {
    /// Says why a board that reports this `image` is outdated, if it is.
    pub fn compare(
        &self,
        view: &ClusterView,
        board: BoardId,
        image: Option<u64>,
    ) -> Option<OutdatedBoard> {
        let entry = view.state.board(board)?;
        let (name, mut why) = (entry.name.to_string(), Vec::new());
        if !entry.witness && image != Some(self.image) {
            why.push(UpgradeReason::OtherImage);
        }
        let package = view.report(board).map(|it| it.status.manifest);
        if package.is_some_and(|it| it != self.package)
            || view.has_other_settings(board, self.configuration)
            || has_other_setting(view, board, self.configuration.settings.encrypt)
        {
            why.push(UpgradeReason::OtherConfiguration);
        }
        if self.without_key.contains(&name) {
            why.push(UpgradeReason::FormerKey);
        }
        if why.is_empty() {
            why.push(self.all.then_some(UpgradeReason::Requested)?);
        }
        if entry.drained {
            why.push(UpgradeReason::Drained);
        }
        Some(OutdatedBoard {
            name,
            number: board.0,
            witness: entry.witness,
            why: why.iter().map(|it| it.released_text().into()).collect(),
            why_ids: why,
            downtime: Vec::new(),
            limit_s: self.limit_s,
        })
    }
}

/// Refuses a rolling restart that cannot be completed unless the operator acts.
pub fn check_restartable(view: &ClusterView, boards: &[OutdatedBoard]) -> Result<()> {
    if boards.iter().any(|it| it.holds_up_founding(view)) {
        return Ok(());
    }
    let state = expected_state(view, boards);
    for board in boards {
        if let Some(Blocker::Lasting(why)) = blocker(view, &state, board.id()) {
            return Err(refusal(Code::Conflict, why));
        }
    }
    Ok(())
}

/// A board that an interrupted upgrade has left drained takes guests again before the next one is drained.
fn expected_state(view: &ClusterView, boards: &[OutdatedBoard]) -> Box<FullClusterState> {
    let mut state = reachable_state(view);
    for board in boards {
        if let Some(entry) = &mut state.boards[board.id().at()] {
            entry.drained = false;
        }
    }
    state
}

/// Fills in the downtime of each board.
pub fn predict_downtime(view: &ClusterView, boards: &mut [OutdatedBoard]) {
    let state = expected_state(view, boards);
    for board in boards {
        board.downtime = downtime::predict(view, &state, board);
    }
}

/// Checks that the operator has `accepted` all downtime of these boards.
pub fn check_accepted(boards: &[OutdatedBoard], accepted: &[Downtime]) -> Result<()> {
    let mut all = boards.iter().flat_map(|it| &it.downtime);
    all.find(|it| !it.is_among(accepted))
        .map_or(Ok(()), |it| Err(stale_plan(&it.text)))
}
