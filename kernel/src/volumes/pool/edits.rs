//! The jobs' edits of the catalog. Each can be repeated after `Busy`, and then skips what it has done.
//!
//! Where an edit has several steps, a power cut between them leaves nothing worse than a dataset for the clean-up.

use alloc::vec::Vec;

use cluster_proto::ids::VolumeId;
use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::service::jobs::{NewSnapshot, Origin, ReplicaRank};
use cluster_proto::state::types::Name;
use storage::dataset_info::{MAX_SNAPSHOTS, Metadata, Role, find, find_snapshot, snapshots};
use storage::{DatasetInfo, Error, Kind, Pool, Properties, Result, Rollback, Snapshot, Update};

use super::replica_state;
use crate::pool::add_tombstone;

pub fn volume<'a>(pool: &'a Pool, name: &str) -> Result<DatasetInfo<'a>> {
    find(pool, Role::Volume(name)).ok_or(Error::NotFound)
}

/// The snapshots that tools see as the volume `name`.
pub fn parts<'a>(pool: &'a Pool, name: &str) -> impl Iterator<Item = DatasetInfo<'a>> {
    (0..MAX_GUEST_VOLUMES as u8).map_while(move |index| {
        find(
            pool,
            Role::Part {
                volume: name,
                index,
            },
        )
    })
}

pub fn resolve<'a>(pool: &'a Pool, origin: &Origin) -> Result<DatasetInfo<'a>> {
    let found = match origin {
        Origin::Volume { name } => find(pool, Role::Volume(name)),
        Origin::Snapshot { volume, id } => find_snapshot(pool, volume, *id),
        Origin::Template { name } => find(pool, Role::Template(name)),
    };
    found.ok_or(Error::NotFound)
}

/// Deletes a dataset if it exists.
pub fn delete(pool: &mut Pool, role: Role<'_>) -> Result<()> {
    find(pool, role)
        .map(|it| it.id)
        .map_or(Ok(()), |id| pool.delete(id))
}

/// A volume that is to be created, under a name that its job has found free and has claimed.
pub struct NewVolume {
    pub job: u64,
    pub name: Name,
    pub id: VolumeId,
    pub kind: Kind,
    pub blocks: u32,
    pub origin: Option<Origin>,
    /// It has no valid contents until a resync has filled it.
    pub is_replica: bool,
}

impl NewVolume {
    pub fn create(&self, pool: &mut Pool) -> Result<()> {
        if volume(pool, &self.name).is_ok() {
            return delete(pool, Role::Temporary(self.job));
        }
        delete(pool, Role::IncompleteVolume(&self.name))?;
        let metadata = match &self.origin {
            None | Some(Origin::Volume { .. }) => Metadata::NEW,
            Some(origin) => {
                let source = resolve(pool, origin)?;
                let mut id = source.metadata().id;
                // All volumes of a guest share a snapshot's ID.
                if let Origin::Snapshot { volume, .. } = origin {
                    id = mix(id, volume.as_bytes());
                }
                replica_state::seeded(id, source.position)
            }
        };
        let metadata = match self.is_replica {
            true => replica_state::incomplete(metadata),
            false => metadata,
        };
        let metadata = metadata.of_volume(self.id.0);
        let properties = Role::Volume(&self.name).properties(self.kind, self.blocks, &metadata);
        create_clone(pool, self.job, properties, self.origin.as_ref())
    }
}

/// Creates a dataset, as a clone of `origin` and at least as large if there is one. A volume is cloned through a
/// temporary snapshot of the job, which the caller deletes if it finds the dataset there after `Busy`.
pub fn create_clone(
    pool: &mut Pool,
    job: u64,
    mut properties: Properties,
    origin: Option<&Origin>,
) -> Result<()> {
    let temporary = Role::Temporary(job);
    let source = match origin {
        None => None,
        Some(Origin::Volume { name }) => {
            if find(pool, temporary).is_none() {
                pool.snapshot(&[plain_snapshot(pool, name, temporary)?])?;
            }
            find(pool, temporary)
        }
        Some(origin) => Some(resolve(pool, origin)?),
    };
    properties.blocks = source
        .map_or(0, |it| it.properties.blocks)
        .max(properties.blocks);
    let created = pool.create(properties, source.map(|it| it.id)).map(drop);
    if created != Err(Error::Busy) {
        delete(pool, temporary)?;
    }
    created
}

