//! Jobs on a disk with extents: one job at a time, with one request to the disk at a time.
//!
//! `plan` works out the new volume table, and `job` has the steps that lead there. `verifier` checks what a job
//! reads, and `sums` keeps the checksums of volumes that are not replicas.

mod job;
mod plan;
mod sums;
mod verifier;

use alloc::boxed::Box;

use cluster_proto::ids::Micros;
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::datasets::DatasetPage;
use cluster_proto::service::jobs::{
    ExportMode, ImportTarget, JobError, JobRequest, JobStatus, JobTask, Origin, ResumePoint,
};
use cluster_proto::service::volume_stream::Record;
use cluster_proto::service::volumes::{
    DiskVolume, DiskVolumes, VOLUMES_AT_ONCE, VolumeRequest, VolumeState, VolumeTask,
};
use el2_hyp::volume::Extent;
use heapless::Vec;
use hearth_convert::extents::table::UNIT_SECTORS;
use storage::VolumeName;

use crate::disk::{DiskDriver, Holder};
use crate::volumes::context::Context;
use crate::volumes::jobs::{Effect, Jobs, Results};
use crate::warn;
use job::{Job, Outcome, Submitted};
pub use sums::SumEraser;

/// Runs the jobs of a disk with extents.
pub struct ExtentJobs<D: DiskDriver> {
    board: &'static Context<D>,
    job: Option<Box<Job<D>>>,
    results: Results,
}

/// Sectors as MiB.
fn mib(sectors: u64) -> u32 {
    u32::try_from(sectors / UNIT_SECTORS).unwrap_or(u32::MAX)
}

