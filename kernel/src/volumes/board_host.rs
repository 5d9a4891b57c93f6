//! Connects the jobs on a pool, and their streams, to the rest of the board.

use core::task::Poll;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::ids::Micros;
use cluster_proto::service::jobs::{JobError, JobTask};
use el2_hyp::volume::SECTOR_BYTES;
use storage::DatasetId;
use storage::VolumeName;
use storage::requests::Requests;

use super::context::Context;
use super::jobs::Effect;
use super::pool::{JobHost, VolumeUser};
use super::transfers::ToolLink;
use crate::disk::{DiskDriver, Holder};
use crate::net::FrameBatch;
use crate::net::datagram::FrameBuffer;
use crate::pool::PoolGuard;
use crate::replication::{ChangeError, VolumeChange};
use crate::time::now_micros;

/// A board with a pool. The pool is locked on demand, and unlocked before any other part is called.
pub struct BoardHost<'a, D: DiskDriver> {
    context: &'a Context<D>,
    queue: Option<PoolGuard<'static>>,
}

impl<'a, D: DiskDriver> BoardHost<'a, D> {
    pub fn new(context: &'a Context<D>) -> Self {
        Self {
            context,
            queue: None,
        }
    }

    fn board(&mut self) -> &'a Context<D> {
        self.unlock();
        self.context
    }
}

impl<D: DiskDriver> JobHost for BoardHost<'_, D> {
    fn now(&self) -> Micros {
        now_micros()
    }

    fn queue(&mut self) -> &mut Requests {
        self.queue
            .get_or_insert_with(|| self.context.pool.lock().expect("the board has a pool"))
    }

    fn unlock(&mut self) {
        self.queue = None;
    }

    fn user(&mut self, volume: &str) -> Option<VolumeUser> {
        let board = self.board();
        let holder = board.disk.holders().of(&VolumeName::new(volume)?)?;
        Some(match holder {
            Holder::Guest(_) | Holder::Group(_) if board.replication.is_owner_of(volume) => {
                VolumeUser::ReplicatedGuest
            }
            Holder::Guest(_) => VolumeUser::Guest,
            Holder::Group(_) => VolumeUser::Replica,
            _ => VolumeUser::Job,
        })
    }

    fn claim(&mut self, job: u64, volume: &str) -> bool {
        let (board, Some(name)) = (self.board(), VolumeName::new(volume)) else {
            return false;
        };
        // Jobs never queue behind each other, since each has checked its request against the present catalog.
        let last = board.disk.holders().last_claim(&name);
        let is_free = last.is_none_or(
            |it| matches!(it, Holder::Group(group) if board.replication.release(group)),
        );
        if is_free {
            board.disk.holders().add(name, Holder::PoolJob(job));
        }
        is_free
    }

    fn is_waiting(&mut self, job: u64) -> bool {
        self.board().disk.holders().is_waiting(Holder::PoolJob(job))
    }

    fn release(&mut self, job: u64) {
        let board = self.board();
        board.disk.holders().release(Holder::PoolJob(job));
        board.replication.request_reconcile();
    }

    fn replicate(&mut self, job: u64, volume: &str, task: &JobTask) -> Poll<Result<(), JobError>> {
        let change = match *task {
            JobTask::Snapshot { ref snapshot, .. } => VolumeChange::Snapshot {
                id: snapshot.id,
                name: snapshot
                    .name
                    .as_str()
                    .try_into()
                    .map_err(|_| JobError::Invalid)?,
                time: snapshot.time,
            },
            JobTask::DeleteSnapshot { id, .. } => VolumeChange::DeleteSnapshot { id },
            JobTask::Grow { mib, .. } => VolumeChange::Grow {
                sectors: (u64::from(mib) << 20) / SECTOR_BYTES,
            },
            _ => return Poll::Ready(Err(JobError::Invalid)),
        };
        self.board()
            .replication
            .change(volume, job, &change)
            .map_err(|error| match error {
                ChangeError::Busy => JobError::Busy,
                ChangeError::Full => JobError::NoSpace,
                ChangeError::Exists => JobError::Exists,
                ChangeError::TooManySnapshots => JobError::TooManySnapshots,
                ChangeError::NotOwner | ChangeError::Failed => JobError::Interrupted,
            })
    }

    fn start_scrub(&mut self, volume: Option<&str>) {
        self.board().pool.start_check(volume);
    }

    #[cold]
    fn report_damage(&mut self, dataset: DatasetId, first: u32, blocks: u32) {
        let reports = self.context.disk.block_reports();
        if let Ok(dataset) = self.queue().pool().get(dataset) {
            for bit in (0..u32::BITS).filter(|bit| blocks >> bit & 1 != 0) {
                reports.damaged(&dataset.properties.name, (first + bit).into());
            }
        }
    }

    #[cold]
    fn report_repair(&mut self, dataset: DatasetId, first: u32, sound: u32, repaired: u32) {
        let reports = self.context.disk.block_reports();
        if let Ok(dataset) = self.queue().pool().get(dataset) {
            for bit in (0..u32::BITS).filter(|bit| sound >> bit & 1 != 0) {
                let (name, block) = (&dataset.properties.name, u64::from(first + bit));
                match repaired >> bit & 1 {
                    // The repair of another dataset may have healed a block that this one shares.
                    0 => reports.written(name, block..block + 1),
                    _ => reports.repaired(name, block),
                }
            }
        }
    }

    fn report(&mut self, volume: &str, effect: &Effect) {
        self.board().report(volume, effect);
    }
}

/// A batch of frames on the board's network.
pub struct BatchLink<'a, B> {
    pub batch: &'a B,
    /// Reused for every frame, so that unchanged packet headers are not written again.
    pub buffer: &'a mut FrameBuffer,
}

impl<B: FrameBatch> ToolLink for BatchLink<'_, B> {
    fn capacity(&mut self, tool: Endpoint) -> usize {
        self.batch.stream_capacity(tool)
    }

    fn send(&mut self, tool: Endpoint, key: &StreamKey, body: &Body<'_>) {
        self.batch.send_bulk(tool, key, body, self.buffer);
    }
}
