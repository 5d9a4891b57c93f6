//! A replica's datasets in the pool's catalog. Each change here can be repeated after [`Error::Busy`].
//!
//! Replication's part of a dataset's metadata holds the [`ReplicaMetadata`] and the [`BarrierRecord`], and then
//! the [`Lineage`] and the [`Tombstones`].

use alloc::vec::Vec;
use core::ops::Range;

use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::replication::barriers::BarrierRecord;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::replication::lineage::Lineage;
use cluster_proto::replication::pool::{Dataset, DatasetState, SnapshotInfo};
use cluster_proto::replication::tombstones::Tombstones;
use cluster_proto::replication::volume_change::VolumeChange;
use storage::dataset_info::{self, LABEL_BYTES, MAX_SNAPSHOTS, Metadata, REPLICATION_BYTES, Role};
use storage::requests::BLOCK_SECTORS;
use storage::{
    DatasetId, DatasetInfo, Error, Kind, MAX_VOLUME_BLOCKS, Name, Pool, Properties, Queue, Result,
    Snapshot,
};

use super::{ChangeError, Volume};

const _: () = assert!(ReplicaMetadata::BYTES + BarrierRecord::BYTES <= Lineage::OFFSET);
const _: () = assert!(Tombstones::OFFSET + Tombstones::BYTES <= REPLICATION_BYTES);

/// The replica metadata in replication's part of a dataset's metadata; `None` if the volume has never been a replica.
pub fn pool_metadata(replication: &[u8]) -> Option<ReplicaMetadata> {
    ReplicaMetadata::read(replication).filter(|it| *it != ReplicaMetadata::NONE)
}

/// A number that is equal and not zero on two boards only if their copies of a volume hold the same bytes.
pub fn pool_version(dataset: &DatasetInfo<'_>) -> u64 {
    state_of(dataset).lineage.version(dataset.position)
}

/// A version that all of these `blocks` have. They lie in one chunk.
///
/// # Errors
/// As [`Pool::last_change`].
#[cold]
pub fn block_version(
    pool: &mut Pool,
    io: &mut dyn Queue,
    dataset: DatasetId,
    blocks: Range<u32>,
) -> Result<BlockVersion> {
    let sector = u64::from(blocks.start) * BLOCK_SECTORS;
    let mut changed_at = 0;
    for block in blocks {
        changed_at = changed_at.max(pool.last_change(io, dataset, block)?);
    }
    let dataset = pool.get(dataset)?;
    let state = state_of(&dataset);
    let version = BlockVersion::new(state.lineage, state.stamp, sector, changed_at);
    Ok(match dataset.role() {
        Some(Role::Snapshot { .. } | Role::Template(_)) => {
            version.in_snapshot(dataset.metadata().id)
        }
        _ => version,
    })
}

pub fn barrier_record(dataset: &DatasetInfo<'_>) -> BarrierRecord {
    BarrierRecord::read(&dataset.metadata().replication[ReplicaMetadata::BYTES..])
}

pub fn sectors_of(dataset: &DatasetInfo<'_>) -> u64 {
    u64::from(dataset.properties.blocks) * BLOCK_SECTORS
}

fn blocks_for(sectors: u64) -> Result<u32> {
    let blocks = u32::try_from(sectors.div_ceil(BLOCK_SECTORS)).ok();
    blocks
        .filter(|it| *it <= MAX_VOLUME_BLOCKS)
        .ok_or(Error::Invalid)
}

#[cold]
pub fn state_of(dataset: &DatasetInfo<'_>) -> DatasetState {
    let replication = dataset.metadata().replication;
    DatasetState {
        sectors: sectors_of(dataset),
        stamp: dataset.position,
        lineage: Lineage::read(&replication[Lineage::OFFSET..]),
        tombstones: Tombstones::read(&replication[Tombstones::OFFSET..]),
    }
}

/// The stamp for a write that belongs to no history.
#[inline(never)]
pub fn outside_stamp(pool: &Pool, volume: DatasetId) -> u64 {
    pool.get(volume)
        .map_or(0, |it| state_of(&it).lineage.outside_stamp(it.position))
}

pub(super) fn handles(volumes: &[Volume]) -> Vec<DatasetId> {
    volumes.iter().map(|it| it.dataset).collect()
}

/// Returns true if a size has changed.
#[cold]
pub(super) fn reload_sizes(pool: &Pool, volumes: &mut [Volume]) -> bool {
    let mut has_changed = false;
    for volume in volumes {
        let sectors = pool
            .get(volume.dataset)
            .map_or(volume.sectors, |it| sectors_of(&it));
        has_changed |= core::mem::replace(&mut volume.sectors, sectors) != sectors;
    }
    has_changed
}

