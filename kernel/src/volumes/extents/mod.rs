//! Jobs on a disk with extents: one job at a time, with one request to the disk at a time.
//!
//! `plan` works out the new volume table, `job` has the steps that lead there, and `snapshot` holds guests' writes back
//! during a copy. `verifier` checks what a job reads, and `sums` keeps the checksums of volumes that are not replicas.

mod context;
mod job;
mod plan;
mod snapshot;
mod sums;
mod verifier;

use alloc::boxed::Box;

use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{
    DiskVolume, DiskVolumes, VOLUMES_AT_ONCE, VolumeError, VolumeRequest, VolumeState, VolumeTask,
};
use el2_hyp::volume::table::UNIT_SECTORS;
use el2_hyp::volume::{Extent, Label};
use heapless::{Deque, Vec};

use crate::disk::{DiskDriver, Holder};
use crate::{info, warn};
pub use context::Context;
use job::{Job, Outcome, Submitted};
pub use snapshot::CopyBeforeWrite;
pub use sums::SumEraser;

/// The number of finished jobs whose results are kept.
const REMEMBERED_RESULTS: usize = 8;

/// Runs the jobs of a disk with extents.
pub struct ExtentJobs<D: DiskDriver> {
    board: &'static Context<D>,
    job: Option<Box<Job<D>>>,
    /// The results of the last jobs, since tools repeat their requests.
    results: Deque<(u64, VolumeState), REMEMBERED_RESULTS>,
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
            results: Deque::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    /// What is on the disk, its volumes from that one on; none if there is no disk with volumes.
    pub fn list(&self, from: u8) -> Option<DiskVolumes> {
        let disk = self.board.disk;
        let table = disk.table()?;
        let all = table.volumes();
        let listed = all.iter().skip(from.into()).take(VOLUMES_AT_ONCE);
        let made = self.being_made();
        let replica = |name: &Label| {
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

    /// Takes an order, or says how far it is.
    pub fn start(&mut self, order: &VolumeRequest) -> VolumeState {
        let is_known = self.results.iter().any(|it| it.0 == order.id);
        match &mut self.job {
            _ if is_known => {}
            Some(job) if job.order.id == order.id => job.touch(),
            // A tool that was refused does not wait: a service message of it that comes late must not begin anything.
            Some(_) => self.remember(order.id, VolumeState::refused(VolumeError::Busy)),
            None => match Job::new(self.board, order) {
                Ok(job) => {
                    self.job = Some(Box::new(job));
                    self.advance();
                }
                Err(error) => self.remember(order.id, VolumeState::refused(error)),
            },
        }
        self.state(order.id)
    }

    /// Takes a piece of what a volume is to hold; how far its order is.
    pub fn fill(&mut self, id: u64, chunk: u32, fragment: u8, bytes: &[u8]) -> VolumeState {
        if let Some(job) = self.job.as_mut().filter(|job| job.order.id == id) {
            job.receive_fragment(chunk, fragment, bytes);
            self.advance();
        }
        self.state(id)
    }

    /// Looks for a chunk of a volume that is read; how far its order is.
    pub fn seek(&mut self, id: u64, chunk: u32) -> VolumeState {
        if let Some(job) = self.job.as_mut().filter(|job| job.order.id == id) {
            job.seek(chunk);
            self.advance();
        }
        self.state(id)
    }

    /// Reads a piece of the chunk that was found.
    pub fn read(&mut self, id: u64, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        if let Some(job) = self.job.as_mut().filter(|job| job.order.id == id) {
            job.read(piece, to);
        }
    }

    /// Goes on with what is under way, if anything is: the disk may have had no room, or the tool may have gone.
    pub fn poll(&mut self) {
        self.board.snapshot.poll(self.board.disk);
        let is_abandoned = self.job.as_deref().is_some_and(Job::is_abandoned);
        self.end_if(is_abandoned, Outcome::Refused(VolumeError::Silent));
        self.advance();
    }

    /// The disk has done what this asked for, or has failed.
    pub fn complete(&mut self, succeeded: bool) {
        self.board.snapshot.poll(self.board.disk);
        if let Some(job) = &mut self.job {
            job.is_in_flight = false;
            if succeeded {
                let (has_ended, is_abandoned) = (job.advance(), job.is_abandoned());
                self.end_if(has_ended, Outcome::Done);
                self.end_if(is_abandoned, Outcome::Refused(VolumeError::Silent));
            } else if let Some(end) = job.fail() {
                self.end_if(true, end);
            }
        }
        self.advance();
    }

    /// How far an order is.
    fn state(&self, id: u64) -> VolumeState {
        let ended = self.results.iter().find(|it| it.0 == id);
        let own = self.job.as_deref().filter(|job| job.order.id == id);
        let underway = || own.map(Job::state);
        let state = ended.map(|it| it.1).or_else(underway);
        state.unwrap_or(VolumeState::refused(VolumeError::Busy))
    }

    /// Remembers how an order has ended.
    fn remember(&mut self, id: u64, state: VolumeState) {
        if self.results.is_full() {
            self.results.pop_front();
        }
        // There is room now.
        let _ = self.results.push_back((id, state));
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
                Submitted::Failed => self.end_if(true, Outcome::Refused(VolumeError::Disk)),
            }
        }
    }

    fn end_if(&mut self, has_ended: bool, end: Outcome) {
        let disk = self.board.disk;
        let Some(job) = self.job.take_if(|_| has_ended) else {
            return;
        };
        let name = &job.plan.name;
        let error = match end {
            Outcome::Done => VolumeError::None,
            Outcome::Refused(error) => error,
            Outcome::Damaged => VolumeError::Disk,
        };
        let done = match error {
            VolumeError::None => VolumeState::DONE,
            _ => 0,
        };
        let state = VolumeState {
            done,
            ..VolumeState::refused(error)
        };
        self.remember(job.order.id, state);
        let is_unsure = done == 0 && job.writes_table();
        match (error, job.order.task) {
            _ if end == Outcome::Damaged => {
                warn!("disk: the job for volume {name} met a damaged block, and is given up");
            }
            _ if !job.changes_table() => {}
            (VolumeError::None, task) => {
                let what = match task {
                    VolumeTask::Remove => "is removed",
                    VolumeTask::Grow => "has grown",
                    VolumeTask::Exchange => "holds what another one did",
                    _ => "is made",
                };
                info!("disk: volume {name} {what}");
                match (task, &job.order.others[..]) {
                    (VolumeTask::Remove, _) => disk.damage().volume_removed(name.as_str()),
                    (VolumeTask::Exchange, [other, kept]) => {
                        disk.damage().volumes_exchanged(name.as_str(), other, kept);
                    }
                    _ => {}
                }
            }
            _ if is_unsure => {
                warn!(
                    "disk: it has failed: nobody has volume {name} before a restart shows whether it is there"
                );
            }
            (VolumeError::Silent, _) => {
                warn!("disk: volume {name} is not made: its tool is gone")
            }
            _ => warn!("disk: it has failed, and its volumes are as they were"),
        }
        if is_unsure {
            disk.holders().transfer(Holder::Job, Holder::Quarantine);
        }
        match error {
            _ if !job.changes_table() => {}
            VolumeError::None => disk.set_table(job.plan.table.clone()),
            VolumeError::Disk if end != Outcome::Damaged => disk.note_failure(),
            _ => {}
        }
        job.end(disk);
        self.board.replication.request_reconcile();
    }
}
