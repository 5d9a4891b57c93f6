//! Looks a guest's volumes up in the cluster state.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Definition, Volume};
use hearth_pack::FullClusterState;
use hearth_pack::container::is_image_volume;
use storage::VolumeName;

use crate::ClusterView;
use crate::cluster::words::listed;

/// A guest's volumes on boards' disks, in the order of its disks.
pub(crate) fn names_of(state: &FullClusterState, guest: GuestId) -> Vec<VolumeName> {
    names_in(state.definition(guest))
}

/// The same for a present or pending definition. A volume that two disks read is named once.
pub(crate) fn names_in(definition: &Definition) -> Vec<VolumeName> {
    let mut names = Vec::new();
    for name in definition
        .stored()
        .filter_map(|it| VolumeName::new(&it.name))
    {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The boards that are assigned a guest's volumes.
pub fn boards_of(state: &FullClusterState, guest: GuestId) -> BoardSet {
    let volumes = state.volumes_of(guest);
    volumes.flat_map(|it| state.boards_of(it).iter()).collect()
}

/// The names of these boards, as "alpha and beta".
pub(crate) fn board_names(view: &ClusterView, boards: BoardSet) -> String {
    let names: Vec<_> = boards.iter().map(|it| view.board_name(it)).collect();
    listed(&names, "and")
}

/// Whether a volume holds a container's image, and so no data. Any other guest's volume may have such a name too.
pub(crate) fn holds_image(state: &FullClusterState, volume: &Volume) -> bool {
    let mut definitions = state.definitions_of(volume.guest);
    definitions.any(Definition::is_container) && is_image_volume(&volume.name)
}