/// Continues an FNV-1a hash.
pub fn mix(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

fn plain_snapshot(pool: &Pool, of: &str, role: Role<'_>) -> Result<Snapshot> {
    Ok(Snapshot {
        volume: volume(pool, of)?.id,
        name: role.name(),
        metadata: Metadata::NEW.encode(),
    })
}

/// Takes snapshots of `sources`, which become the [`parts`] of `name`.
pub fn create_parts(pool: &mut Pool, name: &str, sources: &[Name]) -> Result<()> {
    delete(pool, Role::IncompleteVolume(name))?;
    let mut parts = Vec::new();
    for (index, source) in (0..).zip(sources) {
        parts.push(plain_snapshot(
            pool,
            source,
            Role::Part {
                volume: name,
                index,
            },
        )?);
    }
    pool.snapshot(&parts)
}

/// Deletes all that tools see as the volume `name`. Snapshots go first, so that no later volume can inherit them.
pub fn remove(pool: &mut Pool, name: &str) -> Result<()> {
    let next = |pool: &Pool| {
        snapshots(pool, name)
            .next()
            .or_else(|| parts(pool, name).last())
            .map(|it| it.id)
    };
    while let Some(id) = next(pool) {
        pool.delete(id)?;
    }
    delete(pool, Role::IncompleteVolume(name))?;
    delete(pool, Role::Volume(name))
}

pub fn grow(pool: &mut Pool, name: &str, blocks: u32) -> Result<()> {
    let DatasetInfo { id, properties, .. } = volume(pool, name)?;
    if blocks <= properties.blocks {
        return Ok(());
    }
    pool.update(
        id,
        Properties {
            blocks,
            ..properties.clone()
        },
    )
}

/// Gives a volume's dataset this ID. Unless it `replaces` another, one that has an ID keeps it.
pub fn mark(pool: &mut Pool, name: &str, id: VolumeId, replaces: bool) -> Result<()> {
    let dataset = volume(pool, name)?;
    if dataset.volume_id() != 0 && !replaces {
        return Ok(());
    }
    pool.set_metadata(dataset.id, &dataset.metadata().of_volume(id.0).encode())
}

/// Renames `name` to `kept`, and `other` to `name`, in one step. The two exchange their IDs.
pub fn exchange(pool: &mut Pool, name: &str, other: &str, kept: &str) -> Result<()> {
    let (old, new) = (volume(pool, name)?, volume(pool, other)?);
    let rename = |it: DatasetInfo<'_>, to, predecessor, id| Update {
        id: it.id,
        properties: Role::Volume(to).properties(
            it.properties.kind,
            it.properties.blocks,
            &replica_state::replaced(predecessor, &it.metadata()).of_volume(id),
        ),
    };
    pool.update_all(&[
        rename(old, kept, None, new.volume_id()),
        rename(new, name, Some(&old), old.volume_id()),
    ])
}

/// The snapshot to take of a volume, or `None` if it has it already.
///
/// # Errors
/// `TooManyDatasets` stands for the limit of a volume's snapshots.
pub fn plan_snapshot(pool: &Pool, of: &str, new: &NewSnapshot) -> Result<Option<Snapshot>> {
    let (volume, name) = (
        volume(pool, of)?,
        Role::Snapshot {
            volume: of,
            name: &new.name,
        }
        .name(),
    );
    match find_snapshot(pool, of, new.id) {
        _ if name.is_empty() || new.id == 0 => Err(Error::Invalid),
        Some(it) if it.properties.name == name => Ok(None),
        Some(_) => Err(Error::NameTaken),
        None if pool.find(&name).is_some() => Err(Error::NameTaken),
        None if snapshots(pool, of).count() >= MAX_SNAPSHOTS => Err(Error::TooManyDatasets),
        None => {
            let metadata = Metadata {
                id: new.id,
                time: new.time,
                ..volume.metadata()
            }
            .encode();
            Ok(Some(Snapshot {
                volume: volume.id,
                name,
                metadata,
            }))
        }
    }
}

/// Where a rollback leads.
#[derive(Clone, Copy)]
pub struct RollbackTarget {
    /// The snapshot's ID.
    pub id: u64,
    /// The rank that replicated volumes get.
    pub rank: ReplicaRank,
}

/// Takes a snapshot of `volumes`, and rolls back those that have the snapshot `roll_back_to`.
///
/// # Errors
/// The pool's. After `Busy` it has to be called again.
pub fn take_snapshot(
    pool: &mut Pool,
    volumes: &[Name],
    new: &NewSnapshot,
    roll_back_to: Option<RollbackTarget>,
) -> Result<()> {
    let (mut snapshots, mut rollbacks) = (Vec::new(), Vec::new());
    for name in volumes {
        let Some(keep) = plan_snapshot(pool, name, new)? else {
            continue;
        };
        let present = pool.get(keep.volume)?;
        match roll_back_to.and_then(|it| Some((find_snapshot(pool, name, it.id)?, it.rank))) {
            None => snapshots.push(keep),
            Some((target, rank)) => rollbacks.push(Rollback {
                keep,
                target: target.id,
                blocks: present.properties.blocks,
                metadata: replica_state::rolled_back(&present, &target.metadata(), rank).encode(),
            }),
        }
    }
    if !snapshots.is_empty() {
        pool.snapshot(&snapshots)?;
    }
    if rollbacks.is_empty() {
        Ok(())
    } else {
        pool.rollback(&rollbacks)
    }
}

pub fn delete_snapshot(pool: &mut Pool, volumes: &[Name], id: u64) -> Result<()> {
    for name in volumes {
        if let Ok(volume) = volume(pool, name) {
            add_tombstone(pool, volume.id, id)?;
        }
        if let Some(snapshot) = find_snapshot(pool, name, id) {
            pool.delete(snapshot.id)?;
        }
    }
    Ok(())
}
