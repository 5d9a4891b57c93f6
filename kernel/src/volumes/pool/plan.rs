//! Checks a request, claims its volumes, and decides on the job's work. Nothing is changed yet.

use alloc::boxed::Box;

use cluster_proto::ids::VolumeId;
use cluster_proto::service::jobs::{
    ExportMode, ImportTarget, JobError, JobTask, NewSnapshot, Origin, VolumeNames,
};
use cluster_proto::state::types::Name;
use storage::VolumeName;
use storage::dataset_info::{Role, find, find_snapshot, snapshots};
use storage::{BLOCK_BYTES, Error, Kind, MAX_VOLUME_BLOCKS, Pool};

use super::commit::Commit;
use super::edits::{self, NewVolume};
use super::export::Export;
use super::host::{JobHost, VolumeUser, ensure, job_error};
use super::import::{Destination, Import};
use super::job::{Job, Work};
use super::measure::{Figures, Measure};
use super::patch::Patch;
use super::repair::Repair;
use super::replica_state;
use crate::volumes::jobs::Effect;

type Result<T = Work> = core::result::Result<T, JobError>;

/// Prepares one job.
pub struct Planner<'a> {
    pub job: &'a mut Job,
    /// The jobs that are running.
    pub others: &'a [Job],
    pub figures: &'a mut Figures,
    pub host: &'a mut dyn JobHost,
}

fn blocks(mib: u32) -> Result<u32> {
    let blocks = mib.checked_mul((1 << 20) / BLOCK_BYTES as u32);
    blocks
        .filter(|it| *it <= MAX_VOLUME_BLOCKS)
        .ok_or(JobError::NoSpace)
}

fn edit(edit: impl Fn(&mut Pool) -> storage::Result<()> + Send + Sync + 'static) -> Result {
    Ok(Work::Edit(Commit::new(edit)))
}

