//! The one guest of these runs, and its volumes.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::REPLICAS;
use cluster_proto::state::ClusterState;

/// The volumes' sectors: several pieces, and less than one.
pub const SIZES: [u64; 2] = [504, 24];
/// Their names.
pub const NAMES: [&str; 2] = ["data", "log"];

/// The guest.
pub const GUEST: GuestId = GuestId(0);

/// The cluster state that is agreed.
pub type Agreed = ClusterState<{ 2 * REPLICAS + 1 }, 1, 4>;
