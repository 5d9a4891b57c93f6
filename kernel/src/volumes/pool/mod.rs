//! Jobs on a pool. Several run at a time, each as a client of the pool's request queue.
//!
//! They reach the board only through [`JobHost`], so the tool's tests run them too. In reading order:
//! - `plan` turns a request into a `job`.
//! - Most jobs `commit` one of the `edits` of the catalog. `replica_state` keeps replication's metadata right.
//! - `import`, `export` and `repair` move data.
//! - `listing` and `measure` describe the pool.

mod commit;
mod edits;
mod export;
mod host;
mod import;
mod job;
mod listing;
mod measure;
mod patch;
mod plan;
mod repair;
mod replica_state;

use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::service::datasets::DatasetPage;
use cluster_proto::service::jobs::{ImportTarget, JobError, JobRequest, JobStatus, JobTask};
use cluster_proto::service::volume_stream::Record;
use storage::dataset_info::{ImportProgress, Role, find};
use storage::requests::OnFailure;
use storage::{DatasetId, Error};

use super::jobs::{Effect, Results};
use commit::Commit;
pub use edits::{RollbackTarget, delete as delete_dataset, take_snapshot};
pub use host::{JobHost, VolumeUser};
use job::{Job, Work};
pub use listing::{free_bytes, size};
use measure::Figures;
use plan::Planner;

/// The most jobs at a time.
pub const MAX_JOBS: usize = 12;
/// The most of those that can take long. The others are kept for snapshots, provisioning and the like.
const MAX_LONG_JOBS: usize = 6;
/// How often running jobs are polled while the pool is idle.
const POLL_INTERVAL: Span = Span::millis(1);
/// How long an interrupted import is kept, from the boot or from the last interruption: one day.
const RESUME_WINDOW: Span = Span::millis(24 * 60 * 60 * 1_000);
/// The ID of the job that deletes leftovers. Tools never use it.
const CLEAN_UP: u64 = 0;

/// The state of a pool's jobs.
#[derive(Default)]
pub struct PoolJobs {
    running: Vec<Job>,
    results: Results,
    pub(super) figures: Figures,
    /// When interrupted imports are deleted; `None` until the clean-up after the boot.
    expires_at: Option<Micros>,
    /// When a job has last failed to create a volume.
    pub(super) creation_failed_at: Option<Micros>,
}

impl PoolJobs {
    /// True if no job is running.
    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// True if a job or a count of snapshots waits for the disk.
    pub(super) fn is_busy(&self) -> bool {
        !self.is_idle() || self.figures.is_counting()
    }

    /// True if a job waits for the save with this ID.
    pub fn awaits_save(&self, save: u64) -> bool {
        self.get(save).is_some_and(|it| it.awaits_save)
    }

    /// Lets that job take its snapshots. The guest must stay paused until this is ready.
    pub fn poll_save(&mut self, save: u64) -> Poll<()> {
        let Some(job) = self.get_mut(save) else {
            return Poll::Ready(());
        };
        job.awaits_save = false;
        match &job.work {
            Work::Edit(commit) if !commit.is_applied() => Poll::Pending,
            _ => Poll::Ready(()),
        }
    }

    fn get(&self, id: u64) -> Option<&Job> {
        self.running.iter().find(|it| it.id == id)
    }

    fn get_mut(&mut self, id: u64) -> Option<&mut Job> {
        self.running
            .iter_mut()
            .find(|it| it.id == id && !it.has_failed())
    }
}

/// A pool's jobs together with their board.
pub struct PoolRunner<'a> {
    /// The jobs.
    pub jobs: &'a mut PoolJobs,
    /// The board.
    pub host: &'a mut dyn JobHost,
}

