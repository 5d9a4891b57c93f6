//! Keeps the cluster's record of where a guest is described consistent with the `board` in its table.

use cluster_proto::ids::GuestId;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Operation;

use crate::cluster::submit::submit;
use crate::{Client, ClusterView, Result};

/// Records that a guest's table now names the board with its local volumes. If the cluster went on remembering the
/// former one, the volumes' next move would look like an edit of `board`, and `apply` would use a stale copy there.
pub fn record_present_home(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<()> {
    let has_moved = view.state.definition(guest).described_home.is_some();
    match pinned_by_volume(&view.state, guest).filter(|_| has_moved) {
        Some(board) => submit(client, Operation::DescribeHome { guest, board }).map(drop),
        None => Ok(()),
    }
}
