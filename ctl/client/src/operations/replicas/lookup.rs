//! Looks a guest's volumes up in the cluster state.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Volume, VolumeKind};
use hearth_pack::FullClusterState;
use hearth_pack::container::is_image_volume;
use storage::VolumeName;

use crate::ClusterView;
use crate::cluster::words::listed;

/// A guest's volumes on boards' disks, in the order of its disks.
pub(crate) fn names_of(state: &FullClusterState, guest: GuestId) -> Vec<VolumeName> {
    let volumes = state.volumes.iter().flatten();
    let its = volumes.filter(|it| it.guest == guest && it.kind != VolumeKind::Ephemeral);
    its.filter_map(|it| VolumeName::new(&it.name)).collect()
}

/// The boards that are assigned a guest's volumes.
pub fn boards_of(state: &FullClusterState, guest: GuestId) -> BoardSet {
    let volumes = state.volumes.iter().flatten();
    let its = volumes.filter(|it| it.guest == guest);
    its.flat_map(|it| state.boards_of(it).iter()).collect()
}

/// The names of these boards, as "alpha and beta".
pub(crate) fn board_names(view: &ClusterView, boards: BoardSet) -> String {
    let names: Vec<_> = boards.iter().map(|it| view.board_name(it)).collect();
    listed(&names, "and")
}

/// Whether a volume holds a container's image, and so no data. Any other guest's volume may have such a name too.
pub(crate) fn holds_image(state: &FullClusterState, volume: &Volume) -> bool {
    state.is_container(volume.guest) && is_image_volume(&volume.name)
}

/// Whether a guest only reads a volume. Its disks are in the order of its volumes.
pub fn is_read_only(state: &FullClusterState, volume: &Volume) -> bool {
    let volumes = state.volumes.iter().flatten();
    let mut matching = volumes.filter(|it| it.guest == volume.guest);
    let disk = matching.position(|it| it == volume);
    let device_spec = state.device_spec(volume.guest).zip(disk);
    device_spec
        .is_some_and(|(device_spec, at)| device_spec.disks.get(at).is_some_and(|it| it.read_only))
}
