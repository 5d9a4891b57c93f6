//! What the board's disk can do for a guest: whether it has the guest's volumes, and making a copy that it lacks.

use alloc::vec::Vec;

use cluster_proto::agent::Provision;
use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::service::jobs::{JobTask, Origin};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{CopyRole, Manager, ReplicaObstacle, Volume, VolumeKind};
use storage::VolumeName;
use storage::dataset_info::{Role, find, snapshots};
use storage::requests::ExpendableVolume;
use storage::{CHUNK_BYTES, Kind};

use super::context::Context;
use super::pool::{PoolRunner, free_bytes, size};
use crate::disk::{DiskDriver, Holder};
use crate::limits::BoardClusterState;
use crate::pool::has_kept_snapshots;

/// A pool with less free space takes no replica that needs space to be written to.
pub(super) const MIN_FREE_BYTES: u64 = 4 << 20;
/// A reservation includes a byte of tree nodes for this many bytes of data.
const BYTES_PER_NODE_BYTE: u64 = 256;

/// A complete volume on the disk.
struct Stored {
    bytes: u64,
    id: VolumeId,
    is_read_only: bool,
    is_thin: bool,
    has_snapshots: bool,
    replica: Option<ReplicaMetadata>,
}

fn stored(board: &Context<impl DiskDriver>, name: &VolumeName) -> Option<Stored> {
    let queue = board.pool.lock()?;
    let dataset = queue.pool().find(name.as_str())?;
    let metadata = dataset.metadata();
    Some(Stored {
        bytes: size(dataset),
        id: VolumeId(dataset.volume_id()),
        is_read_only: metadata.is_read_only,
        is_thin: dataset.properties.kind == Kind::Thin,
        has_snapshots: snapshots(queue.pool(), name.as_str()).next().is_some(),
        replica: ReplicaMetadata::read(&metadata.replication),
    })
}

/// What the disk has of a guest's volumes. One that a job is still making does not count.
pub fn readiness(
    board: &Context<impl DiskDriver>,
    state: &BoardClusterState,
    guest: GuestId,
    is_creating: &dyn Fn(&str) -> bool,
) -> Readiness {
    let (mut is_unused, mut is_incomplete) = (true, false);
    for volume in state
        .volumes_of(guest)
        .filter(|it| it.kind != VolumeKind::Ephemeral)
    {
        let name = VolumeName::new(&volume.name).filter(|it| !is_creating(it.as_str()));
        let stored = name.and_then(|it| stored(board, &it));
        let Some(Stored { replica, .. }) = stored.filter(|it| volume.owns_dataset(it.id)) else {
            return Readiness::Missing;
        };
        is_incomplete |= replica.is_some_and(|it| it.is_incomplete());
        is_unused &= volume.kind == VolumeKind::Replicated
            && replica.is_none_or(|it| (it.name, it.generation) == (0, 0));
    }
    match is_unused {
        _ if is_incomplete => Readiness::Incomplete,
        true => Readiness::Unused,
        false => Readiness::Ready,
    }
}

/// A disk's free space, from which a guest's volumes are taken one by one.
struct Space {
    free_bytes: u64,
}

impl Space {
    fn of(board: &Context<impl DiskDriver>) -> Result<Self, ReplicaObstacle> {
        if board.disk.is_read_only() {
            return Err(ReplicaObstacle::NoDisk);
        }
        let queue = board.pool.lock().ok_or(ReplicaObstacle::NoDisk)?;
        if queue.pool().health().failure.is_some() || board.disk.has_failed() {
            return Err(ReplicaObstacle::DiskFailed);
        }
        Ok(Self {
            free_bytes: free_bytes(queue.pool()),
        })
    }

    /// Takes what a volume needs to have `bytes`, and returns false if that is not free.
    fn take(&mut self, bytes: u64, stored: Option<&Stored>, is_thin: bool) -> bool {
        if stored.map_or(is_thin, |it| it.is_thin) {
            return self.free_bytes >= MIN_FREE_BYTES;
        }
        let growth = bytes.saturating_sub(stored.map_or(0, |it| it.bytes));
        let reservation =
            growth + (growth / BYTES_PER_NODE_BYTE).next_multiple_of(CHUNK_BYTES as u64);
        let Some(left) = self.free_bytes.checked_sub(reservation) else {
            return false;
        };
        self.free_bytes = left;
        left >= MIN_FREE_BYTES || stored.is_none_or(|it| !it.has_snapshots)
    }
}

