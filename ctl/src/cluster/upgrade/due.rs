//! Which boards are to be upgraded, and what speaks against beginning.

use std::fmt;

use cluster_proto::ids::BoardId;
use cluster_proto::placement::{absorbs, fits_elsewhere, pinned_by_volume};
use cluster_proto::service::ServiceMessage;
use hearth_common::report::Failure;
use serde::Serialize;

use super::super::protect::lack;
use super::super::session::{ClusterView, Session};
use super::super::troubles::package_mismatches;
use super::super::view::ClusterStatus;

/// What boards are to have.
pub struct Target {
    /// The image.
    pub image: u64,
    /// What a board says of a package that is made of the description.
    pub package: u64,
    /// Boards that do not answer under the cluster's new key, while it is changed.
    pub without_key: Vec<String>,
    /// This board alone.
    pub only: Option<BoardId>,
    /// Also boards that have it.
    pub all: bool,
}

/// A board that is to be upgraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OutdatedBoard {
    /// Its name.
    pub name: String,
    /// Its number.
    #[serde(skip)]
    pub board: BoardId,
    /// Whether it only votes.
    pub witness: bool,
    /// Why.
    pub why: Vec<&'static str>,
}

impl fmt::Display for OutdatedBoard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.why.join(", "))
    }
}

/// What was found.
#[derive(Default)]
pub struct Found {
    /// The boards that lack something.
    pub boards: Vec<OutdatedBoard>,
    /// What the operator has to do beside it.
    pub next: Vec<String>,
    /// Whether some tool upgrades boards already.
    pub is_in_flight: bool,
}

/// Which boards lack something of `wish`.
///
/// # Errors
/// The way there is broken.
pub fn due(client: &mut Session, view: &ClusterView, target: &Target) -> Result<Found, Failure> {
    let mut found = Found::default();
    let known: Vec<_> = view.state.boards().collect();
    for (board, known) in known {
        if target.only.is_some_and(|only| only != board) {
            continue;
        }
        let mut why = Vec::new();
        let reported = client.image(board, (0, 0))?;
        found.is_in_flight |= reported.is_some_and(|it| it.1 != 0);
        match reported {
            _ if known.witness => {}
            None => why.push("has an older release"),
            Some((image, _)) if image != target.image => why.push("has another image"),
            Some(_) => {}
        }
        if view
            .report(board)
            .is_some_and(|it| it.status.manifest != target.package)
        {
            why.push("was packed from another description");
        }
        if target.without_key.contains(&known.name.to_string()) {
            why.push("has the former key");
        }
        if why.is_empty() && target.all {
            why.push("starts anew");
        }
        if why.is_empty() {
            continue;
        }
        if known.drained {
            why.push("is drained, and takes guests again afterwards");
        }
        let name = known.name.to_string();
        if known.witness && client.lab.is_none() {
            found.next.push(format!(
                "{name}: start the witness anew from the description (`hearth witness {name}`), or from a package that is made of it"
            ));
            continue;
        }
        found.boards.push(OutdatedBoard {
            name,
            board,
            witness: known.witness,
            why,
        });
    }
    Ok(found)
}

/// Whether the upgrade of these boards may begin.
///
/// # Errors
/// Why it may not.
pub fn check(
    client: &mut Session,
    view: ClusterView,
    boards: &[OutdatedBoard],
) -> Result<(), Failure> {
    let refused = |why: String| Failure::Trouble(format!("{why}. Nothing was changed"));
    let troubles = troubles(client.outline.cluster.as_str(), &view);
    if !troubles.is_empty() {
        let troubles = troubles.join("; ");
        return Err(refused(format!("the cluster is not well: {troubles}")));
    }
    stuck(view, boards).map_or(Ok(()), |why| Err(refused(why)))
}

/// Which guest of these boards has no other place.
pub fn stuck(mut view: ClusterView, boards: &[OutdatedBoard]) -> Option<String> {
    // Those that an upgrade has drained take guests again before the next is.
    for due in boards {
        if let Some(known) = &mut view.state.boards[due.board.at()] {
            known.drained = false;
        }
    }
    boards
        .iter()
        .find_map(|due| unplaceable_guest(&view, due.board))
}

/// What is wrong with the cluster, but for what an upgrade mends, and for standbys that cannot be had.
pub fn troubles(cluster: &str, look: &ClusterView) -> Vec<String> {
    let mut expected = package_mismatches(look);
    // A board that an interrupted upgrade has left drained may be the only one that could be a standby.
    expected.extend(lack::troubles(look, true));
    let status = ClusterStatus::of(cluster, look);
    // A broken application must not keep boards from being upgraded. The rollout waits for those that worked.
    expected.extend(status.service_troubles());
    let mut troubles = status.troubles;
    troubles.retain(|trouble| !expected.contains(trouble));
    troubles
}

/// Which guest of a board would find no place if that were emptied.
fn unplaceable_guest(view: &ClusterView, board: BoardId) -> Option<String> {
    let name = view.board_name(board);
    for (id, _, guest) in view.state.owned_by(board) {
        let guest = &guest.spec.name;
        if pinned_by_volume(&view.state, id).is_some() {
            return Some(format!(
                "guest {guest} has a local volume on {name}, and does not leave it by itself: `hearth volume copies` gives it a second copy; or `hearth guest stop {guest}` first, and start it again afterwards"
            ));
        }
        if !fits_elsewhere(&view.state, id, board) {
            return Some(format!(
                "no other board than {name} can run guest {guest} (`hearth why {guest}`)"
            ));
        }
    }
    (!absorbs(&view.state, board)).then(|| {
        format!("the other boards have no room for all guests of {name}: stop one of them first")
    })
}

impl Session {
    /// Which image a board runs, and the number of the tool that upgrades boards; nothing if its release does not tell.
    /// A tool that upgrades them gives its own number, and for how many seconds it may be silent.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn image(
        &mut self,
        board: BoardId,
        (tool, seconds): (u64, u8),
    ) -> Result<Option<(u64, u64)>, Failure> {
        let question = ServiceMessage::AskImage { tool, seconds };
        self.query(board, &question, |message| match message {
            ServiceMessage::Image { id, tool } => Some((id, tool)),
            _ => None,
        })
    }
}
