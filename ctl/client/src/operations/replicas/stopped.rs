//! Finds the copies that a stopped guest lacks. Boards resync only a running guest's, so the advice is to start it.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::Manager;

use super::{board_names, is_member};
use crate::ClusterView;
use crate::operations::guests::past_runs::{has_run, may_have_run};

/// Describes the copies of a stopped guest that are known to lack its data. A board that is out has its own trouble.
pub(crate) fn degraded_while_stopped(view: &ClusterView, id: GuestId) -> Option<String> {
    let set = view.state.replicas(id)?;
    if view.state.is_successor(id) || view.state.is_template(id) {
        return None;
    }
    let is_missing = |board: &BoardId| view.volume_report(*board).of(id) == Readiness::Missing;
    let missing: BoardSet = set.boards.iter().filter(is_missing).collect();
    let is_unused = set.generation == 0 && !set.forced;
    let current = match is_unused {
        // Its volumes were local when it last ran.
        true if has_run(&view.state, id) == Some(true) => BoardSet::of(set.first),
        // They have yet to be created, which the guest says when it is started.
        true if missing == set.boards => return None,
        true if missing.has(set.first) && may_have_run(&view.state, id) => BoardSet(0),
        false if !set.in_sync.is_empty() => set.members(),
        _ => set.boards,
    } - missing;
    let lacking = (set.boards - current).iter();
    let lacking: BoardSet = lacking.filter(|it| is_member(view, *it)).collect();
    if lacking.is_empty() {
        return None;
    }
    let (name, boards) = (view.guest_name(id), board_names(view, lacking));
    let count = format!("{} of {} copies", current.len(), set.boards.len());
    let holder = Some(set.first)
        .filter(|it| current.has(*it))
        .or(current.iter().next());
    let start = format!("`hearth guest start {name}`, and stop it again when all is well");
    let advice = match holder {
        None => "Put the disk back, or restore a backup (`hearth backup list`)".into(),
        Some(_) if !is_unused || missing.is_empty() => {
            format!("Only a running guest's copies are rebuilt: run {start}")
        }
        Some(_) if view.state.manager(id) == Manager::File => "Run `hearth apply`".into(),
        // The first use of volumes needs every copy, unless an operator has chosen one.
        Some(holder) => format!(
            "Run `hearth volume force {name} --board {}` and {start}",
            view.board_name(holder)
        ),
    };
    Some(format!(
        "{count}: its data is missing or outdated on {boards}. {advice}"
    ))
}
