//! The cluster state with the capacities that boards use.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::state::ClusterState;

/// The cluster state of a cluster of default capacity.
pub type FullClusterState = ClusterState<BOARDS, GUESTS, VOLUMES>;

/// True if a guest could be a `[[guest]]`: it is neither part of a group nor another guest's pending successor.
pub fn is_standalone(state: &FullClusterState, id: GuestId) -> bool {
    !state.is_successor(id) && !state.is_template(id) && state.group_of(id).is_none()
}

/// Identifies a configuration by its initial cluster state.
pub fn configuration_digest(initial: &FullClusterState) -> String {
    format!("{:016x}", initial.package_digest())
}
