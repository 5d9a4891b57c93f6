//! What the board's disk can do for a guest: whether it has the guest's volumes, and making a copy that it lacks.

use cluster_proto::agent::Provision;
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::service::volumes::{VolumeRequest, VolumeTask};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{ReplicaObstacle, Volume, VolumeKind};
use el2_hyp::volume::Label;
use el2_hyp::volume::table::UNIT_SECTORS;

use crate::disk::{BoardDisk, DiskDriver, Holder};
use crate::limits::BoardClusterState;
use crate::random;

/// What the disk has of a guest's volumes. One that is being made or filled is not in the table yet.
pub fn readiness(
    disk: &BoardDisk<impl DiskDriver>,
    state: &BoardClusterState,
    guest: GuestId,
) -> Readiness {
    let mut is_unused = true;
    let volumes = state.volumes.iter().flatten();
    for volume in volumes.filter(|it| it.guest == guest && it.kind != VolumeKind::Ephemeral) {
        let Some(name) = Label::new(&volume.name).filter(|name| disk.find(name).is_ok()) else {
            return Readiness::Missing;
        };
        let mark = disk
            .metadata()
            .find(&name)
            .and_then(|payload| ReplicaMetadata::read(payload));
        is_unused &= volume.kind == VolumeKind::Replicated
            && mark.is_none_or(|mark| (mark.name, mark.generation) == (0, 0));
    }
    match is_unused {
        true => Readiness::Unused,
        false => Readiness::Ready,
    }
}

/// Checks that all of a guest's volumes would fit, and returns the job that makes or grows the next one.
///
/// # Errors
/// Why the disk cannot have them.
pub fn next_job(
    disk: &BoardDisk<impl DiskDriver>,
    state: &BoardClusterState,
    board: BoardId,
    guest: GuestId,
    provision: Provision,
) -> Result<Option<VolumeRequest>, ReplicaObstacle> {
    let mut table = disk
        .table()
        .filter(|_| !disk.is_read_only())
        .ok_or(ReplicaObstacle::NoDisk)?;
    if disk.has_failed() {
        return Err(ReplicaObstacle::DiskFailed);
    }
    let sizes = state.replicas(guest).map_or(&[][..], |it| &it.sizes);
    let mut first = None;
    for (volume, &mib) in state.replicated(guest).zip(sizes) {
        let name = Label::new(&volume.name).ok_or(ReplicaObstacle::NameTaken)?;
        let mut others = state.volumes.iter().flatten();
        let is_anothers = |it: &Volume| it.guest != guest && !state.is_successor(it.guest);
        if others
            .any(|it| it.name == volume.name && is_anothers(it) && state.boards_of(it).has(board))
        {
            return Err(ReplicaObstacle::NameTaken);
        }
        let sectors = u64::from(mib) * UNIT_SECTORS;
        let (task, fits) = match table.find(&name) {
            None => (VolumeTask::Make, table.create(name, sectors, false).is_ok()),
            Some(it) if it.is_read_only() || !may_use(disk, &name, provision) => {
                return Err(ReplicaObstacle::NameTaken);
            }
            Some(it) if it.extent().sectors() >= sectors => continue,
            Some(_) => (VolumeTask::Grow, table.grow(&name, sectors).is_ok()),
        };
        if !fits {
            return Err(ReplicaObstacle::NoRoom);
        }
        first = first.or(Some((task, &volume.name, mib)));
    }
    Ok(first.map(|(task, name, mib)| VolumeRequest {
        id: u64::from_le_bytes(random::draw()),
        task,
        name: name.clone(),
        mib,
        others: heapless::Vec::new(),
    }))
}

/// Whether a volume that is there, and no other guest's, may be overwritten. Making a volume or importing into it
/// clears its mark.
fn may_use(disk: &BoardDisk<impl DiskDriver>, name: &Label, provision: Provision) -> bool {
    let holder = disk.holders().of(name);
    let mark = disk
        .metadata()
        .find(name)
        .and_then(|payload| ReplicaMetadata::read(payload));
    match provision {
        Provision::Make => !matches!(holder, Some(Holder::Guest(_))),
        Provision::Offer => false,
        Provision::OfferAgain => holder.is_none() && mark.is_some_and(|it| it.generation != 0),
    }
}