impl PoolRunner<'_> {
    /// What only the snapshots of a volume hold. If that is not known, it is measured, and the caller asks again.
    #[cold]
    pub(super) fn snapshot_bytes(&mut self, volume: DatasetId) -> Option<u64> {
        let (figures, queue) = (&mut self.jobs.figures, self.host.queue());
        let pool = queue.pool();
        figures.update(pool);
        let known = figures.snapshot_bytes(pool, pool.get(volume).ok()?);
        let known = known.filter(|_| figures.is_count_recent(pool));
        if known.is_none() {
            figures.refresh(queue);
        }
        known
    }

    /// Starts a job, or remembers why it was refused: a late duplicate of its request must not start it after all.
    #[cold]
    fn begin(&mut self, id: u64, plan: &mut dyn FnMut(&mut Planner<'_>) -> Result<Work, JobError>) {
        let (others, now) = (&self.jobs.running, self.host.now());
        let client =
            (others.len() < MAX_JOBS).then(|| self.host.queue().open_client(OnFailure::Continue));
        let Some(client) = client.flatten() else {
            return self.jobs.results.add(id, Err(JobError::Busy));
        };
        let is_long =
            |work: &Work| matches!(work, Work::Import(_) | Work::Export(_) | Work::Measure(_));
        let long_jobs = others.iter().filter(|it| is_long(&it.work)).count();
        let mut job = Job::new(id, client, now);
        match plan(&mut Planner {
            job: &mut job,
            others,
            figures: &mut self.jobs.figures,
            host: self.host,
        }) {
            Ok(work) if is_long(&work) && long_jobs == MAX_LONG_JOBS => job.fail(JobError::Busy),
            Ok(work) => job.work = work,
            Err(error) => job.fail(error),
        }
        self.host.queue().set_background(client, is_long(&job.work));
        self.jobs.running.push(job);
    }

    #[cold]
    fn finish(&mut self, index: usize, result: Result<(), JobError>) {
        let job = self.jobs.running.swap_remove(index);
        self.host.queue().close_client(job.client);
        self.host.release(job.id);
        self.jobs.results.add(job.id, result);
        if let (Some(effect), Ok(())) = (&job.effect, result) {
            job.volumes
                .iter()
                .for_each(|it| self.host.report(it, effect));
        }
        if let (Some(Effect::Created), Err(_)) = (&job.effect, result) {
            self.jobs.creation_failed_at = Some(self.host.now());
        }
        match (job.work, result) {
            (Work::Measure(measure), Ok(())) => {
                self.jobs.figures.adopt(self.host.queue().pool(), measure);
            }
            (Work::Import(_), Err(_)) => {
                self.jobs.expires_at = self
                    .jobs
                    .expires_at
                    .and(Some(self.host.now().after(RESUME_WINDOW)))
            }
            _ => {}
        }
    }

    /// Ends a stalled import, so that another job can continue or delete its dataset.
    fn evict(&mut self, role: Role<'_>) {
        let now = self.host.now();
        if let Some(index) = self
            .jobs
            .running
            .iter()
            .position(|it| it.fills(role) && it.is_stalled(now))
        {
            self.finish(index, Err(JobError::Abandoned));
        }
    }

    /// Deletes what interrupted jobs have left. After a boot that spares the imports that can be continued.
    #[cold]
    fn clean_up(&mut self) {
        let has_expired = self
            .jobs
            .expires_at
            .replace(self.host.now().after(RESUME_WINDOW))
            .is_some();
        let pool = self.host.queue().pool();
        let leftovers = pool.datasets().filter(|it| match it.role() {
            Some(Role::Temporary(_)) => true,
            Some(Role::IncompleteTemplate(name)) if find(pool, Role::Template(name)).is_some() => {
                true
            }
            Some(Role::IncompleteVolume(_) | Role::IncompleteTemplate(_)) => {
                has_expired || ImportProgress::from(it.metadata()).offset == 0
            }
            _ => false,
        });
        let mut leftovers: Vec<_> = leftovers.map(|it| it.id).collect();
        if leftovers.is_empty() {
            return;
        }
        self.begin(CLEAN_UP, &mut |_| {
            let leftovers = core::mem::take(&mut leftovers);
            Ok(Work::Edit(Commit::new(move |pool| {
                leftovers.iter().try_for_each(|id| match pool.delete(*id) {
                    Err(Error::NotFound) => Ok(()),
                    result => result,
                })
            })))
        });
    }

    /// Continues the jobs. Call it when the disk has progressed, and at the time that it returns.
    pub fn poll(&mut self) -> Micros {
        let now = self.host.now();
        for index in (0..self.jobs.running.len()).rev() {
            if let Poll::Ready(result) = self.jobs.running[index].poll(self.host) {
                self.finish(index, result);
            }
        }
        if self.jobs.figures.is_counting() {
            self.jobs.figures.poll(self.host.queue());
        }
        if self.jobs.is_idle() && self.jobs.expires_at.is_none_or(|at| at <= now) {
            self.clean_up();
        }
        self.host.unlock();
        self.jobs
            .expires_at
            .filter(|_| !self.jobs.is_busy())
            .unwrap_or(now.after(POLL_INTERVAL))
    }

    /// A page of a pool's volumes, snapshots and templates.
    pub fn datasets(&mut self, from: u16) -> DatasetPage {
        self.dataset_page(from)
    }

    /// Starts a job whose ID is new. A refusal becomes its status.
    pub fn run(&mut self, request: &JobRequest) {
        match &request.task {
            JobTask::Import {
                name,
                target: ImportTarget::Template { .. },
                ..
            }
            | JobTask::DeleteTemplate { name } => self.evict(Role::IncompleteTemplate(name)),
            JobTask::Import { name, .. }
            | JobTask::ImportOver { name, .. }
            | JobTask::Patch { name, .. }
            | JobTask::Create { name, .. }
            | JobTask::Remove { name, .. }
            | JobTask::SnapshotOnSave { name, .. }
            | JobTask::CreateReplica { name, .. } => self.evict(Role::IncompleteVolume(name)),
            _ => {}
        }
        self.begin(request.id, &mut |planner| planner.task(&request.task));
        self.poll();
    }

    /// The status of a running or recent job.
    pub fn status(&self, id: u64) -> Option<JobStatus> {
        self.jobs
            .get(id)
            .map(Job::status)
            .or_else(|| self.jobs.results.status(id))
    }

    /// Notes that a job's tool is alive.
    pub fn touch(&mut self, id: u64) {
        if let Some(job) = self.jobs.get_mut(id) {
            job.heard_at = self.host.now();
        }
    }

    /// Ends a job that depends on its tool, and undoes it.
    pub fn cancel(&mut self, id: u64) {
        if self.status(id).is_none() {
            self.jobs.results.add(id, Err(JobError::Abandoned));
        }
        self.jobs.get_mut(id).into_iter().for_each(Job::cancel);
        self.poll();
    }

    /// Gives an import its next record. Returns false if it has to be offered again, which [`Record::End`] never has.
    pub fn accept(&mut self, id: u64, record: &Record, data: &[u8]) -> bool {
        let Some(job) = self.jobs.get_mut(id) else {
            return false;
        };
        let accepted = match &mut job.work {
            Work::Import(import) => import.accept(self.host.queue(), job.client, record, data),
            Work::Repair(repair) => repair.accept(record, data).map(|()| true),
            _ => return false,
        };
        self.host.unlock();
        accepted.map_err(|error| job.fail(error)) == Ok(true)
    }

    /// Passes an export's next record to `emit`. That is a [`Record::Position`] if it has no other now.
    pub fn produce(&mut self, id: u64, emit: &mut dyn FnMut(&Record, &[u8])) {
        if let Some(job) = self.jobs.get_mut(id)
            && let Work::Export(export) = &mut job.work
            && let Err(error) = export.produce(self.host, job.client, emit)
        {
            job.fail(error);
        }
        self.host.unlock();
    }
}