impl<D: DiskDriver> ExtentJobs<D> {
    pub fn new(board: &'static Context<D>) -> Self {
        Self {
            board,
            job: None,
            results: Results::default(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    /// The disk has done what this asked for, or has failed.
    pub fn complete(&mut self, succeeded: bool) {
        self.board.snapshot.poll(self.board.disk);
        if let Some(job) = &mut self.job {
            job.is_in_flight = false;
            if succeeded {
                let (has_ended, is_abandoned) = (job.advance(), job.is_abandoned());
                self.end_if(has_ended, Outcome::Done);
                self.end_if(is_abandoned, Outcome::Refused(JobError::Abandoned));
            } else if let Some(end) = job.fail() {
                self.end_if(true, end);
            }
        }
        self.advance();
    }

    fn running(&mut self, id: u64) -> Option<&mut Job<D>> {
        self.job.as_deref_mut().filter(|job| job.order.id == id)
    }

    fn state(&mut self, id: u64) -> VolumeState {
        self.running(id)
            .map(|job| job.state())
            .unwrap_or_else(|| self.results.state(id))
    }

    /// The volume that is being made.
    fn being_made(&self) -> Option<DiskVolume> {
        let is_new = |job: &&Job<D>| {
            job.plan.extent.is_some() && job.changes_table() && job.order.task != VolumeTask::Grow
        };
        let job = self.job.as_deref().filter(is_new)?;
        Some(DiskVolume {
            name: job.order.name.clone(),
            mib: job.plan.extent.map_or(0, |it| mib(it.sectors())),
            read_only: false,
            taken: true,
            ready: false,
            replica: 0,
        })
    }

    fn advance(&mut self) {
        while let Some(job) = &mut self.job
            && !job.is_in_flight
        {
            match job.submit(self.board.disk) {
                Submitted::InFlight => job.is_in_flight = true,
                // It is tried again with the next heartbeat, or with what comes.
                Submitted::Later => return,
                Submitted::Skipped => {
                    let has_ended = job.advance();
                    self.end_if(has_ended, Outcome::Done);
                }
                Submitted::Damaged => self.end_if(true, Outcome::Damaged),
                Submitted::Failed => self.end_if(true, Outcome::Refused(JobError::DiskFailed)),
            }
        }
    }

    fn end_if(&mut self, has_ended: bool, end: Outcome) {
        let disk = self.board.disk;
        let Some(job) = self.job.take_if(|_| has_ended) else {
            return;
        };
        let name = &job.plan.name;
        let result = match end {
            Outcome::Done => Ok(()),
            Outcome::Refused(error) => Err(error),
            Outcome::Damaged => Err(JobError::Damaged),
        };
        self.results.add(job.order.id, result);
        let is_unsure = result.is_err() && job.writes_table();
        match (result, job.order.task) {
            _ if end == Outcome::Damaged => {
                warn!("disk: the job for volume {name} met a damaged block, and is given up");
            }
            _ if !job.changes_table() => {}
            (Ok(()), task) => {
                let effect = match (task, &job.order.others[..]) {
                    (VolumeTask::Remove, _) => Effect::Removed,
                    (VolumeTask::Grow, _) => Effect::Grown,
                    (VolumeTask::Exchange, [other, kept]) => Effect::Exchanged {
                        other: other.clone(),
                        kept: kept.clone(),
                    },
                    _ => Effect::Created,
                };
                self.board.report(name.as_str(), &effect);
            }
            _ if is_unsure => {
                warn!(
                    "disk: it has failed: nobody has volume {name} before a restart shows whether it is there"
                );
            }
            (Err(JobError::Abandoned), _) => {
                warn!("disk: volume {name} is not made: its tool is gone")
            }
            _ => warn!("disk: it has failed, and its volumes are as they were"),
        }
        if is_unsure {
            disk.holders().transfer(Holder::Job, Holder::Quarantine);
        }
        match result {
            _ if !job.changes_table() => {}
            Ok(()) => disk.set_table(job.plan.table.clone()),
            Err(JobError::DiskFailed) => disk.note_failure(),
            _ => {}
        }
        job.end(disk);
        self.board.replication.request_reconcile();
    }
}

impl<D: DiskDriver> Jobs for ExtentJobs<D> {
    fn list(&mut self, from: u8) -> Option<DiskVolumes> {
        let disk = self.board.disk;
        let table = disk.table()?;
        let all = table.volumes();
        let listed = all.iter().skip(from.into()).take(VOLUMES_AT_ONCE);
        let made = self.being_made();
        let replica = |name: &VolumeName| {
            let payload = *disk.metadata().find(name)?;
            ReplicaMetadata::read(&payload).map(|mark| mark.name)
        };
        let volumes = listed.map(|volume| DiskVolume {
            // Both have as many letters.
            name: volume.name().as_str().try_into().unwrap_or_default(),
            mib: mib(volume.extent().sectors()),
            read_only: volume.is_read_only(),
            taken: disk.holders().of(volume.name()).is_some(),
            ready: true,
            replica: replica(volume.name()).unwrap_or(0),
        });
        let mut volumes: Vec<_, VOLUMES_AT_ONCE> = volumes.collect();
        let count = all.len() + usize::from(made.is_some());
        if let Some(made) = made
            && usize::from(from) + volumes.len() == all.len()
        {
            // With no room it is told with the next question.
            let _ = volumes.push(made);
        }
        let free = table.free().iter().map(Extent::sectors).max();
        Some(DiskVolumes {
            mib: mib(table.disk_sectors()),
            free_mib: mib(free.unwrap_or(0)),
            // A table has 63 at most.
            count: count as u8,
            volumes,
        })
    }

    fn start(&mut self, order: &VolumeRequest) -> VolumeState {
        let is_known = self.results.status(order.id).is_some();
        match &mut self.job {
            _ if is_known => {}
            Some(job) if job.order.id == order.id => job.touch(),
            // A tool that was refused does not wait: a service message of it that comes late must not begin anything.
            Some(_) => self.results.add(order.id, Err(JobError::Busy)),
            None => match Job::new(self.board, order) {
                Ok(job) => {
                    self.job = Some(Box::new(job));
                    self.advance();
                }
                Err(error) => self.results.add(order.id, Err(error)),
            },
        }
        self.state(order.id)
    }

    fn write_fragment(&mut self, id: u64, chunk: u32, fragment: u8, bytes: &[u8]) -> VolumeState {
        if let Some(job) = self.running(id) {
            job.receive_fragment(chunk, fragment, bytes);
            self.advance();
        }
        self.state(id)
    }

    fn seek(&mut self, id: u64, chunk: u32) -> VolumeState {
        if let Some(job) = self.running(id) {
            job.seek(chunk);
            self.advance();
        }
        self.state(id)
    }

    fn read_fragment(&mut self, id: u64, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        if let Some(job) = self.running(id) {
            job.read(piece, to);
        }
    }

    fn poll(&mut self) -> Micros {
        self.board.snapshot.poll(self.board.disk);
        let is_abandoned = self.job.as_deref().is_some_and(Job::is_abandoned);
        self.end_if(is_abandoned, Outcome::Refused(JobError::Abandoned));
        self.advance();
        // Timeouts are noticed at the next heartbeat.
        Micros(u64::MAX)
    }

    fn datasets(&mut self, _: u16) -> DatasetPage {
        DatasetPage::default()
    }

    #[cold]
    fn run(&mut self, request: &JobRequest) {
        let (task, name, mib) = match request.task.clone() {
            JobTask::Create {
                name,
                mib,
                is_thin: false,
                origin: None,
            }
            | JobTask::CreateReplica {
                name,
                mib,
                is_thin: false,
                origin: None,
            } => (VolumeTask::Make, name, mib),
            JobTask::Grow { name, mib } => (VolumeTask::Grow, name, mib),
            JobTask::Import {
                name,
                mib,
                target: ImportTarget::Volume { is_thin: false },
                ..
            } => (VolumeTask::Fill, name, mib),
            JobTask::Export {
                origin: Origin::Volume { name },
                base: None,
                mode: ExportMode::Verified,
                window: None,
                ..
            } => (VolumeTask::Read, name, 0),
            JobTask::Export {
                origin: Origin::Volume { name },
                base: None,
                mode: ExportMode::Salvage,
                window: None,
                ..
            } => (VolumeTask::Salvage, name, 0),
            _ => return self.results.add(request.id, Err(JobError::NeedsPool)),
        };
        // The tool tries again for a while, by when an interrupted import has been ended.
        if let Some(job) = self
            .job
            .as_ref()
            .filter(|it| task == VolumeTask::Fill && it.imports(&name))
        {
            if job.is_stalled() {
                self.cancel(job.order.id);
            }
            return self.results.add(request.id, Err(JobError::InUse));
        }
        self.start(&VolumeRequest {
            id: request.id,
            task,
            name,
            mib,
            others: Vec::new(),
        });
    }

    fn status(&self, id: u64) -> Option<JobStatus> {
        match self.job.as_ref().filter(|it| it.order.id == id) {
            Some(job) if job.is_receiving() => Some(JobStatus::Receiving {
                resume: ResumePoint::default(),
            }),
            Some(job) => Some(JobStatus::Running {
                done: job.state().done,
            }),
            None => self.results.status(id),
        }
    }

    fn touch(&mut self, id: u64) {
        self.running(id).into_iter().for_each(Job::touch);
    }

    fn cancel(&mut self, id: u64) {
        self.write_fragment(id, u32::MAX, 0, &[]);
        self.poll();
    }

    fn accept(&mut self, id: u64, record: &Record, data: &[u8]) -> bool {
        let is_taken = self.running(id).is_some_and(|job| job.accept(record, data));
        self.poll();
        is_taken
    }

    fn produce(&mut self, id: u64, emit: &mut dyn FnMut(&Record, &[u8])) {
        if let Some(job) = self.running(id) {
            job.produce(emit);
            self.advance();
        }
    }
}