/// What an update can run out of.
#[derive(Clone, Copy)]
pub struct Headroom {
    /// The space that is neither used nor reserved. It is negative while the pool is overcommitted.
    bytes: i64,
    datasets: usize,
}

impl Headroom {
    #[cold]
    pub fn of(pool: &Pool) -> Self {
        let usage = pool.usage();
        Self {
            bytes: usage.capacity as i64 - (usage.used + usage.reserved) as i64,
            datasets: pool.free_datasets(),
        }
    }

    /// Whether a small write is safe from finding the pool full, even beside the guests' writes in flight.
    pub fn is_ample(self) -> bool {
        const AMPLE_BYTES: i64 = 16 << 20;
        self.bytes >= AMPLE_BYTES
    }

    /// The lesser of each.
    pub fn least(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.min(other.bytes),
            datasets: self.datasets.min(other.datasets),
        }
    }

    /// Whether there is more of either than `before`.
    pub fn exceeds(self, before: Self) -> bool {
        self.bytes > before.bytes || self.datasets > before.datasets
    }
}

#[inline(never)]
pub(super) fn find<'a>(
    pool: &'a Pool,
    volumes: &[Volume],
    dataset: Dataset,
) -> Option<DatasetInfo<'a>> {
    let volume = pool
        .get(volumes.get(usize::from(dataset.volume))?.dataset)
        .ok()?;
    match dataset.snapshot {
        Some(id) => dataset_info::find_snapshot(pool, &volume.properties.name, id),
        None => Some(volume),
    }
}

/// The volume's snapshot with this index, oldest first.
#[cold]
pub fn nth_snapshot(pool: &Pool, volume: DatasetId, index: usize) -> Option<SnapshotInfo> {
    let all: Vec<_> =
        dataset_info::snapshots(pool, &pool.get(volume).ok()?.properties.name).collect();
    let older_than = |one: &DatasetInfo<'_>| {
        all.iter()
            .filter(|it| it.id.created() < one.id.created())
            .count()
    };
    let snapshot = all.iter().find(|it| older_than(it) == index)?;
    let (Role::Snapshot { name, .. }, Metadata { id, time, .. }) =
        (snapshot.role()?, snapshot.metadata())
    else {
        return None;
    };
    Some(SnapshotInfo {
        id,
        time,
        name: name.try_into().ok()?,
    })
}

/// Replaces some bytes of replication's part of a dataset's metadata.
#[cold]
fn patch(pool: &mut Pool, dataset: DatasetId, offset: usize, bytes: &[u8]) -> Result<()> {
    let mut metadata = pool.get(dataset)?.metadata();
    metadata.replication[offset..][..bytes.len()].copy_from_slice(bytes);
    pool.set_metadata(dataset, &metadata.encode())
}

#[cold]
pub fn edit_lineage(pool: &mut Pool, volume: DatasetId, edit: &dyn Fn(&mut Lineage)) -> Result<()> {
    let mut lineage = state_of(&pool.get(volume)?).lineage;
    edit(&mut lineage);
    patch(pool, volume, Lineage::OFFSET, &lineage.to_bytes())
}

pub fn set_metadata(
    pool: &mut Pool,
    volumes: &[DatasetId],
    metadata: &ReplicaMetadata,
    record: &BarrierRecord,
) -> Result<()> {
    let bytes = [metadata.to_bytes(), record.to_bytes()];
    for &volume in volumes {
        patch(pool, volume, 0, bytes.as_flattened())?;
    }
    Ok(())
}

pub fn set_lineages(
    pool: &mut Pool,
    volumes: &[DatasetId],
    lineages: &[Option<Lineage>; MAX_GUEST_VOLUMES],
) -> Result<()> {
    for (volume, lineage) in volumes.iter().zip(lineages) {
        if let Some(lineage) = lineage {
            patch(pool, *volume, Lineage::OFFSET, &lineage.to_bytes())?;
        }
    }
    Ok(())
}

#[cold]
pub fn grow(pool: &mut Pool, volume: DatasetId, sectors: u64) -> Result<()> {
    let (properties, blocks) = (pool.get(volume)?.properties.clone(), blocks_for(sectors)?);
    match blocks > properties.blocks {
        true => pool.update(
            volume,
            Properties {
                blocks,
                ..properties
            },
        ),
        false => Ok(()),
    }
}

