//! Volumes that are made, grown and removed while guests run: by an operator's order, or to [`provide`] a replica.
//!
//! Core 0 does all of it, one request of the disk at a time, and nobody waits. [`plan`] works an order out, [`job`] has its steps, and [`moment`] what keeps a copy of one moment.
//! [`verifier`] checks what a job reads, and [`sums`] keeps the checksums of volumes that are not replicated.
//!
//! **Locks.** The agent's, this one, the disk's.

mod job;
pub mod moment;
mod plan;
mod provide;
pub mod sums;
mod verifier;

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::replication::Mark;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{
    DiskVolume, DiskVolumes, VOLUMES_AT_ONCE, VolumeError, VolumeRequest, VolumeState, VolumeTask,
};
use el2_hyp::lock::Mutex;
use el2_hyp::volume::table::UNIT_SECTORS;
use el2_hyp::volume::{Extent, Label};
use heapless::{Deque, Vec};

use crate::disk::{Holder, disk};
use crate::{damage, info, replication, warn};
use job::{End, Job, Submitted};
pub use provide::{provide, readiness};

/// Orders whose end is remembered.
const ORDERS: usize = 8;

struct Maker {
    job: Option<Job>,
    /// The last orders, and how they ended: tools ask again.
    ended: Deque<(u64, VolumeState), ORDERS>,
}

static MAKER: Mutex<Maker> = Mutex::new(Maker {
    job: None,
    ended: Deque::new(),
});

/// Whether there may be something to go on with. Only core 0 has to do with that.
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// Sectors as MiB.
fn mib(sectors: u64) -> u32 {
    u32::try_from(sectors / UNIT_SECTORS).unwrap_or(u32::MAX)
}

