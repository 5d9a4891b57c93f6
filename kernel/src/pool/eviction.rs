//! What a full pool gives up before a guest has to wait: the self-test's dataset, trial restores, the snapshots of
//! backups, and then unfinished imports.
//!
//! None holds anything that exists only here. A trial has its backup, the next backup reads everything again, and an
//! import has its file.

use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::replication::pool::BACKUP_PREFIX;
use cluster_proto::replication::tombstones::Tombstones;
use storage::dataset_info::{Metadata, Role, find, snapshots};
use storage::requests::ExpendableVolume;
use storage::{DatasetId, DatasetInfo, Error, Pool, Result};

use crate::info;

/// The dataset on which the self-test writes its patterns.
pub const SCRATCH: Role<'_> = Role::Temporary(u64::from_be_bytes(*b"selftest"));

/// The volume of which this is a backup's snapshot, if it is one.
pub fn backed_up_volume<'a>(dataset: &DatasetInfo<'a>) -> Option<&'a str> {
    match dataset.role()? {
        Role::Snapshot { volume, name } if name.starts_with(BACKUP_PREFIX) => Some(volume),
        _ => None,
    }
}

/// Records that a snapshot is deleted, so that a resync deletes it on the other copies and does not bring it back.
///
/// # Errors
/// `Busy`, `NotFound`, or the pool's failure.
pub fn add_tombstone(pool: &mut Pool, volume: DatasetId, snapshot: u64) -> Result<()> {
    let metadata = with_tombstone(pool.get(volume)?.metadata(), snapshot);
    pool.set_metadata(volume, &metadata.encode())
}

fn with_tombstone(mut metadata: Metadata, snapshot: u64) -> Metadata {
    let stored = &mut metadata.replication[Tombstones::OFFSET..][..Tombstones::BYTES];
    let mut tombstones = Tombstones::read(stored);
    tombstones.add(snapshot);
    stored.copy_from_slice(&tombstones.to_bytes());
    metadata
}

/// See [`Evict`](storage::requests::Evict).
#[cold]
pub(super) fn evict(
    pool: &mut Pool,
    writer: Option<DatasetId>,
    trial_volumes: &[ExpendableVolume],
) -> Result<()> {
    if let Some(scratch) = find(pool, SCRATCH).map(|it| it.id) {
        return pool.delete(scratch);
    }
    if let Some(volume) = trial_volumes.iter().find_map(|it| trial_dataset(pool, it)) {
        pool.delete(volume)?;
        info!("disk: the pool is full, so a volume of a trial restore is deleted");
        return Ok(());
    }
    let writer = match writer.and_then(|it| pool.get(it).ok()?.role()) {
        Some(Role::Volume(name)) => Some(name),
        _ => None,
    };
    // Without its own snapshot, the writer overwrites its chunks in place.
    let snapshot = pool
        .datasets()
        .filter(|it| backed_up_volume(it).is_some())
        .min_by_key(|it| (backed_up_volume(it) != writer, it.id.created()));
    if let Some(id) = snapshot.map(|it| it.metadata().id) {
        return delete_backup_snapshot(pool, id);
    }
    // One import never displaces another.
    let import = pool.datasets().filter(|_| writer.is_some()).find(|it| {
        matches!(
            it.role(),
            Some(Role::IncompleteVolume(_) | Role::IncompleteTemplate(_))
        )
    });
    pool.delete(import.ok_or(Error::Full)?.id)?;
    info!("disk: the pool is full, so an unfinished import is deleted");
    Ok(())
}

/// The dataset of a trial's volume, complete or not, unless an operator has taken a snapshot of it.
fn trial_dataset(pool: &Pool, volume: &ExpendableVolume) -> Option<DatasetId> {
    let name = volume.name.as_str();
    find(pool, Role::Volume(name))
        .filter(|it| it.volume_id() == volume.id && !has_kept_snapshots(pool, name))
        .or_else(|| find(pool, Role::IncompleteVolume(name)))
        .map(|it| it.id)
}

/// Whether a volume has a snapshot that the board must not delete.
pub fn has_kept_snapshots(pool: &Pool, volume: &str) -> bool {
    snapshots(pool, volume).any(|it| backed_up_volume(&it).is_none())
}

/// Deletes it from all of its guest's volumes at once, or a rollback to it could mix two moments.
///
/// The tombstones are part of the same operation, because a running resync learns of the deletion from them.
fn delete_backup_snapshot(pool: &mut Pool, id: u64) -> Result<()> {
    let (mut snapshots, mut volumes) = (
        heapless::Vec::<_, MAX_GUEST_VOLUMES>::new(),
        heapless::Vec::<_, MAX_GUEST_VOLUMES>::new(),
    );
    let parts = pool.datasets().filter(|it| it.metadata().id == id);
    let parts = parts.filter_map(|it| Some((it.id, backed_up_volume(&it)?)));
    for (snapshot, volume) in parts.take(MAX_GUEST_VOLUMES) {
        snapshots.extend([snapshot]);
        let volume = find(pool, Role::Volume(volume));
        volumes.extend(volume.map(|it| (it.id, with_tombstone(it.metadata(), id).encode())));
    }
    pool.delete_all(&snapshots, &volumes)?;
    info!("disk: the pool is full, so a backup's snapshot is deleted");
    Ok(())
}

#[cfg(test)]
mod tests {
    use storage::Kind;

    use super::*;
    use crate::pool::BoardPool;
    use crate::testing::FakeDisk;

    #[test]
    fn the_self_tests_dataset_is_evicted_first() {
        let board = BoardPool::new();
        FakeDisk::with_pool().open(&board);
        board.lock().unwrap().with_pool(|pool, _| {
            let [trial, scratch] = [Role::Volume("trial"), SCRATCH].map(|role| {
                let properties = role.properties(Kind::Reserved, 16, &Metadata::NEW);
                pool.create(properties, None).unwrap()
            });
            let expendable = |id| {
                let name = storage::VolumeName::new("trial").unwrap();
                [ExpendableVolume { name, id }]
            };
            evict(pool, None, &expendable(0)).unwrap();
            assert!(pool.get(trial).is_ok() && pool.get(scratch).is_err());
            assert_eq!(
                evict(pool, None, &expendable(7)),
                Err(Error::Full),
                "it only has that name"
            );
            evict(pool, None, &expendable(0)).unwrap();
            assert!(pool.get(trial).is_err());
        });
    }
}