/// Takes a snapshot of the volumes that have a size for it and lack it.
///
/// The owner has checked the name and the limit against its own pool. This one may have other snapshots, and must take
/// this one all the same.
#[cold]
pub fn take_snapshot(
    pool: &mut Pool,
    volumes: &[DatasetId],
    sizes: &[u64],
    info: &SnapshotInfo,
) -> Result<()> {
    let mut snapshots = Vec::new();
    for (&volume, &sectors) in volumes.iter().zip(sizes).filter(|it| *it.1 != 0) {
        let dataset = pool.get(volume)?;
        if dataset_info::find_snapshot(pool, &dataset.properties.name, info.id).is_some() {
            continue;
        }
        let name = unused_name(pool, &dataset.properties.name, info);
        let metadata = Metadata {
            id: info.id,
            time: info.time,
            ..dataset.metadata()
        }
        .encode();
        if sectors >= sectors_of(&dataset) {
            snapshots.push(Snapshot {
                volume,
                name,
                metadata,
            });
            continue;
        }
        // The volume has only zeros beyond the snapshot's end, but the pool needs holes there.
        let (blocks, end) = (blocks_for(sectors)?, dataset.properties.blocks);
        pool.discard(volume, blocks..end, outside_stamp(pool, volume))?;
        pool.create(
            Properties {
                name,
                kind: Kind::Snapshot,
                blocks,
                metadata,
            },
            Some(volume),
        )?;
    }
    match snapshots.is_empty() {
        true => Ok(()),
        false => pool.snapshot(&snapshots),
    }
}

/// The name of a snapshot's dataset. If another snapshot has that name, the ID is appended.
fn unused_name(pool: &Pool, volume: &str, info: &SnapshotInfo) -> Name {
    const STEM_BYTES: usize = LABEL_BYTES - "-".len() - 2 * size_of::<u64>();
    let name = Role::Snapshot {
        volume,
        name: &info.name,
    }
    .name();
    if pool.find(&name).is_none() {
        return name;
    }
    let stem = info.name.get(..STEM_BYTES).unwrap_or(&info.name);
    Role::Snapshot {
        volume,
        name: &alloc::format!("{stem}-{:x}", info.id),
    }
    .name()
}

fn next_to_prune(pool: &Pool, volume: &DatasetInfo<'_>, deleted: &Tombstones) -> Option<DatasetId> {
    let mut snapshots = dataset_info::snapshots(pool, &volume.properties.name);
    snapshots
        .find(|it| deleted.contains(it.metadata().id))
        .map(|it| it.id)
}

fn merged_tombstones(volume: &DatasetInfo<'_>, deleted: &Tombstones) -> Tombstones {
    let mut tombstones = state_of(volume).tombstones;
    tombstones.merge(deleted);
    tombstones
}

/// Whether [`prune`] would change anything.
#[cold]
pub fn needs_prune(pool: &Pool, volume: DatasetId, deleted: &Tombstones) -> bool {
    pool.health().failure.is_none()
        && pool.get(volume).is_ok_and(|it| {
            merged_tombstones(&it, deleted) != state_of(&it).tombstones
                || next_to_prune(pool, &it, deleted).is_some()
        })
}

/// Records the tombstones, and deletes their snapshots.
#[cold]
pub fn prune(pool: &mut Pool, volume: DatasetId, deleted: &Tombstones) -> Result<()> {
    let tombstones = merged_tombstones(&pool.get(volume)?, deleted);
    patch(pool, volume, Tombstones::OFFSET, &tombstones.to_bytes())?;
    while let Some(snapshot) = next_to_prune(pool, &pool.get(volume)?, deleted) {
        pool.delete(snapshot)?;
    }
    Ok(())
}

/// Refuses a change that this pool could not make. Once it is in the stream it cannot be refused any more.
#[cold]
pub fn check_change(
    pool: &Pool,
    volumes: &[DatasetId],
    change: &VolumeChange,
) -> core::result::Result<(), ChangeError> {
    let get = |volume: &DatasetId| pool.get(*volume).map_err(|_| ChangeError::Failed);
    match change {
        VolumeChange::Snapshot(info) => {
            for volume in volumes {
                let volume = get(volume)?.properties.name.as_str();
                let name = Role::Snapshot {
                    volume,
                    name: &info.name,
                }
                .name();
                if name.is_empty() || info.id == 0 {
                    return Err(ChangeError::Failed);
                } else if pool.find(&name).is_some()
                    || dataset_info::find_snapshot(pool, volume, info.id).is_some()
                {
                    return Err(ChangeError::Exists);
                } else if dataset_info::snapshots(pool, volume).count() >= MAX_SNAPSHOTS
                    || pool.free_datasets() < volumes.len()
                {
                    return Err(ChangeError::TooManySnapshots);
                }
            }
        }
        VolumeChange::Grow { volume, sectors } => {
            let volume = get(volumes
                .get(usize::from(*volume))
                .ok_or(ChangeError::Failed)?)?;
            let blocks = blocks_for(*sectors).map_err(|_| ChangeError::Full)?;
            if !pool.can_grow(volume.id, blocks) {
                return Err(ChangeError::Full);
            }
        }
        VolumeChange::DeleteSnapshot { .. } => {}
    }
    Ok(())
}
