//! Keeps the cluster's record of where a guest is described consistent with the `board` in its table.

use cluster_proto::ids::GuestId;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Operation;
use cluster_proto::wire::frame::VERSION_8;

use crate::cluster::submit::submit;
use crate::{Client, ClusterView, Result};

/// Records that a guest's table now names the board with its local volumes. If the cluster went on remembering the
/// former one, the volumes' next move would look like an edit of `board`, and `apply` would use a stale copy there.
pub fn record_present_home(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<()> {
    let has_moved = view.state.outfits[guest.at()].described_home.is_some();
    let is_supported = view.require_version(VERSION_8, "that record").is_ok();
    match pinned_by_volume(&view.state, guest).filter(|_| has_moved && is_supported) {
        Some(board) => submit(client, Operation::DescribeHome { guest, board }).map(drop),
        None => Ok(()),
    }
}
