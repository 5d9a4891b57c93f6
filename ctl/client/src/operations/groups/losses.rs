//! The data that a change of a group costs: a member's volumes are deleted with it.

use cluster_proto::ids::GuestSet;
use cluster_proto::placement::has_disk_volumes;
use cluster_proto::state::types::{Group, GroupSpec, Operation, VolumeKind};
use hearth_pack::FullClusterState;
use storage::VolumeName;

use crate::operations::volumes::disks::disks;
use crate::plan::loss::{Loss, LossKind, VolumeSize};
use crate::{Client, ClusterView, Result};

/// The members that a group may remove because of a new size. Which ones go depends on their health at that time.
pub(crate) fn endangered_by_size(group: &Group, new: &GroupSpec) -> GuestSet {
    let starts_scaling = scales(new) && !scales(&group.spec);
    match starts_scaling || new.min < group.spec.min || new.max < group.size {
        true => group.active(),
        false => GuestSet::EMPTY,
    }
}

fn scales(spec: &GroupSpec) -> bool {
    spec.min < spec.max
}

/// A group that shrinks by itself cannot ask then, so the change that first lets it delete volumes does.
pub(crate) fn scaling_loss(
    now: &FullClusterState,
    new: &GroupSpec,
    has_volumes: bool,
) -> Option<Loss> {
    let is_agreed = now.groups().any(|(_, it)| {
        it.spec.name == new.name && scales(&it.spec) && now.member_rules(it.template).is_some()
    });
    (has_volumes && scales(new) && !is_agreed).then(|| {
        let text = format!(
            "group {} shrinks by itself when it is idle, and then deletes the volumes of the members that it removes",
            new.name
        );
        Loss::new(LossKind::Volume, &new.name, text)
    })
}

/// The [`scaling_loss`] of an operation.
pub(super) fn scaling_loss_of(now: &FullClusterState, operation: &Operation) -> Option<Loss> {
    let (spec, model) = match operation {
        Operation::CreateGroup { spec, original }
        | Operation::UpdateGroup {
            spec,
            original: Some(original),
            ..
        } => (spec, *original),
        Operation::UpdateGroup { group, spec, .. } => (spec, now.group(*group)?.template),
        _ => return None,
    };
    scaling_loss(now, spec, now.member_rules(model).is_some())
}

/// The members that these operations may remove.
pub(super) fn endangered_by(view: &ClusterView, operations: &[Operation]) -> GuestSet {
    let sets = operations.iter().filter_map(|operation| match operation {
        Operation::UpdateGroup { group, spec, .. } => {
            Some(endangered_by_size(view.state.group(*group)?, spec))
        }
        Operation::RollGroup { group, .. } | Operation::DeleteGroup { group } => {
            Some(view.state.group(*group)?.active())
        }
        _ => None,
    });
    sets.fold(GuestSet::EMPTY, |all, it| all | it)
}

/// A loss for each volume of `members` that may have been written to.
///
/// # Errors
/// The boards cannot be asked for the sizes.
pub(crate) fn member_losses(
    client: &mut Client,
    view: &ClusterView,
    members: GuestSet,
) -> Result<Vec<Loss>> {
    let state = &view.state;
    let members = members.filter(|it| has_disk_volumes(state, it) && !state.is_new_member(it));
    if members.is_empty() {
        return Ok(Vec::new());
    }
    let disks = disks(client, view, &[])?;
    let volumes = view
        .in_name_order(members)
        .into_iter()
        .flat_map(|it| state.volumes_of(it));
    let losses = volumes
        .filter(|it| it.kind != VolumeKind::Ephemeral)
        .filter(|it| !(state.is_container(it.guest) && it.read_only))
        .filter_map(|volume| {
            let name = VolumeName::new(&volume.name)?;
            let bytes = disks
                .iter()
                .filter_map(|it| Some(it.1.volume(&name)?.bytes))
                .max();
            let size = [VolumeSize::new(&name, bytes)];
            let text = format!(
                "volume {} is deleted if the group removes {}, unless it has a snapshot",
                VolumeSize::list(&size),
                view.guest_name(volume.guest)
            );
            Some(Loss::new(LossKind::Volume, &volume.name, text).of(&size))
        });
    Ok(losses.collect())
}