/// What is on the disk, its volumes from that one on; none if there is no disk with volumes.
pub fn list(from: u8) -> Option<DiskVolumes> {
    let disk = disk()?;
    let table = disk.table()?;
    let all = table.volumes();
    let told = all.iter().skip(from.into()).take(VOLUMES_AT_ONCE);
    let made = MAKER.lock().being_made();
    let replica = |name: &Label| {
        let says = *disk.marks().find(name)?;
        Mark::read(&says).map(|mark| mark.name)
    };
    let volumes = told.map(|volume| DiskVolume {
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
pub fn change(order: &VolumeRequest) -> VolumeState {
    let maker = &mut *MAKER.lock();
    let is_known = maker.ended.iter().any(|it| it.0 == order.id);
    match &mut maker.job {
        _ if is_known => {}
        Some(job) if job.order.id == order.id => job.hear(),
        // A tool that was refused does not wait: a service message of it that comes late must not begin anything.
        Some(_) => maker.note(order.id, VolumeState::refused(VolumeError::Busy)),
        None => match Job::new(order) {
            Ok(job) => {
                maker.job = Some(job);
                IS_BUSY.store(true, Ordering::Relaxed);
                maker.poll();
            }
            Err(trouble) => maker.note(order.id, VolumeState::refused(trouble)),
        },
    }
    maker.state(order.id)
}

/// Takes a piece of what a volume is to hold; how far its order is.
pub fn fill(id: u64, place: (u32, u8), bytes: &[u8]) -> VolumeState {
    let maker = &mut *MAKER.lock();
    if let Some(job) = maker.job.as_mut().filter(|job| job.order.id == id) {
        job.take(place, bytes);
        maker.poll();
    }
    maker.state(id)
}

/// Looks for a chunk of a volume that is read; how far its order is.
pub fn seek(id: u64, chunk: u32) -> VolumeState {
    let maker = &mut *MAKER.lock();
    if let Some(job) = maker.job.as_mut().filter(|job| job.order.id == id) {
        job.seek(chunk);
        maker.poll();
    }
    maker.state(id)
}

/// Reads a piece of the chunk that was found.
pub fn read(id: u64, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
    let maker = &mut *MAKER.lock();
    if let Some(job) = maker.job.as_mut().filter(|job| job.order.id == id) {
        job.read(piece, to);
    }
}

/// Goes on with what is under way, if anything is: the disk may have had no room, or the tool may have gone.
pub fn poll() {
    if !IS_BUSY.load(Ordering::Relaxed) {
        return;
    }
    if let Some(disk) = disk() {
        moment::poll(disk);
    }
    let maker = &mut *MAKER.lock();
    let is_left = maker.job.as_ref().is_some_and(Job::is_left);
    maker.end_if(is_left, End::Refused(VolumeError::Silent));
    maker.poll();
    let has_job = maker.job.is_some();
    let has_sums = disk().is_some_and(|disk| sums::poll(disk, has_job));
    IS_BUSY.store(has_job || has_sums || moment::is_kept(), Ordering::Relaxed);
}

/// The disk has done what this asked for, or has failed.
pub fn completed(well: bool) {
    if let Some(disk) = disk() {
        moment::poll(disk);
    }
    let maker = &mut *MAKER.lock();
    if let Some(job) = &mut maker.job {
        job.waits = false;
        if well {
            let (has_ended, is_left) = (job.advance(), job.is_left());
            maker.end_if(has_ended, End::Done);
            maker.end_if(is_left, End::Refused(VolumeError::Silent));
        } else if let Some(end) = job.fail() {
            maker.end_if(true, end);
        }
    }
    maker.poll();
}

impl Maker {
    /// How far an order is.
    fn state(&self, id: u64) -> VolumeState {
        let ended = self.ended.iter().find(|it| it.0 == id);
        let own = self.job.as_ref().filter(|job| job.order.id == id);
        let underway = || own.map(Job::state);
        let state = ended.map(|it| it.1).or_else(underway);
        state.unwrap_or(VolumeState::refused(VolumeError::Busy))
    }

    /// Remembers how an order has ended.
    fn note(&mut self, id: u64, state: VolumeState) {
        if self.ended.is_full() {
            self.ended.pop_front();
        }
        // There is room now.
        let _ = self.ended.push_back((id, state));
    }

    /// The volume that is being made.
    fn being_made(&self) -> Option<DiskVolume> {
        let is_new = |job: &&Job| {
            job.plan.extent.is_some() && job.changes_table() && job.order.task != VolumeTask::Grow
        };
        let job = self.job.as_ref().filter(is_new)?;
        Some(DiskVolume {
            name: job.order.name.clone(),
            mib: job.plan.extent.map_or(0, |it| mib(it.sectors())),
            read_only: false,
            taken: true,
            ready: false,
            replica: 0,
        })
    }

    fn poll(&mut self) {
        while let Some(job) = &mut self.job
            && !job.waits
            && let Some(disk) = disk()
        {
            match job.submit(disk) {
                Submitted::Underway => job.waits = true,
                // It is tried again with the next heartbeat, or with what comes.
                Submitted::Later => return,
                Submitted::Needless => {
                    let has_ended = job.advance();
                    self.end_if(has_ended, End::Done);
                }
                Submitted::Damaged => self.end_if(true, End::Damaged),
                Submitted::Failed => self.end_if(true, End::Refused(VolumeError::Disk)),
            }
        }
    }

    fn end_if(&mut self, has_ended: bool, end: End) {
        let Some((job, disk)) = self.job.take_if(|_| has_ended).zip(disk()) else {
            return;
        };
        let name = &job.plan.name;
        let trouble = match end {
            End::Done => VolumeError::None,
            End::Refused(trouble) => trouble,
            End::Damaged => VolumeError::Disk,
        };
        let done = match trouble {
            VolumeError::None => VolumeState::DONE,
            _ => 0,
        };
        let state = VolumeState {
            done,
            ..VolumeState::refused(trouble)
        };
        self.note(job.order.id, state);
        let is_unsure = done == 0 && job.writes_table();
        match (trouble, job.order.task) {
            _ if end == End::Damaged => {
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
                    (VolumeTask::Remove, _) => damage::volume_removed(name.as_str()),
                    (VolumeTask::Exchange, [other, kept]) => {
                        damage::volumes_exchanged(name.as_str(), other, kept);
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
            disk.holders().pass(Holder::Order, Holder::Doubt);
        }
        match trouble {
            _ if !job.changes_table() => {}
            VolumeError::None => disk.set_table(job.plan.table.clone()),
            VolumeError::Disk if end != End::Damaged => disk.note_failure(),
            _ => {}
        }
        job.end(disk);
        replication::look_again();
    }
}
