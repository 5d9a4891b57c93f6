//! Which images outlast a power cut, and what to say about one that no board holds any more.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Digest, Manager, Phase};
use hearth_pack::FullClusterState;

use crate::cluster::images::is_held;
use crate::operations::volumes::catalog::disk_report;
use crate::{Client, ClusterView, Result, Text};

/// Whether an image outlasts a power cut of all boards, provided that their pools have room for it.
pub(crate) fn is_durable(view: &ClusterView, digest: &Digest) -> bool {
    is_durable_without(view, digest, BoardSet(0))
}

/// The same if the pools of the boards in `full` do not count.
pub(crate) fn is_durable_without(view: &ClusterView, digest: &Digest, full: BoardSet) -> bool {
    let record = view.state.images.iter().find(|it| it.digest == *digest);
    let is_packaged = record.is_some_and(|image| {
        let mut holders = image.holders().iter();
        holders.any(|board| image.memory_mib(board) == 0)
    });
    is_packaged || !(keepers(view, digest) - full).is_empty()
}

/// The boards that keep an uploaded image in their pools, or are about to.
fn keepers(view: &ClusterView, digest: &Digest) -> BoardSet {
    let (state, pools) = (&view.state, view.state.disks.pools);
    let answering: BoardSet = (pools.iter().filter(|it| view.answers(*it))).collect();
    let record = state.images.iter().find(|it| it.digest == *digest);
    let holders = record.map_or(BoardSet(0), |it| it.holders());
    let mut keepers = BoardSet(0);
    for (id, definition) in state.all_definitions() {
        let replicas = state
            .replica_plan(id, definition)
            .map_or(0, |it| it.boards.0);
        if state.archived_images(definition).any(|it| it == digest) {
            keepers.0 |= (holders.0 | replicas) & pools.0;
        }
        if !holders.is_empty() && definition.images().any(|it| it == digest) {
            // If no holder has a pool, the boards that have one fetch it.
            keepers.0 |= match (holders & pools).is_empty() {
                true => answering.0,
                false => (holders.0 | replicas) & answering.0,
            };
        }
    }
    keepers
}

/// Asks which boards' pools have no room for some of their images.
pub(crate) fn pools_without_room(client: &mut Client, view: &ClusterView) -> Result<BoardSet> {
    let mut full = BoardSet(0);
    for board in view.state.disks.pools.iter() {
        let report = disk_report(client, view, board)?;
        full.set(board, report.is_some_and(|it| it.unkept_image_bytes > 0));
    }
    Ok(full)
}

/// The cause and the remedy, if a guest cannot start for lack of an image.
pub(crate) fn trouble(state: &FullClusterState, id: GuestId) -> Option<Text> {
    let has_started = !matches!(state.guest(id)?.phase, Phase::Unowned | Phase::Starting);
    if has_started || state.images_of(id).all(|it| is_held(state, it)) {
        return None;
    }
    let remedy = match state.groups().find(|it| it.1.outdated.has(id)) {
        Some(_) => text!("`hearth apply --restart` replaces this outdated member"),
        None if state.manager(id) == Manager::Kubernetes => {
            "the site's operator uploads it again".into()
        }
        None if state.machine_options(id).has_firmware() => {
            text!("`hearth apply` uploads it again")
        }
        None => text!("`hearth apply` uploads it again if cluster.toml names it"),
    };
    let cause = match state.disks.pools.is_empty() {
        true => "without pools, a power cut loses uploaded images",
        false => "no intact copy has been found in a pool so far",
    };
    Some(text!(
        "it needs an image that no board has ({cause}): {remedy}"
    ))
}
