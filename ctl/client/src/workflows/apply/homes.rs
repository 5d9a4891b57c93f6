//! Leaves the local volumes of a guest without a `board` where they are.
//!
//! Such a table implies the first board, while the volumes may have been placed or moved elsewhere. Taken literally,
//! it would give the guest whatever the first board has under the same name.

use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Operation;
use hearth_pack::{self as pack, FullClusterState};

use crate::ClusterView;
use crate::cluster::standalone::find_guest;
use crate::cluster::submit::rehearse;
use crate::operations::volumes::provision::UnboundGuests;

/// Makes `view` take each such guest's present board for the one that its table implies. Returns the operations that
/// do the same to the cluster.
pub fn adopt_present_boards(
    view: &mut ClusterView,
    (plan, wanted): (&pack::Plan, &FullClusterState),
    unbound: &UnboundGuests,
) -> Vec<Operation> {
    let mut operations = Vec::new();
    let state = &mut view.state;
    for ((slot, ..), planned) in wanted.guests().zip(&plan.guests) {
        let mut names = [&planned.guest.name].into_iter().chain(&planned.former);
        if unbound.has(planned.guest.name.as_str())
            && let Some(guest) = names.find_map(|it| Some(find_guest(state, it.as_str())?.0))
            && let Some(present) =
                pinned_by_volume(state, guest).filter(|it| wanted.board(*it).is_some())
            && let Some(board) =
                pinned_by_volume(wanted, slot).filter(|it| state.board(*it).is_some())
            && state.current_home(guest, board) != present
        {
            let operation = Operation::DescribeHome { guest, board };
            // A rehearsal also advances the log, which the view must not do.
            let mut after = state.clone();
            if rehearse(&mut after, operation.clone()).is_ok() {
                state.definitions.clone_from(&after.definitions);
                operations.push(operation);
            }
        }
    }
    operations
}
