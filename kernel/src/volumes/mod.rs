//! Creates, changes, imports and exports the volumes on the board's disk while guests run.
//!
//! Each such operation is a *job*, which a tool requests or `provision` derives from the cluster state. Core 0 runs
//! the jobs in short steps, and nobody waits for them.
//!
//! **Lock order.** The agent, the jobs, replication, the disk.

mod extents;
mod provision;

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::agent::Provision;
use cluster_proto::ids::{BoardId, GuestId, MigrationId};
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{DiskVolumes, VolumeError, VolumeRequest, VolumeState};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::ReplicaObstacle;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::Label;
use spin::Once;

use crate::disk::{BoardDisk, DiskDriver, IoResult};
use crate::limits::BoardClusterState;
use crate::replication::Replicator;
pub(crate) use extents::CopyBeforeWrite;
use extents::{Context, ExtentJobs, SumEraser};

const NO_DISK: VolumeState = VolumeState::refused(VolumeError::NoDisk);

/// The jobs of a board's disk.
pub struct Volumes<D: DiskDriver> {
    /// False if [`poll_job`](Self::poll_job) has nothing to do.
    is_busy: AtomicBool,
    snapshot: CopyBeforeWrite,
    eraser: SumEraser,
    context: Once<Context<D>>,
    jobs: Mutex<Option<ExtentJobs<D>>>,
}

impl<D: DiskDriver> Default for Volumes<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl<D: DiskDriver> Volumes<D> {
    /// Those of a board without a disk.
    pub const fn new() -> Self {
        Self {
            is_busy: AtomicBool::new(false),
            snapshot: CopyBeforeWrite::new(),
            eraser: SumEraser::new(),
            context: Once::new(),
            jobs: Mutex::new(None),
        }
    }

    /// Gives the jobs their disk, during the boot.
    pub fn connect(
        &'static self,
        disk: &'static BoardDisk<D>,
        replication: &'static Replicator<D>,
    ) {
        let context = self.context.call_once(|| Context {
            disk,
            replication,
            snapshot: &self.snapshot,
        });
        *self.jobs.lock() = Some(ExtentJobs::new(context));
    }

    fn with_jobs<T>(&self, call: impl FnOnce(&mut ExtentJobs<D>) -> T) -> Option<T> {
        self.jobs.lock().as_mut().map(call)
    }

    /// True if no job is running.
    pub fn is_idle(&self) -> bool {
        self.with_jobs(|jobs| jobs.is_idle()).unwrap_or(true)
    }

    /// A page of the list of volumes, if the disk can have any.
    pub fn list(&self, from: u8) -> Option<DiskVolumes> {
        self.with_jobs(|jobs| jobs.list(from))?
    }

    /// Whether this board has a guest's volumes.
    pub fn readiness(&self, cluster: &BoardClusterState, guest: GuestId) -> Readiness {
        self.context.get().map_or(Readiness::Missing, |it| {
            provision::readiness(it.disk, cluster, guest)
        })
    }

    /// Creates a replica of a guest's volumes, or checks that it could. `board` is this board.
    ///
    /// # Errors
    /// Why the disk cannot have them.
    pub fn provide(
        &self,
        cluster: &BoardClusterState,
        board: BoardId,
        guest: GuestId,
        provision: Provision,
    ) -> Result<(), ReplicaObstacle> {
        let disk = self.context.get().ok_or(ReplicaObstacle::NoDisk)?.disk;
        let next = provision::next_job(disk, cluster, board, guest, provision)?;
        if let Some(request) = next.filter(|_| provision == Provision::Make && self.is_idle()) {
            self.start_job(&request);
        }
        Ok(())
    }

    /// Starts a tool's job, or reports on it when the request is repeated.
    pub fn start_job(&self, request: &VolumeRequest) -> VolumeState {
        self.is_busy.store(true, Ordering::Relaxed);
        self.with_jobs(|jobs| jobs.start(request))
            .unwrap_or(NO_DISK)
    }

    /// Gives an import one fragment of a chunk.
    pub fn write_fragment(&self, job: u64, chunk: u32, fragment: u8, bytes: &[u8]) -> VolumeState {
        self.with_jobs(|jobs| jobs.fill(job, chunk, fragment, bytes))
            .unwrap_or(NO_DISK)
    }

    /// Makes an export load its next chunk, from `chunk` on.
    pub fn seek(&self, job: u64, chunk: u32) -> VolumeState {
        self.with_jobs(|jobs| jobs.seek(job, chunk))
            .unwrap_or(NO_DISK)
    }

    /// Reads one fragment of the chunk that an export has loaded.
    pub fn read_fragment(&self, job: u64, fragment: u8, to: &mut [u8; CHUNK_PIECE]) {
        self.with_jobs(|jobs| jobs.read(job, fragment, to));
    }

    /// Continues the jobs, which may have waited for the disk or for a timeout.
    #[inline]
    pub fn poll_job(&self) {
        if self.is_busy.load(Ordering::Relaxed)
            && let Some(context) = self.context.get()
        {
            self.with_jobs(ExtentJobs::poll);
            let has_job = !self.is_idle();
            let is_busy =
                self.eraser.poll(context, has_job) || has_job || self.snapshot.is_active();
            self.is_busy.store(is_busy, Ordering::Relaxed);
        }
    }

    /// Takes the result of a job's request to a disk with extents.
    pub fn complete_job_io(&self, result: IoResult) {
        self.with_jobs(|jobs| jobs.complete(result.is_ok()));
    }

    /// Whether a job waits for this save, to take its snapshot at the same moment.
    pub fn is_snapshot_prepared(&self, save: MigrationId) -> bool {
        self.snapshot.awaits(save)
    }

    /// Takes that snapshot.
    pub fn take_snapshot(&self, save: MigrationId) {
        self.snapshot.begin(save);
    }

    /// What writes to extents must pass.
    #[inline]
    pub(crate) fn copy_before_write(&self) -> &CopyBeforeWrite {
        &self.snapshot
    }

    /// Erases the checksums of an extent in the background, because a guest now writes to it directly.
    pub fn erase_checksums(&self, volume: &Label) {
        self.eraser.erase_later(volume);
        self.is_busy.store(true, Ordering::Relaxed);
    }
}