impl Planner<'_> {
    #[cold]
    pub fn task(&mut self, task: &JobTask) -> Result {
        match task.clone() {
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
                if let Some(origin) = &origin {
                    self.check_complete(origin)?;
                    edits::resolve(self.pool(), origin).map_err(job_error)?;
                }
                ensure(volume_id.is_valid(), JobError::Invalid)?;
                self.claim_new(&name)?;
                let kind = if is_thin { Kind::Thin } else { Kind::Reserved };
                let volume = NewVolume {
                    job: self.job.id,
                    name,
                    id: volume_id,
                    kind,
                    blocks: blocks(mib)?,
                    origin,
                    is_replica: matches!(task, JobTask::CreateReplica { .. }),
                };
                edit(move |pool| volume.create(pool))
            }
            JobTask::Snapshot { volumes, snapshot } => {
                self.check_snapshot(&volumes, &snapshot)?;
                volumes
                    .iter()
                    .try_for_each(|it| self.require_complete(it))?;
                self.share(&volumes, task)?;
                edit(move |pool| edits::take_snapshot(pool, &volumes, &snapshot, None))
            }
            JobTask::DeleteSnapshot { volumes, id } => {
                ensure(id != 0, JobError::Invalid)?;
                self.share(&volumes, task)?;
                edit(move |pool| edits::delete_snapshot(pool, &volumes, id))
            }
            JobTask::Grow { name, mib } => {
                let blocks = blocks(mib)?;
                self.require(&name)?;
                self.reports(&name, Effect::Grown);
                self.share(core::slice::from_ref(&name), task)?;
                edit(move |pool| edits::grow(pool, &name, blocks))
            }
            JobTask::Rollback {
                volumes,
                id,
                keep,
                rank,
            } => self.rollback(volumes, edits::RollbackTarget { id, rank }, keep),
            JobTask::Remove {
                name,
                with_snapshots,
            } => self.remove(name, with_snapshots),
            JobTask::Exchange {
                name,
                replacement,
                keep_as,
            } => self.exchange(name, replacement, keep_as),
            JobTask::SnapshotOnSave { name, volumes } => self.snapshot_on_save(name, volumes),
            JobTask::Mark {
                name,
                volume_id,
                replaces,
            } => {
                ensure(volume_id.is_valid(), JobError::Invalid)?;
                self.require(&name)?;
                if replaces {
                    self.claim(&name)?;
                }
                edit(move |pool| edits::mark(pool, &name, volume_id, replaces))
            }
            JobTask::DeleteTemplate { name } => {
                self.check_unfilled(Role::IncompleteTemplate(&name))?;
                self.job.frees_space = true;
                edit(move |pool| {
                    edits::delete(pool, Role::IncompleteTemplate(&name))?;
                    edits::delete(pool, Role::Template(&name))
                })
            }
            JobTask::Scrub { volume } => {
                volume.iter().try_for_each(|it| self.require(it))?;
                self.host.start_scrub(volume.as_deref());
                Ok(Work::Nothing)
            }
            JobTask::Measure {} => Ok(Work::Measure(Measure::exact(self.host.queue()))),
            JobTask::Refresh {} => {
                self.figures.refresh(self.host.queue());
                Ok(Work::Nothing)
            }
            JobTask::GrowPool {} => Ok(Work::Nothing),
            JobTask::Import {
                name, mib, target, ..
            } => self.import(Destination {
                name,
                blocks: blocks(mib)?,
                target,
                base: None,
                patch: None,
            }),
            JobTask::ImportOver {
                name,
                volume_id,
                mib,
                is_thin,
                base,
                ..
            } => {
                let blocks = blocks(mib)?;
                // The base may be incomplete: it only lends the chunks that equal the stream's.
                let found = edits::resolve(self.pool(), &base).map_err(job_error)?;
                ensure(found.properties.blocks <= blocks, JobError::Invalid)?;
                self.import(Destination {
                    name,
                    blocks,
                    target: ImportTarget::Volume { volume_id, is_thin },
                    base: Some(base),
                    patch: None,
                })
            }
            JobTask::Patch {
                name,
                volume_id,
                mib,
                volume,
                base,
                id,
                snapshot,
                ..
            } => {
                let blocks = blocks(mib)?;
                if let Some(snapshot) = &snapshot {
                    ensure(VolumeName::new(&name).is_some(), JobError::Invalid)?;
                    self.check_snapshot(core::slice::from_ref(&volume), snapshot)?;
                }
                let found = find_snapshot(self.pool(), &volume, base).ok_or(JobError::NotFound)?;
                ensure(
                    id != 0 && found.properties.blocks <= blocks,
                    JobError::Invalid,
                )?;
                let patch = Patch::new(id, &found, snapshot.map(|it| (volume.clone(), it)));
                self.import(Destination {
                    name,
                    blocks,
                    target: ImportTarget::Volume {
                        volume_id,
                        is_thin: true,
                    },
                    base: Some(Origin::Snapshot { volume, id: base }),
                    patch: Some(patch),
                })
            }
            JobTask::Repair {
                origin,
                chunk,
                version,
                ..
            } => Repair::new(self.pool(), &origin, chunk, version)
                .map(|it| Work::Repair(Box::new(it))),
            JobTask::Export {
                origin,
                base,
                mode,
                window,
                ..
            } => {
                // Checks and repairs read windows, and judge each block for themselves.
                if mode == ExportMode::Verified && window.is_none() {
                    self.check_complete(&origin)?;
                }
                Export::new(self.pool(), &origin, base, mode)
                    .map(|export| Work::Export(Box::new(export.within(window))))
            }
        }
    }

    fn import(&mut self, to: Destination) -> Result {
        self.check_unfilled(to.role())?;
        match to.target {
            _ if to.patch.as_ref().is_some_and(|it| it.snapshot.is_some()) => {}
            ImportTarget::Volume { volume_id, .. } => {
                ensure(volume_id.is_valid(), JobError::Invalid)?;
                self.claim_new(&to.name)?;
            }
            ImportTarget::Template { .. } => ensure(
                find(self.pool(), Role::Template(&to.name)).is_none(),
                JobError::Exists,
            )?,
        }
        Ok(Work::Import(Box::new(Import::new(self.job.id, to))))
    }

    fn remove(&mut self, name: Name, with_snapshots: bool) -> Result {
        let is_incomplete = find(self.pool(), Role::IncompleteVolume(&name)).is_some();
        ensure(is_incomplete || self.exists(&name), JobError::NotFound)?;
        ensure(self.host.user(&name).is_none(), JobError::InUse)?;
        ensure(
            with_snapshots || snapshots(self.pool(), &name).next().is_none(),
            JobError::InUse,
        )?;
        self.claim(&name)?;
        self.reports(&name, Effect::Removed);
        self.job.frees_space = true;
        edit(move |pool| edits::remove(pool, &name))
    }

    fn snapshot_on_save(&mut self, name: Name, volumes: VolumeNames) -> Result {
        self.job.awaits_save = true;
        if let [only] = &volumes[..] {
            let origin = Some(Origin::Volume { name: only.clone() });
            return self.task(&JobTask::Create {
                name,
                volume_id: VolumeId::from_random(self.job.id),
                mib: 0,
                is_thin: true,
                origin,
            });
        }
        ensure(!volumes.is_empty(), JobError::Invalid)?;
        volumes.iter().try_for_each(|it| self.require(it))?;
        self.claim_new(&name)?;
        edit(move |pool| edits::create_parts(pool, &name, &volumes))
    }

    fn exchange(&mut self, name: Name, other: Name, kept: Name) -> Result {
        self.require(&name)?;
        self.require(&other)?;
        // Snapshots stay with their name, and this one would have no volume afterwards.
        ensure(
            snapshots(self.pool(), &other).next().is_none(),
            JobError::InUse,
        )?;
        self.claim_new(&kept)?;
        self.claim(&other)?;
        self.claim(&name)?;
        self.reports(
            &name,
            Effect::Exchanged {
                other: other.clone(),
                kept: kept.clone(),
            },
        );
        edit(move |pool| edits::exchange(pool, &name, &other, &kept))
    }

    fn rollback(
        &mut self,
        volumes: VolumeNames,
        target: edits::RollbackTarget,
        keep: NewSnapshot,
    ) -> Result {
        self.check_snapshot(&volumes, &keep)?;
        // The snapshot `keep` would pass for a whole one.
        volumes
            .iter()
            .try_for_each(|it| self.require_complete(it))?;
        self.job.volumes = volumes
            .iter()
            .filter(|it| find_snapshot(self.pool(), it, target.id).is_some())
            .cloned()
            .collect();
        self.job.effect = Some(Effect::RolledBack);
        ensure(!self.job.volumes.is_empty(), JobError::NotFound)?;
        volumes.iter().try_for_each(|it| self.claim(it))?;
        let rolled_back = self.job.volumes.clone();
        edit(move |pool| {
            // A full pool may have deleted a backup's snapshot since. A volume that has `keep` is done.
            let has_either = |name: &Name| {
                [target.id, keep.id]
                    .iter()
                    .any(|id| find_snapshot(pool, name, *id).is_some())
            };
            match rolled_back.iter().all(has_either) {
                true => edits::take_snapshot(pool, &volumes, &keep, Some(target)),
                false => Err(Error::NotFound),
            }
        })
    }

    fn check_snapshot(&mut self, volumes: &[Name], snapshot: &NewSnapshot) -> Result<()> {
        ensure(!volumes.is_empty(), JobError::Invalid)?;
        volumes
            .iter()
            .try_for_each(|it| match edits::plan_snapshot(self.pool(), it, snapshot) {
                Err(Error::TooManyDatasets) => Err(JobError::TooManySnapshots),
                result => result.map(drop).map_err(job_error),
            })
    }

    /// Prepares a task that may happen under a running guest.
    fn share(&mut self, volumes: &[Name], task: &JobTask) -> Result<()> {
        for volume in volumes {
            match self.host.user(volume) {
                Some(VolumeUser::Guest) => {}
                Some(VolumeUser::ReplicatedGuest) => {
                    self.job.volumes = [volume.clone()].into();
                    self.job.replicated = Some(Box::new(task.clone()));
                }
                _ => self.claim(volume)?,
            }
        }
        Ok(())
    }

    fn pool(&mut self) -> &Pool {
        self.host.queue().pool()
    }

    fn require(&mut self, volume: &str) -> Result<()> {
        edits::volume(self.pool(), volume)
            .map(drop)
            .map_err(job_error)
    }

    /// Refuses to pass on the contents of a copy whose resync has not finished. Its snapshots are whole.
    fn check_complete(&mut self, origin: &Origin) -> Result<()> {
        match origin {
            Origin::Volume { name } => self.require_complete(name),
            _ => Ok(()),
        }
    }

    fn require_complete(&mut self, name: &str) -> Result<()> {
        let volume = edits::volume(self.pool(), name);
        let is_incomplete = volume.is_ok_and(|it| replica_state::is_incomplete(&it.metadata()));
        ensure(!is_incomplete, JobError::Incomplete)
    }

    /// True if tools see a complete volume of that name.
    fn exists(&mut self, name: &str) -> bool {
        self.require(name).is_ok() || edits::parts(self.pool(), name).next().is_some()
    }

    fn check_unfilled(&self, role: Role<'_>) -> Result<()> {
        ensure(
            !self.others.iter().any(|it| it.fills(role)),
            JobError::InUse,
        )
    }

    fn claim(&mut self, name: &str) -> Result<()> {
        ensure(VolumeName::new(name).is_some(), JobError::Invalid)?;
        ensure(self.host.claim(self.job.id, name), JobError::InUse)
    }

    fn claim_new(&mut self, name: &Name) -> Result<()> {
        ensure(!self.exists(name), JobError::Exists)?;
        self.reports(name, Effect::Created);
        self.claim(name)
    }

    fn reports(&mut self, volume: &Name, effect: Effect) {
        (self.job.volumes, self.job.effect) = ([volume.clone()].into(), Some(effect));
    }
}