/// Checks that all of a guest's replicas would fit on the board `id`, and returns the task that makes or grows the
/// next.
///
/// # Errors
/// Why the disk cannot have them.
#[inline(never)]
pub fn next_task(
    board: &Context<impl DiskDriver>,
    state: &BoardClusterState,
    id: BoardId,
    guest: GuestId,
    provision: Provision,
) -> Result<Option<JobTask>, ReplicaObstacle> {
    let (mut space, mut first) = (Space::of(board)?, None);
    let sizes = state.replicas(guest).map_or(&[][..], |it| &it.sizes);
    if provision != Provision::Make && sizes.len() < state.replicated(guest).count() {
        return Err(ReplicaObstacle::NoRoom);
    }
    for (volume, &mib) in state.replicated(guest).zip(sizes) {
        let name = VolumeName::new(&volume.name).ok_or(ReplicaObstacle::NameTaken)?;
        let (stored, bytes) = (stored(board, &name), u64::from(mib) << 20);
        let holder = board.disk.holders().of(&name);
        if provision == Provision::Make && state.boards_deleting(&volume.name).has(id) {
            // What is in the way is about to be deleted.
            return Ok(None);
        }
        let is_in_the_way = |it: &Stored| {
            let is_held = match provision {
                Provision::Make => matches!(holder, Some(Holder::Guest(_))),
                Provision::Offer => holder.is_some(),
            };
            is_held || it.is_read_only || state.dataset_id(id, &volume.name, it.id) != volume.id
        };
        if is_anothers(state, id, volume) || stored.as_ref().is_some_and(is_in_the_way) {
            return Err(ReplicaObstacle::NameTaken);
        }
        let is_thin = volume.options.is_thin;
        if !space.take(bytes, stored.as_ref(), is_thin) {
            // A copy is not given up for space that backups hold.
            let is_own = provision == Provision::Make && stored.is_some();
            let gains_space = is_own
                && (board.pool.lock())
                    .is_some_and(|mut it| it.pool().is_reclaiming() || it.make_space(None));
            return gains_space.then_some(first).ok_or(ReplicaObstacle::NoRoom);
        }
        let name = volume.name.clone();
        first = first.or_else(|| match stored {
            _ if matches!(holder, Some(Holder::PoolJob(_))) => None,
            None => Some(JobTask::CreateReplica {
                name,
                volume_id: volume.id,
                mib,
                is_thin,
                origin: template(board, volume, bytes),
            }),
            Some(it) => (it.bytes < bytes).then_some(JobTask::Grow { name, mib }),
        });
    }
    Ok(first)
}

/// Whether another guest has a volume of the same name on the board `id`, or gets one with its pending change.
fn is_anothers(state: &BoardClusterState, id: BoardId, volume: &Volume) -> bool {
    state
        .all_volumes()
        .any(|it| it.name == volume.name && it.guest != volume.guest && state.boards_of(it).has(id))
}

/// See [`AgentHost::replica_footprint`](cluster_proto::agent::AgentHost::replica_footprint).
#[cold]
pub fn footprint_mib(
    jobs: &mut PoolRunner<'_>,
    state: &BoardClusterState,
    guest: GuestId,
) -> Option<u32> {
    let (mut reserved, mut others) = (0, 0);
    for volume in state.replicated(guest) {
        let pool = jobs.host.queue().pool();
        let Some(dataset) = pool.find(&volume.name) else {
            continue;
        };
        let template = volume.options.template.as_deref();
        let template = template.and_then(|it| find(pool, Role::Template(it)));
        match dataset.properties.kind {
            // A new copy starts as a clone of the template.
            Kind::Thin => {
                let figures = &mut jobs.jobs.figures;
                figures.update(pool);
                let shared = template.map_or(0, |it| figures.used_bytes(pool, it.id));
                others += figures.used_bytes(pool, dataset.id).saturating_sub(shared);
            }
            _ => reserved += size(dataset),
        }
        if has_kept_snapshots(pool, &volume.name) {
            let id = dataset.id;
            others += jobs.snapshot_bytes(id)?;
        }
    }
    // A pool has at most 4 TiB.
    Some(match others {
        0 => 0,
        _ => (reserved + others).div_ceil(1 << 20) as u32,
    })
}

/// The task that removes the next volume of the former copy on the board `id`, unless any of them has to stay.
#[cold]
pub fn former_removal(
    board: &Context<impl DiskDriver>,
    state: &BoardClusterState,
    id: BoardId,
    guest: GuestId,
) -> Option<JobTask> {
    let mut next = None;
    for volume in state.replicated(guest) {
        let name = VolumeName::new(&volume.name)?;
        let Some(stored) = stored(board, &name) else {
            continue;
        };
        if state.copy_role(id, &volume.name, stored.id) != CopyRole::Former
            || stored.id != volume.id
            || board.disk.holders().of(&name).is_some()
            || (board.pool.lock()).is_some_and(|it| has_kept_snapshots(it.pool(), &volume.name))
        {
            return None;
        }
        next = Some(volume.name.clone());
    }
    Some(JobTask::Remove {
        name: next?,
        with_snapshots: true,
    })
}

/// The volumes of trial restores on the board `id`, except those that an operator has given to another guest.
pub fn trial_volumes(state: &BoardClusterState, id: BoardId) -> Vec<ExpendableVolume> {
    let guests = state.guests().map(|it| it.0);
    guests
        .filter(|it| state.manager(*it) == Manager::Trial)
        .flat_map(|it| state.volumes_of(it))
        .filter(|it| it.kind == VolumeKind::Local && it.board == id && !is_anothers(state, id, it))
        .filter_map(|it| {
            Some(ExpendableVolume {
                name: VolumeName::new(&it.name)?,
                id: it.id.0,
            })
        })
        .collect()
}

/// The volume's template, if this pool has it and it fits into `bytes`. A copy that starts from there shares its space.
fn template(board: &Context<impl DiskDriver>, volume: &Volume, bytes: u64) -> Option<Origin> {
    let name = volume.options.template.clone()?;
    let fits = size(find(board.pool.lock()?.pool(), Role::Template(&name))?) <= bytes;
    fits.then_some(Origin::Template { name })
}
