//! The capacities of one board, and the protocol's types at the sizes that a board uses.

use cluster_proto::agent::{Agent, VolumeJobs};
use cluster_proto::bulk;
use cluster_proto::limits::{BOARD_GUESTS, BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::state::ClusterState;
use cluster_proto::wire::auth::ClusterKey;

/// The most cores that are used. A board with more leaves the rest off.
pub const MAX_CORES: usize = el2_hyp::guest::MAX_CORES;
/// The number of guest slots, on which the cluster's placement relies. Standbys and incoming migrations take one, too.
pub const MAX_BOARD_GUESTS: usize = BOARD_GUESTS;

const _: () = assert!(
    MAX_BOARD_GUESTS <= u16::BITS as usize,
    "a set of slots is a u16"
);

/// After how many chunks a stream begins its next lap. Boards on fake hardware get there after 256 KiB.
pub(crate) const LAP_CHUNKS: u32 = match cfg!(any(test, feature = "testing")) {
    true => bulk::MIN_LAP_CHUNKS,
    false => bulk::LAP_CHUNKS,
};

/// A board's copy of the replicated cluster state.
pub type BoardClusterState = ClusterState<BOARDS, GUESTS, VOLUMES>;
/// The copies that a board creates and grows.
pub type BoardVolumeJobs<'a> = VolumeJobs<'a, BOARDS, GUESTS, VOLUMES>;
/// The protocol's state machine for one board.
pub type BoardAgent = Agent<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>;
