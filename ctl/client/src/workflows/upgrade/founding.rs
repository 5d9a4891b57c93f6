//! What an upgrade costs if it makes a sole voter forget the cluster state.
//!
//! A board whose package names it as the only voter waits for nobody, so it then founds a new cluster.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Manager;
use hearth_pack::{self as pack, FullClusterState};

use super::downtime::DowntimeKind;
use super::outdated::OutdatedBoard;
use super::readiness::silent_text;
use crate::cluster::standalone::is_independent;
use crate::plan::executor::refusal;
use crate::workflows::apply::managers::unmanaged;
use crate::{ClusterView, Code, Result};

/// Refuses to pack a sole voter while the cluster has further boards that the configuration lacks. If it did not hear
/// them after its restart, it would found a second cluster beside them.
pub(super) fn check_voters(
    state: &FullClusterState,
    configuration: &pack::Plan,
    wanted: &FullClusterState,
) -> Result<()> {
    if configuration.is_standalone() {
        let why = "the only board would become standalone, and answer no tool. Write `standalone = false` under [cluster]";
        return Err(refusal(Code::Conflict, why));
    }
    // The package of a single board would also run the guests that are on another.
    let is_single = wanted.board_set().len() == 1;
    let mut voters = state.boards().filter(|it| it.1.votes || is_single);
    match voters.find(|it| wanted.board(it.0).is_none()) {
        Some((_, board)) if has_sole_voter(wanted) => {
            let name = &board.name;
            let why = text!(
                "{name} is still in the cluster, but the configuration lacks it. Run `hearth apply` first"
            );
            Err(refusal(Code::Conflict, why))
        }
        _ => Ok(()),
    }
}

/// Says in the plan when the cluster will or may be founded again. `wanted` is the configuration's initial state.
///
/// # Errors
/// It will be, and would lose what the configuration does not describe; or a silent board would cause that.
pub(super) fn check_founding(
    view: &ClusterView,
    configuration: &pack::Plan,
    wanted: &FullClusterState,
    boards: &mut [OutdatedBoard],
) -> Result<()> {
    let state = &*view.state;
    let mut all = boards.iter_mut().flat_map(|it| &mut it.downtime);
    let Some(reset) = all.find(|it| it.kind == DowntimeKind::ClusterReset) else {
        return Ok(());
    };
    let lost = lost_by_founding(state, configuration, wanted);
    if has_sole_voter(wanted) {
        if !lost.is_empty() {
            let why = text!(
                "the only voter would found the cluster again, without {lost}. Add what you want to keep to the \
                 configuration, or add a third board, and run `hearth apply` first"
            );
            return Err(refusal(Code::Conflict, why));
        }
        reset.text += ". The cluster may be founded again from its configuration, and then forgets what commands have changed";
    } else if has_sole_voter(state) {
        // The others can hand the cluster state back only if all are there. Otherwise the trial is certain to fail.
        if let Some((silent, _)) = state.boards().find(|it| !view.is_heard(it.0)) {
            let why = text!(
                "{}. If it is gone for good, remove it from the configuration and run `hearth apply`",
                silent_text(view, silent)
            );
            return Err(refusal(Code::Conflict, why));
        }
        reset.text +=
            ". If its trial fails or is interrupted, it founds a new cluster from its old package";
        if !lost.is_empty() {
            reset.text += &format!(", without {lost}, so back up first");
        }
    }
    Ok(())
}

/// Lists what a cluster would lack if it were founded again from its configuration. It is empty if that is nothing.
pub(super) fn lost_by_founding(
    state: &FullClusterState,
    configuration: &pack::Plan,
    wanted: &FullClusterState,
) -> String {
    let unmanaged = unmanaged(state, configuration);
    let mut lost = Vec::from_iter(unmanaged.iter().map(ToString::to_string));
    lost.extend(unapplied_removals(state, wanted));
    lost.extend(moved_volumes(state, wanted));
    lost.join(", ")
}

fn has_sole_voter(state: &FullClusterState) -> bool {
    state.boards().filter(|it| it.1.votes).count() == 1
}

/// Names the guests that the configuration has removed or renamed since it was last applied.
fn unapplied_removals(state: &FullClusterState, wanted: &FullClusterState) -> Vec<String> {
    let removed = state.guests().filter(|(id, _, guest)| {
        is_independent(state, *id)
            && state.manager(*id) == Manager::File
            && wanted.guests().all(|it| it.2.name != guest.name)
    });
    removed.map(|it| format!("guest {}", it.2.name)).collect()
}

/// Names the configured guests whose volumes are not on the boards on which a new cluster would expect them.
fn moved_volumes(state: &FullClusterState, wanted: &FullClusterState) -> Vec<String> {
    let moved = state.guests().filter_map(|(id, _, guest)| {
        let name = &guest.name;
        let (configured, ..) = wanted.guests().find(|it| it.2.name == *name)?;
        let boards = volume_boards(state, id);
        let has_moved = !boards.is_empty() && boards != volume_boards(wanted, configured);
        has_moved.then(|| format!("the present `board` and `copies` of {name}'s volumes"))
    });
    moved.collect()
}

fn volume_boards(state: &FullClusterState, id: GuestId) -> BoardSet {
    match state.replicas(id) {
        Some(replicas) => replicas.boards,
        None => pinned_by_volume(state, id).into_iter().collect(),
    }
}
