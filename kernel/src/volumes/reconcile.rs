//! Compares a board's pool with the cluster state, and finds the jobs that make it match
//! (`docs/reference/volumes.md`, "Whose data it is").

use alloc::vec::Vec;

use cluster_proto::agent::{Reconciled, VolumeJobs};
use cluster_proto::ids::{BoardId, Span, VolumeId};
use cluster_proto::service::jobs::{JobRequest, JobStatus, JobTask, Origin};
use cluster_proto::state::types::{CopyRole, DetachedVolume, Volume};
use storage::dataset_info::{Role, find, snapshots};
use storage::{DatasetInfo, Kind, Pool};

use super::pool::{PoolJobs, PoolRunner, free_bytes, size};
use super::provision::MIN_FREE_BYTES;
use crate::limits::{BoardClusterState, BoardVolumeJobs};
use crate::random;

/// How many of these jobs are started at once, which leaves room for those of tools.
const MAX_TASKS: usize = 4;
/// A board looks again as soon as a creation has ended. After a failure it starts no other for this long.
const CREATION_BACKOFF: Span = Span::millis(1_000);

/// What a board has to do for its pool to match the cluster state.
#[derive(Default)]
pub struct Differences {
    /// The jobs to start next.
    pub(super) tasks: Vec<JobTask>,
    /// What to tell the cluster.
    pub(super) outcome: Reconciled,
}

impl Differences {
    /// Those of the pool of `board`. A volume that `is_open` cannot be deleted yet.
    #[cold]
    pub fn find(
        (pool, jobs): (&Pool, &PoolJobs),
        (state, board): (&BoardClusterState, BoardId),
        is_open: &dyn Fn(&str) -> bool,
    ) -> Self {
        let mut found = Self::default();
        for volume in state.detached.iter().filter(|it| it.boards.has(board)) {
            found.check_detached((pool, jobs), (state, board), volume, is_open);
        }
        let due = VolumeJobs { state, board };
        for volume in due.volumes() {
            found.check_attached((pool, jobs), &due, volume);
        }
        found.outcome.created =
            due.unconfirmed(&|it| !jobs.is_creating(&it.name) && own_dataset(pool, it).is_some());
        let room = MAX_TASKS - found.tasks.len();
        found.tasks.extend(markings(pool, state, board).take(room));
        found
    }

    /// Starts the jobs, and returns what to tell the cluster. Nobody hears of a refusal, and the next look tries again.
    pub fn start(mut self, jobs: &mut PoolRunner<'_>) -> Reconciled {
        let (now, failed_at) = (jobs.host.now(), jobs.jobs.creation_failed_at);
        let may_create = failed_at.is_none_or(|at| now.since(at) >= CREATION_BACKOFF);
        for task in self.tasks {
            let is_creation = matches!(task, JobTask::Create { .. });
            if may_create || !is_creation {
                let id = u64::from_le_bytes(random::draw());
                jobs.run(&JobRequest { id, task });
                let has_failed = matches!(jobs.status(id), Some(JobStatus::Failed { .. }));
                self.outcome.is_busy |= is_creation && !has_failed;
            }
        }
        self.outcome
    }

    /// Adds the job that creates or grows a guest's volume, if the pool has the space and the template for it.
    fn check_attached(
        &mut self,
        (pool, jobs): (&Pool, &PoolJobs),
        due: &BoardVolumeJobs<'_>,
        volume: &Volume,
    ) {
        let name = &volume.name;
        self.outcome.is_busy |= volume.is_blank && jobs.is_creating(name);
        if self.tasks.len() == MAX_TASKS || jobs.is_changing(name) {
            return;
        }
        let task = match own_dataset(pool, volume) {
            Some(dataset) => due.growth(volume, size(dataset)),
            None if pool.find(name).is_some() => None,
            None => due.creation(volume),
        };
        // A volume that a pending change keeps comes twice.
        let task = task.filter(|it| is_possible(pool, it) && !self.tasks.contains(it));
        self.tasks.extend(task);
    }

    fn check_detached(
        &mut self,
        (pool, jobs): (&Pool, &PoolJobs),
        (state, board): (&BoardClusterState, BoardId),
        volume: &DetachedVolume,
        is_open: &dyn Fn(&str) -> bool,
    ) {
        let name = &volume.name;
        if jobs.is_removing(name) {
            self.outcome.is_busy = true;
            return;
        }
        if jobs.is_creating(name) {
            return;
        }
        let id = pool
            .find(name)
            .map(|it| state.dataset_id(board, name, VolumeId(it.volume_id())));
        let is_present = id == Some(volume.id);
        if is_present && volume.is_kept() {
            return;
        }
        match is_present.then(|| state.copy_role(board, name, volume.id)) {
            Some(CopyRole::Deleted { unless_snapshot })
                if !unless_snapshot || snapshots(pool, name).next().is_none() =>
            {
                self.outcome.is_busy = true;
                // Refused jobs would push the results of tools' jobs out.
                if self.tasks.len() < MAX_TASKS && !is_open(name) {
                    self.tasks.push(JobTask::Remove {
                        name: name.clone(),
                        with_snapshots: !unless_snapshot,
                    });
                }
            }
            // Those that do not fit follow in the next report.
            _ => _ = self.outcome.absent.push(volume.id),
        }
    }
}

/// The tasks that give an ID to each volume that has none. One that the cluster does not know gets a random ID, so that
/// no later volume can take it for its own.
fn markings<'a>(
    pool: &'a Pool,
    state: &'a BoardClusterState,
    board: BoardId,
) -> impl Iterator<Item = JobTask> {
    let unmarked = pool.datasets().filter(|it| it.volume_id() == 0);
    unmarked.filter_map(move |dataset| {
        let Role::Volume(name) = dataset.role()? else {
            return None;
        };
        let volume_id = match state.dataset_id(board, name, VolumeId::NONE) {
            VolumeId::NONE => VolumeId::from_random(u64::from_le_bytes(random::draw())),
            known => known,
        };
        Some(JobTask::Mark {
            name: name.try_into().ok()?,
            volume_id,
            replaces: false,
        })
    })
}

/// The pool's copy of a guest's volume.
pub(super) fn own_dataset<'a>(pool: &'a Pool, volume: &Volume) -> Option<DatasetInfo<'a>> {
    let dataset = pool.find(&volume.name);
    dataset.filter(|it| volume.owns_dataset(VolumeId(it.volume_id())))
}

/// False for a job that would be refused, and so keep others from their turn and push the results of tools' jobs out.
fn is_possible(pool: &Pool, task: &JobTask) -> bool {
    let fits = |bytes| bytes <= free_bytes(pool);
    match task {
        JobTask::Create {
            origin: Some(Origin::Template { name }),
            ..
        } if find(pool, Role::Template(name)).is_none() => false,
        JobTask::Create { mib, is_thin, .. } => *is_thin || fits(u64::from(*mib) << 20),
        JobTask::Grow { name, mib } => pool.find(name).is_some_and(|it| match it.properties.kind {
            // It would wait behind the write of a guest that a full pool has paused, and hold up deletions.
            Kind::Thin => fits(MIN_FREE_BYTES),
            _ => fits((u64::from(*mib) << 20) - size(it)),
        }),
        _ => true,
    }
}
