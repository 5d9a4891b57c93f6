//! The cluster state with the capacities that boards use.

use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::state::ClusterState;

/// The cluster state of a cluster of default capacity.
pub type FullClusterState = ClusterState<BOARDS, GUESTS, VOLUMES>;
