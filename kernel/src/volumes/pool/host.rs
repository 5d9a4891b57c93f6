//! What the jobs on a pool need from their board.

use core::task::Poll;

use cluster_proto::ids::Micros;
use cluster_proto::service::jobs::{JobError, JobTask};
use storage::requests::Requests;
use storage::{DatasetId, Error};

use crate::volumes::jobs::Effect;

/// Who is using a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeUser {
    /// A guest on this board, as a local volume.
    Guest,
    /// A guest on this board, as a replicated volume.
    ReplicatedGuest,
    /// A replica group whose guest is stopped or runs elsewhere.
    Replica,
    /// A job.
    Job,
}

/// The board around [`PoolJobs`](super::PoolJobs).
pub trait JobHost {
    /// The time.
    fn now(&self) -> Micros;
    /// The pool's request queue.
    fn queue(&mut self) -> &mut Requests;
    /// Lets other cores use the queue until it is asked for again.
    fn unlock(&mut self);
    /// The user of a volume or name.
    fn user(&mut self, volume: &str) -> Option<VolumeUser>;
    /// Reserves a name for a job. A [replica](VolumeUser::Replica) is asked to close. Returns false for any other user.
    fn claim(&mut self, job: u64, volume: &str) -> bool;
    /// True while such a replica has not closed yet.
    fn is_waiting(&mut self, job: u64) -> bool;
    /// Gives up a job's names.
    fn release(&mut self, job: u64);
    /// Has a running guest's stream carry out a snapshot, its deletion or a growth. It is repeated until it is ready.
    fn replicate(&mut self, job: u64, volume: &str, task: &JobTask) -> Poll<Result<(), JobError>>;
    /// Starts a scrub of a volume with its snapshots, or of everything.
    fn start_scrub(&mut self, volume: Option<&str>);
    /// Reports damaged blocks: bit 0 of `blocks` stands for block `first`.
    fn report_damage(&mut self, dataset: DatasetId, first: u32, blocks: u32);
    /// Reports the blocks from `first` on that are `sound`, and those among them that have just been `repaired`.
    fn report_repair(&mut self, _: DatasetId, _first: u32, _sound: u32, _repaired: u32) {}
    /// Reports a change that is durable.
    fn report(&mut self, volume: &str, effect: &Effect);
}

/// A pool's error as the tool gets it.
pub fn job_error(error: Error) -> JobError {
    match error {
        Error::Busy => JobError::Busy,
        Error::Full => JobError::NoSpace,
        Error::TooManyDatasets => JobError::TooManyDatasets,
        Error::NotFound => JobError::NotFound,
        Error::NameTaken => JobError::Exists,
        Error::Invalid => JobError::Invalid,
        Error::Damaged => JobError::Damaged,
        _ => JobError::DiskFailed,
    }
}

pub fn ensure(condition: bool, error: JobError) -> Result<(), JobError> {
    if condition { Ok(()) } else { Err(error) }
}
