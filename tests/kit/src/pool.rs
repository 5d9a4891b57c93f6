//! A fake disk's reports, and its jobs that have no stream. Snapshots, clones and templates copy their data.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use cluster_proto::ids::{GuestId, VolumeId};
use cluster_proto::service::datasets::{
    DatasetEntry, DatasetKind, DatasetPage, DiskReport, PAGE_ENTRIES,
};
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, JobTask, NewSnapshot, Origin};
use cluster_proto::service::volume_stream::CHUNK;
use cluster_proto::state::types::Name;

use crate::disk::{DISK_MIB, Disk, MIB, Pool, Snapshot, Volume};

fn used_bytes(bytes: &[u8]) -> u64 {
    static ZEROS: [u8; CHUNK] = [0; CHUNK];
    (bytes.chunks(CHUNK).filter(|it| **it != ZEROS).count() * CHUNK) as u64
}

fn entry(kind: DatasetKind, name: &str, bytes: &[u8]) -> DatasetEntry {
    DatasetEntry {
        kind,
        name: name.try_into().expect("a short name"),
        snapshot: Name::new(),
        id: 0,
        volume_id: VolumeId::NONE,
        time: 0,
        bytes: bytes.len() as u64,
        used_bytes: used_bytes(bytes),
        snapshot_bytes: None,
        is_thin: false,
        is_read_only: false,
        is_taken: false,
        is_ready: true,
        awaits_resync: false,
        replica: 0,
        generation: 0,
        version: 0,
    }
}

impl Volume {
    fn snapshot(&self, id: u64) -> Option<&Snapshot> {
        self.snapshots.iter().find(|it| it.id == id)
    }

    fn take_snapshot(&mut self, new: &NewSnapshot) {
        assert!(
            self.snapshots.iter().all(|it| *it.name != *new.name),
            "a snapshot's name is used twice"
        );
        self.snapshots.push(Snapshot {
            name: new.name.to_string(),
            id: new.id,
            time: new.time,
            bytes: self.bytes.clone(),
        });
    }

    /// Tests write only to the first bytes of a volume.
    fn version(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.bytes[..512]);
        hasher.finish()
    }
}

impl Disk {
    pub(crate) fn report(&self) -> DiskReport {
        let mut report = DiskReport {
            bytes: (DISK_MIB * MIB) as u64 + self.grown_bytes,
            ..self.pool.report.clone()
        };
        for volume in self.volumes.values() {
            let used = used_bytes(&volume.bytes);
            report.used_bytes += used;
            report.reserved_bytes += if volume.is_thin {
                0
            } else {
                volume.bytes.len() as u64 - used
            };
        }
        report.free_bytes = report
            .bytes
            .saturating_sub(report.used_bytes + report.reserved_bytes);
        report
    }

    pub(crate) fn datasets(&self, from: u16) -> DatasetPage {
        let mut all = Vec::new();
        for (name, volume) in &self.volumes {
            let is_unfinished = self.pool.unfinished.contains(name);
            let differing = volume
                .snapshots
                .iter()
                .filter(|it| it.bytes != volume.bytes);
            all.push(DatasetEntry {
                snapshot_bytes: Some(differing.map(|it| used_bytes(&it.bytes)).sum()),
                volume_id: volume.id,
                is_thin: volume.is_thin,
                is_taken: self.is_open(name) || is_unfinished,
                is_ready: !is_unfinished,
                replica: volume.is_replica.into(),
                version: volume.version(),
                ..entry(DatasetKind::Volume, name, &volume.bytes)
            });
            all.extend(volume.snapshots.iter().map(|it| DatasetEntry {
                snapshot: it.name.as_str().try_into().expect("a short name"),
                id: it.id,
                time: it.time,
                ..entry(DatasetKind::Snapshot, name, &it.bytes)
            }));
        }
        let templates = self.pool.templates.iter();
        all.extend(templates.map(|it| DatasetEntry {
            id: it.id,
            time: it.time,
            ..entry(DatasetKind::Template, &it.name, &it.bytes)
        }));
        DatasetPage {
            edition: all.len() as u32,
            next: Some(from + PAGE_ENTRIES as u16).filter(|it| usize::from(*it) < all.len()),
            entries: all
                .into_iter()
                .skip(from.into())
                .take(PAGE_ENTRIES)
                .collect(),
        }
    }

    /// Runs a job that has no stream.
    pub(crate) fn run_job(&mut self, request: &JobRequest) -> JobStatus {
        if let JobTask::GrowPool {} = request.task {
            self.wants_growth = true;
            return JobStatus::Running {};
        }
        if self.finished.contains(&request.id) {
            return JobStatus::Done {};
        }
        if self.pool.hangs {
            return JobStatus::Running {};
        }
        if let Err(error) = self.carry_out(&request.task) {
            return error.into();
        }
        self.finished.insert(request.id);
        match request.task {
            // A real board has to flush first, so the tool can be interrupted between two exchanges.
            JobTask::Exchange { .. } => JobStatus::Running {},
            _ => JobStatus::Done {},
        }
    }

    /// Applies a task, and notes it for the other copies if its guest runs here.
    pub(crate) fn carry_out(&mut self, task: &JobTask) -> Result<(), JobError> {
        self.apply(task)?;
        if let Some(guest) = self.writer(task) {
            let unreplicated = self.pool.unreplicated.entry(guest).or_default();
            unreplicated.push(task.clone());
        }
        Ok(())
    }

