//! One running job on a pool.

use alloc::boxed::Box;
use core::task::{Poll, ready};

use cluster_proto::ids::Micros;
use cluster_proto::service::jobs::{JobError, JobStatus, JobTask, ResumePoint, VolumeNames};
use cluster_proto::service::volume_stream::TIMEOUT;
use storage::dataset_info::Role;
use storage::requests::Client;

use super::commit::Commit;
use super::export::Export;
use super::host::JobHost;
use super::import::Import;
use super::measure::Measure;
use super::repair::Repair;
use crate::volumes::jobs::{Effect, STALL_TIMEOUT};

/// What a job is doing.
pub enum Work {
    Edit(Commit),
    Import(Box<Import>),
    Export(Box<Export>),
    Repair(Box<Repair>),
    Measure(Measure),
    /// Nothing is left to do.
    Nothing,
}

pub struct Job {
    pub id: u64,
    pub client: Client,
    /// What a running guest's stream has to carry out first. The work then skips what that has done.
    pub replicated: Option<Box<JobTask>>,
    pub work: Work,
    /// The volumes that its effect or its replicated task concern.
    pub volumes: VolumeNames,
    /// What to report when it succeeds.
    pub effect: Option<Effect>,
    /// The work starts when the guest is paused by the save that has the job's ID.
    pub awaits_save: bool,
    /// It ends only when what it deletes counts as free, since a tool's next check may rely on that.
    pub frees_space: bool,
    pub heard_at: Micros,
    /// Why it fails. It still has to undo an import.
    failure: Option<JobError>,
}

impl Job {
    pub fn new(id: u64, client: Client, now: Micros) -> Self {
        Self {
            id,
            client,
            replicated: None,
            work: Work::Nothing,
            volumes: VolumeNames::new(),
            effect: None,
            awaits_save: false,
            frees_space: false,
            heard_at: now,
            failure: None,
        }
    }

    pub fn status(&self) -> JobStatus {
        match &self.work {
            Work::Import(import) if self.failure.is_none() => import.receiving(),
            Work::Repair(repair) => repair.is_receiving().then(ResumePoint::default),
            _ => None,
        }
        .map_or(JobStatus::Running {}, |resume| JobStatus::Receiving {
            resume,
        })
    }

    /// True if it fills the incomplete dataset with this role.
    pub fn fills(&self, role: Role<'_>) -> bool {
        matches!(&self.work, Work::Import(import) if import.to.role() == role)
    }

    /// True for an import that another could continue, and whose tool seems to be gone.
    pub fn is_stalled(&self, now: Micros) -> bool {
        matches!(self.work, Work::Import(_))
            && self.needs_tool()
            && now.since(self.heard_at) >= STALL_TIMEOUT
    }

    fn needs_tool(&self) -> bool {
        match &self.work {
            Work::Import(import) => !import.has_ended(),
            Work::Repair(repair) => repair.is_receiving(),
            Work::Export(_) | Work::Measure(_) => true,
            _ => self.awaits_save,
        }
    }

    pub fn cancel(&mut self) {
        if self.needs_tool() {
            self.fail(JobError::Abandoned);
        }
    }

    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub fn fail(&mut self, error: JobError) {
        if self.failure.is_none() {
            self.failure = Some(error);
            if !matches!(self.work, Work::Import(_)) {
                self.work = Work::Nothing;
            }
        }
    }

    pub fn poll(&mut self, host: &mut dyn JobHost) -> Poll<Result<(), JobError>> {
        if host.now().since(self.heard_at) >= TIMEOUT {
            if self.is_stalled(host.now()) {
                // What it has written stays for the next attempt.
                return Poll::Ready(Err(JobError::Abandoned));
            }
            self.cancel();
        }
        if self.failure.is_none()
            && let Err(error) = ready!(self.advance(host))
        {
            self.fail(error);
        }
        match self.failure {
            Some(error) => self.undo(host).map(|()| Err(error)),
            None => Poll::Ready(Ok(())),
        }
    }

    fn advance(&mut self, host: &mut dyn JobHost) -> Poll<Result<(), JobError>> {
        if let Some(task) = &self.replicated {
            ready!(host.replicate(self.id, &self.volumes[0], task))?;
            self.replicated = None;
        }
        let client = self.client;
        match &mut self.work {
            Work::Edit(_) if self.awaits_save || host.is_waiting(self.id) => Poll::Pending,
            Work::Edit(commit) => {
                ready!(commit.poll(host.queue(), client))?;
                self.work = Work::Nothing;
                if self.frees_space {
                    Poll::Pending
                } else {
                    Poll::Ready(Ok(()))
                }
            }
            Work::Import(import) => import.poll(host.queue(), client),
            Work::Export(export) => {
                export.poll(host.queue(), client)?;
                Poll::Pending
            }
            Work::Repair(repair) => repair.poll(host, client),
            Work::Measure(measure) => measure.poll(host.queue()).map(Ok),
            Work::Nothing if self.frees_space && host.queue().pool().is_reclaiming() => {
                Poll::Pending
            }
            Work::Nothing => Poll::Ready(Ok(())),
        }
    }

    /// Deletes what a failed import has written. If even that fails, it is left to the clean-up.
    fn undo(&mut self, host: &mut dyn JobHost) -> Poll<()> {
        let queue = host.queue();
        if let Work::Import(import) = &self.work {
            while queue.take_completion(self.client).is_some() {}
            if queue.outstanding(self.client) > 0 {
                return Poll::Pending;
            }
            self.work = Work::Edit(import.undo());
        }
        match &mut self.work {
            Work::Edit(commit) => commit.poll(queue, self.client).map(drop),
            _ => Poll::Ready(()),
        }
    }
}
