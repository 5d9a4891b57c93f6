//! Which boards need an upgrade, and what stands in its way.

use std::fmt;

use cluster_proto::ids::BoardId;
use cluster_proto::placement::{absorbs, fits_elsewhere, pinned_by_volume};
use hearth_pack::FullClusterState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::guests::stopping::stop_command;
use crate::planned::refusal;
use crate::protection::obstacles;
use crate::status::ClusterStatus;
use crate::status::encryption::has_other_setting;
use crate::status::troubles::package_mismatches;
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
        }
    }

    pub(super) fn id(&self) -> BoardId {
        BoardId(self.number)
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
    /// Its release is too old to report its image.
    OlderRelease,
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
            Self::OlderRelease => "has an older release",
            Self::OtherImage => "has another image",
            Self::OtherConfiguration => "was packed from another configuration",
            Self::FormerKey => "has the former key",
            Self::Requested => "restarts",
            Self::Drained => "is drained, and takes guests again afterwards",
        }
    }
}

/// What boards should have.
pub struct UpgradeGoal {
    pub image: u64,
    /// The digest of the boot package.
    pub package: u64,
    /// The setting `encrypt`, which that digest leaves out.
    pub encrypt: bool,
    /// While the cluster's key is changed, the boards that do not answer under the new one.
    pub without_key: Vec<String>,
    /// Count up-to-date boards as outdated too.
    pub all: bool,
}

impl UpgradeGoal {
    /// Says why a board that reports this `image` is outdated, if it is.
    pub fn compare(
        &self,
        view: &ClusterView,
        board: BoardId,
        image: Option<u64>,
    ) -> Option<OutdatedBoard> {
        let entry = view.state.board(board)?;
        let (name, mut why) = (entry.name.to_string(), Vec::new());
        match image {
            _ if entry.witness => {}
            None => why.push(UpgradeReason::OlderRelease),
            Some(image) if image != self.image => why.push(UpgradeReason::OtherImage),
            Some(_) => {}
        }
        if view
            .report(board)
            .is_some_and(|it| it.status.manifest != self.package)
            || has_other_setting(view, board, self.encrypt)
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
        })
    }
}

/// Refuses a rolling restart unless the cluster is well, and all guests can leave these boards.
pub fn check_restartable(
    cluster: &str,
    view: &ClusterView,
    boards: &[OutdatedBoard],
) -> Result<()> {
    let troubles = troubles(cluster, view);
    if !troubles.is_empty() {
        return Err(refusal(
            Code::Conflict,
            format!("the cluster is not well: {}", troubles.join("; ")),
        ));
    }
    if let Some(why) = stuck(view, boards) {
        return Err(refusal(Code::Conflict, why));
    }
    Ok(())
}

/// Says which guest could not leave one of these boards, if there is one.
pub fn stuck(view: &ClusterView, boards: &[OutdatedBoard]) -> Option<String> {
    // A board that an interrupted upgrade has left drained takes guests again before the next one is drained.
    let mut state = view.state.clone();
    for board in boards {
        if let Some(entry) = &mut state.boards[board.id().at()] {
            entry.drained = false;
        }
    }
    boards
        .iter()
        .find_map(|board| unplaceable_guest(&state, board))
}

/// The cluster's problems that hold up an upgrade. Those that it fixes do not count, nor do standbys that cannot be
/// assigned.
pub fn troubles(cluster: &str, view: &ClusterView) -> Vec<String> {
    let mut expected = package_mismatches(view);
    // A board that an interrupted upgrade has left drained may be the only one that could be a standby.
    expected.extend(obstacles::troubles(view, true));
    let status = ClusterStatus::of(cluster, view);
    // A broken application must not keep boards from being upgraded. The rollout waits for those that worked.
    expected.extend(status.service_troubles());
    let mut troubles = status.troubles;
    troubles.retain(|trouble| !expected.contains(trouble));
    troubles
}

/// Says which guest would find no other board if this one were drained.
fn unplaceable_guest(state: &FullClusterState, board: &OutdatedBoard) -> Option<String> {
    let (name, board) = (&board.name, board.id());
    for (id, _, guest) in state.owned_by(board) {
        let guest = &guest.spec.name;
        if pinned_by_volume(state, id).is_some() {
            return Some(format!(
                "guest {guest} has a local volume on {name}, and does not leave it by \
                 itself: `hearth volume copies` gives it a second copy; or `{}` first, and start it again afterwards",
                stop_command(state, id)
            ));
        }
        if !fits_elsewhere(state, id, board) {
            return Some(format!(
                "no other board than {name} can run guest {guest} (`hearth why {guest}`)"
            ));
        }
    }
    (!absorbs(state, board)).then(|| {
        format!(
            "the other boards have no capacity for all guests of {name}: stop one of them first"
        )
    })
}
