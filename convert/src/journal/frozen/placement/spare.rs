//! Whether the cluster has room for one more guest, or for services.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};

use super::memory::{Accounting, guests_on, used_mib};
use super::standbys::free_mib_with_standbys;
use super::{anti_affinity_conflict, fits_except, hard_constraint};
use crate::journal::frozen::limits::SERVICE_MEMORY_MIB;
use crate::journal::frozen::state::ClusterState;
use crate::journal::frozen::state::records::Phase;

/// True if some board can run guest `id` without displacing another.
pub(crate) fn fits_somewhere(state: &ClusterState, id: GuestId) -> bool {
    fits_except(state, id, BoardSet(0))
}

/// True if the board of `leaving` can run guest `id` once `leaving` is gone.
pub(crate) fn fits_instead_of(state: &ClusterState, id: GuestId, leaving: GuestId) -> bool {
    let owned = state.guest(leaving).filter(|it| it.phase != Phase::Unowned);
    let Some((guest, board)) = state.guest(id).zip(owned.map(|it| it.owner)) else {
        return false;
    };
    let mut guests = guests_on(state, board);
    (guests[leaving.at()], guests[id.at()]) = (false, true);
    let needed = used_mib(state, board, &guests, Accounting::All);
    anti_affinity_conflict(state, id, board).is_none_or(|other| other == leaving)
        && hard_constraint(state, id, guest, board).is_ok_and(|it| needed <= it.capacity.memory_mib)
}

/// A board that could not take the memory for the cluster's first service beside its guests and standbys.
pub fn lacks_service_memory(state: &ClusterState) -> Option<BoardId> {
    if state.has_services() {
        return None;
    }
    let mut boards = state
        .boards()
        .filter(|it| it.1.tenure.0 != 0)
        .map(|it| it.0);
    boards.find(|board| {
        free_mib_with_standbys(state, *board, None).is_none_or(|left| left < SERVICE_MEMORY_MIB)
    })
}