    /// The running guest whose volumes a task changes.
    fn writer(&self, task: &JobTask) -> Option<GuestId> {
        let name = match task {
            JobTask::Snapshot { volumes, .. }
            | JobTask::DeleteSnapshot { volumes, .. }
            | JobTask::Rollback { volumes, .. } => volumes.first()?,
            JobTask::Grow { name, .. }
            | JobTask::Remove { name, .. }
            | JobTask::Exchange { name, .. } => name,
            _ => return None,
        };
        self.open
            .iter()
            .find(|it| it.1.iter().any(|open| **open == **name))
            .map(|it| *it.0)
    }

    pub(crate) fn apply(&mut self, task: &JobTask) -> Result<(), JobError> {
        let is_in_use = self.writer(task).is_some();
        let (pool, all) = (&mut self.pool, &mut self.volumes);
        if pool.fails.is_some_and(|fails| fails(task)) {
            return Err(JobError::DiskFailed);
        }
        let mut change = |names: &[Name], change: &mut dyn FnMut(&mut Volume)| {
            names.iter().try_for_each(|name| {
                all.get_mut(name.as_str())
                    .map(&mut *change)
                    .ok_or(JobError::NotFound)
            })
        };
        match task {
            JobTask::Snapshot { volumes, snapshot } => {
                change(volumes, &mut |it| it.take_snapshot(snapshot))?
            }
            JobTask::DeleteSnapshot { volumes, id } => {
                change(volumes, &mut |it| it.snapshots.retain(|it| it.id != *id))?
            }
            JobTask::Rollback { .. } | JobTask::Remove { .. } | JobTask::Exchange { .. }
                if is_in_use =>
            {
                return Err(JobError::InUse);
            }
            JobTask::Rollback {
                volumes, id, keep, ..
            } => change(volumes, &mut |volume| {
                volume.take_snapshot(keep);
                if let Some(snapshot) = volume.snapshot(*id) {
                    (volume.bytes, volume.is_replica) =
                        (padded(&snapshot.bytes, volume.bytes.len()), false);
                }
            })?,
            JobTask::Grow { name, mib } => change(std::slice::from_ref(name), &mut |it| {
                it.bytes = padded(&it.bytes, *mib as usize * MIB)
            })?,
            JobTask::Create {
                name,
                volume_id,
                mib,
                is_thin,
                origin,
            }
            | JobTask::CreateReplica {
                name,
                volume_id,
                mib,
                is_thin,
                origin,
            } => {
                let contents = origin
                    .as_ref()
                    .map_or(Some(&[][..]), |it| contents(pool, all, it));
                let bytes = padded(contents.ok_or(JobError::NotFound)?, *mib as usize * MIB);
                if all.contains_key(name.as_str()) {
                    return Err(JobError::Exists);
                }
                all.insert(
                    name.to_string(),
                    Volume {
                        id: *volume_id,
                        bytes,
                        is_thin: *is_thin,
                        ..Volume::default()
                    },
                );
            }
            JobTask::Mark {
                name, volume_id, ..
            } => change(std::slice::from_ref(name), &mut |it| it.id = *volume_id)?,
            JobTask::DeleteTemplate { name } => pool.templates.retain(|it| *it.name != **name),
            JobTask::Scrub { volume } => change(volume.as_slice(), &mut |it| {
                pool.report.scrub.checked_bytes = used_bytes(&it.bytes)
            })?,
            JobTask::Measure {} | JobTask::Refresh {} => {}
            JobTask::Remove { name, .. } => {
                drop(all.remove(name.as_str()).ok_or(JobError::NotFound)?)
            }
            JobTask::Exchange {
                name,
                replacement,
                keep_as,
            } => exchange(all, name, replacement, keep_as)?,
            JobTask::SnapshotOnSave { name, volumes } => {
                let parts = volumes
                    .iter()
                    .map(|it| Some(&all.get(it.as_str())?.bytes[..]));
                let bytes = parts
                    .collect::<Option<Vec<_>>>()
                    .ok_or(JobError::NotFound)?
                    .concat();
                self.put(name, bytes);
            }
            _ => return Err(JobError::Invalid),
        }
        Ok(())
    }
}

/// The ID and the snapshots stay with the name, and neither volume is a replica afterwards.
fn exchange(
    all: &mut BTreeMap<String, Volume>,
    name: &str,
    replacement: &str,
    keep_as: &str,
) -> Result<(), JobError> {
    if !all.contains_key(name) || !all.contains_key(replacement) {
        return Err(JobError::NotFound);
    }
    if all.contains_key(keep_as) {
        return Err(JobError::Exists);
    }
    let [mut old, mut new] = [name, replacement].map(|it| Volume {
        is_replica: false,
        ..all.remove(it).unwrap_or_default()
    });
    std::mem::swap(&mut old.id, &mut new.id);
    new.snapshots = std::mem::take(&mut old.snapshots);
    all.extend([(keep_as.into(), old), (name.into(), new)]);
    Ok(())
}

pub(crate) fn contents<'a>(
    pool: &'a Pool,
    volumes: &'a BTreeMap<String, Volume>,
    origin: &Origin,
) -> Option<&'a [u8]> {
    Some(match origin {
        Origin::Volume { name } => &volumes.get(name.as_str())?.bytes,
        Origin::Snapshot { volume, id } => &volumes.get(volume.as_str())?.snapshot(*id)?.bytes,
        Origin::Template { name } => &pool.templates.iter().find(|it| *it.name == **name)?.bytes,
    })
}

fn padded(bytes: &[u8], length: usize) -> Vec<u8> {
    let mut padded = vec![0; length.max(bytes.len())];
    padded[..bytes.len()].copy_from_slice(bytes);
    padded
}
