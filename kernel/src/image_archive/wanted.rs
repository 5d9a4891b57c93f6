//! Which images belong in this board's pool.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Definition, Digest, Guest, Manager};

use super::ArchiveContext;
use crate::limits::BoardClusterState;

/// Calls `each` for the configuration and the wanted images, some of them repeatedly. That includes those of
/// groups' templates and of pending changes.
pub fn for_each(context: &ArchiveContext<'_>, each: &mut dyn FnMut(&Digest)) {
    let Some(cluster) = context.cluster else {
        return;
    };
    cluster.configuration().into_iter().for_each(&mut *each);
    for (guest, definition) in cluster.all_definitions() {
        for digest in definition.images() {
            let is_wanted = match context.images.find(digest) {
                _ if context.images.is_fetched(digest) => true,
                // The trial of a backup ends long before the package changes.
                Some(_) if cluster.manager(guest) == Manager::Trial => false,
                // The next package has only what the configuration names by then.
                Some(_) => !is_configured(context, cluster, guest),
                None => has_volumes(context, cluster, definition) || is_in_no_pool(cluster, digest),
            };
            if is_wanted {
                each(digest);
            }
        }
    }
}

/// True if the configuration file describes a guest, or its group. `hearth guest create` makes guests that have the
/// file as their manager and are not in it.
fn is_configured(
    context: &ArchiveContext<'_>,
    cluster: &BoardClusterState,
    guest: GuestId,
) -> bool {
    let mut groups = cluster.groups().map(|it| it.1);
    match groups.find(|it| it.template == guest || it.members.has(guest)) {
        Some(group) => group.spec.manager == Manager::File,
        None => {
            let is_packaged = |it: &Guest| context.images.has_packaged_guest(&it.name);
            cluster.manager(guest) == Manager::File && cluster.guest(guest).is_some_and(is_packaged)
        }
    }
}

/// A board with a copy of a guest's volumes may be the only one that can run it after a power cut.
fn has_volumes(
    context: &ArchiveContext<'_>,
    cluster: &BoardClusterState,
    definition: &Definition,
) -> bool {
    let mut volumes = definition.stored();
    volumes.any(|it| cluster.boards_of(it).has(context.board))
}

/// True if only boards without a pool hold an image.
fn is_in_no_pool(cluster: &BoardClusterState, digest: &Digest) -> bool {
    let holders = cluster.copies(digest);
    !holders.is_empty() && holders.0 & cluster.disks.pools.0 == 0
}
