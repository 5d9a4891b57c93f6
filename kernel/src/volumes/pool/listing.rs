//! Describes a pool's datasets to tools.

use cluster_proto::ids::Micros;
use cluster_proto::ids::VolumeId;
use cluster_proto::service::datasets::{DatasetEntry, DatasetKind, DatasetPage, PAGE_ENTRIES};
use storage::dataset_info::Role;
use storage::{BLOCK_BYTES, DatasetInfo, Kind, Pool};

use super::edits::{mix, parts};
use super::{PoolJobs, PoolRunner};
use crate::replication::{pool_metadata, pool_version};
use crate::volumes::jobs::Effect;

/// The space that is neither used nor reserved, in bytes.
pub fn free_bytes(pool: &Pool) -> u64 {
    let usage = pool.usage();
    usage.capacity.saturating_sub(usage.used + usage.reserved)
}

pub fn size(dataset: DatasetInfo<'_>) -> u64 {
    u64::from(dataset.properties.blocks) * BLOCK_BYTES as u64
}

impl PoolJobs {
    /// True while a job makes this volume. It may be in the catalog already, but is not durable.
    pub fn is_creating(&self, volume: &str) -> bool {
        self.running
            .iter()
            .any(|it| matches!(it.effect, Some(Effect::Created)) && it.volumes[0] == volume)
    }

    /// True while a job removes this volume. It may have left the catalog already, but its space is not free.
    pub fn is_removing(&self, volume: &str) -> bool {
        self.running
            .iter()
            .any(|it| matches!(it.effect, Some(Effect::Removed)) && it.volumes[0] == volume)
    }

    /// True while a job creates, grows, replaces or removes this volume.
    pub fn is_changing(&self, volume: &str) -> bool {
        let mut changes = self.running.iter().filter(|it| it.effect.is_some());
        changes.any(|job| job.volumes.iter().any(|it| it == volume))
    }

    /// True while a tool is importing this incomplete dataset.
    fn is_filling(&self, role: Role<'_>, now: Micros) -> bool {
        self.running
            .iter()
            .any(|it| it.fills(role) && !it.is_stalled(now))
    }

    /// Describes a dataset that tools see. Only a job counts as its user here.
    #[inline(never)]
    fn describe(&self, pool: &Pool, dataset: DatasetInfo<'_>, now: Micros) -> Option<DatasetEntry> {
        let (role, metadata) = (dataset.role()?, dataset.metadata());
        let (kind, name, snapshot) = match role {
            Role::Volume(name)
            | Role::IncompleteVolume(name)
            | Role::Part {
                volume: name,
                index: 0,
            } => (DatasetKind::Volume, name, ""),
            Role::Template(name) | Role::IncompleteTemplate(name) => {
                (DatasetKind::Template, name, "")
            }
            Role::Snapshot { volume, name } => (DatasetKind::Snapshot, volume, name),
            Role::Part { .. } | Role::Temporary(_) | Role::BootImage(_) => return None,
        };
        let is_incomplete = matches!(
            role,
            Role::IncompleteVolume(_) | Role::IncompleteTemplate(_)
        );
        let is_new = !is_incomplete && kind == DatasetKind::Volume && self.is_creating(name);
        let mut entry = DatasetEntry {
            kind,
            name: name.try_into().ok()?,
            snapshot: snapshot.try_into().ok()?,
            id: metadata.id,
            volume_id: VolumeId::NONE,
            time: metadata.time,
            bytes: size(dataset),
            used_bytes: self.figures.used_bytes(pool, dataset.id),
            snapshot_bytes: None,
            is_thin: dataset.properties.kind != Kind::Reserved,
            is_read_only: metadata.is_read_only,
            is_taken: is_new || self.is_filling(role, now),
            is_ready: !is_incomplete && !is_new,
            awaits_resync: false,
            replica: 0,
            generation: 0,
            version: 0,
        };
        if let Role::Volume(_) = role {
            (entry.volume_id, entry.time) = (VolumeId(dataset.volume_id()), 0);
            let mark = pool_metadata(&metadata.replication);
            entry.replica = mark.map_or(0, |it| it.name);
            entry.generation = mark.map_or(0, |it| it.generation);
            entry.awaits_resync = mark.is_some_and(|it| it.is_incomplete());
            entry.snapshot_bytes = self.figures.snapshot_bytes(pool, dataset);
            entry.version = pool_version(&dataset);
        } else if let Role::Part { .. } = role {
            entry.is_read_only = true;
            for part in parts(pool, name).skip(1) {
                entry.bytes += size(part);
                entry.used_bytes += self.figures.used_bytes(pool, part.id);
            }
        }
        Some(entry)
    }
}

impl PoolRunner<'_> {
    /// A page of all volumes, snapshots and templates.
    #[cold]
    pub(super) fn dataset_page(&mut self, from: u16) -> DatasetPage {
        let (now, pool) = (self.host.now(), self.host.queue().pool());
        self.jobs.figures.update(pool);
        let (mut page, mut edition) = (DatasetPage::default(), 0);
        for (index, dataset) in (0..).zip(pool.datasets()) {
            edition = mix(!edition, dataset.properties.name.as_bytes());
            if page.entries.len() == PAGE_ENTRIES {
                page.next.get_or_insert(index);
            } else if index >= from {
                page.entries.extend(self.jobs.describe(pool, dataset, now));
            }
        }
        page.edition = (edition ^ edition >> u32::BITS) as u32;
        for entry in page
            .entries
            .iter_mut()
            .filter(|it| it.kind == DatasetKind::Volume && it.is_ready)
        {
            entry.is_taken = self.host.user(&entry.name).is_some();
        }
        page
    }
}
