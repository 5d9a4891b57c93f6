//! The cluster state with the capacities that boards use.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::state::ClusterState;
use cluster_proto::wire::frame::VERSION;

/// The cluster state of a cluster of default capacity.
pub type FullClusterState = ClusterState<BOARDS, GUESTS, VOLUMES>;

/// True if a guest could be a `[[guest]]`: it is no part of a group.
pub fn is_independent(state: &FullClusterState, id: GuestId) -> bool {
    !state.is_template(id) && state.group_of(id).is_none()
}

/// Identifies a configuration by its initial cluster state. Each protocol version encodes that differently, so the text
/// begins with the version.
pub fn configuration_digest(initial: &FullClusterState) -> String {
    format!("{VERSION}:{:016x}", initial.checksum())
}

/// The package digest in a stored [`configuration_digest`]. It is `None` for that of another protocol version, which
/// cannot be compared with today's.
pub fn comparable_digest(stored: &str) -> Option<u64> {
    let digits = stored.strip_prefix(&format!("{VERSION}:"))?;
    u64::from_str_radix(digits, 16).ok()
}
