//! The effects, results and buffers of jobs.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use cluster_proto::ids::Span;
use cluster_proto::service::jobs::{JobError, JobStatus};
use cluster_proto::state::types::Name;

/// An import whose tool has been silent for this long gives way to a new import of the same name.
pub const STALL_TIMEOUT: Span = Span::millis(2_000);
/// The number of finished jobs whose results are kept.
const REMEMBERED_RESULTS: usize = 128;

/// What a job has done to a volume.
#[derive(Clone, Debug)]
pub enum Effect {
    /// It has made it.
    Created,
    /// It has removed it.
    Removed,
    /// It has made it larger.
    Grown,
    /// It has rolled it back.
    RolledBack,
    /// It has renamed it, and given its name to another.
    Exchanged {
        /// The former name of the other volume.
        other: Name,
        /// The new name of this one.
        kept: Name,
    },
}

struct Finished {
    id: u64,
    result: Result<(), JobError>,
}

/// The results of recent jobs, the newest first. Tools repeat their requests, and each job must run only once.
#[derive(Default)]
pub struct Results(VecDeque<Finished>);

impl Results {
    pub fn add(&mut self, id: u64, result: Result<(), JobError>) {
        self.0.truncate(REMEMBERED_RESULTS - 1);
        self.0.push_front(Finished { id, result });
    }

    pub fn status(&self, id: u64) -> Option<JobStatus> {
        let finished = self.0.iter().find(|it| it.id == id)?;
        Some(
            finished
                .result
                .map_or_else(JobStatus::from, |()| JobStatus::Done {}),
        )
    }
}

/// Allocates a transfer's buffer. The heap is small, and running out of it must only refuse the job.
pub fn allocate<T: Clone>(value: T, count: usize) -> Result<Vec<T>, JobError> {
    let mut buffer = Vec::new();
    buffer
        .try_reserve_exact(count)
        .map_err(|_| JobError::Busy)?;
    buffer.resize(count, value);
    Ok(buffer)
}
