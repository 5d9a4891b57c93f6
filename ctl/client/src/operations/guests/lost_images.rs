//! Images that no board holds. Most uploaded ones are only in boards' memory, so the cluster state can outlive them.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Digest, Manager, Phase};
use hearth_pack::FullClusterState;

/// Whether any board holds an image.
pub(crate) fn is_held(state: &FullClusterState, digest: &Digest) -> bool {
    state
        .images
        .iter()
        .any(|it| it.digest == *digest && !it.holders().is_empty())
}

/// Whether a board keeps an image in its pool, or is about to, because it holds the image or its guest's replica.
pub(crate) fn is_archived(state: &FullClusterState, digest: &Digest) -> bool {
    state.guests().any(|(id, ..)| {
        let replicas = state.replicas(id).map_or(0, |it| it.boards.0);
        state.archived_images(id).any(|it| it == digest)
            && (state.copies(digest).0 | replicas) & state.disks.pools.0 != 0
    })
}

/// The cause and the remedy, if a guest cannot start for lack of an image.
pub(crate) fn trouble(state: &FullClusterState, id: GuestId) -> Option<String> {
    let has_started = !matches!(state.guest(id)?.phase, Phase::Unowned | Phase::Starting);
    if has_started || state.images_of(id).all(|it| is_held(state, it)) {
        return None;
    }
    let remedy = match state.groups().find(|it| it.1.outdated.has(id)) {
        Some(_) => "`hearth apply --restart` replaces this outdated member",
        None if state.manager(id) == Manager::Kubernetes => "the site's operator uploads it again",
        None if state.machine_options(id).has_firmware() => "`hearth apply` uploads it again",
        None => "`hearth apply` uploads it again if cluster.toml names it",
    };
    let cause = match state.machine_options(id).has_firmware() {
        true => "no intact copy has been found in a pool so far",
        false => "a power cut loses uploaded images",
    };
    Some(format!(
        "it needs an image that no board has ({cause}): {remedy}"
    ))
}
