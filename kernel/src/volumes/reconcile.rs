//! Compares a board's pool with the cluster state, and finds the jobs that make it match
//! (`docs/reference/volumes.md`, "Whose data it is").

use alloc::vec::Vec;

use cluster_proto::agent::Reconciled;
use cluster_proto::ids::{BoardId, VolumeId};
use cluster_proto::service::jobs::{JobTask, Origin};
use cluster_proto::state::types::{CopyRole, DetachedVolume, VARIABLES_MIB, Volume};
use storage::Pool;
use storage::dataset_info::{Role, find, snapshots};

use super::PoolJobs;
use crate::limits::BoardClusterState;
use crate::random;

/// How many of these jobs are started at once, which leaves room for those of tools.
const MAX_TASKS: usize = 4;

/// What a board has to do for its pool to match the cluster state.
#[derive(Default)]
pub struct Differences {
    /// The jobs to start next.
    pub tasks: Vec<JobTask>,
    /// What to tell the cluster.
    pub outcome: Reconciled,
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
        let members = state.groups().flat_map(|it| it.1.members.iter());
        let new = members.filter(|it| state.is_new_member(*it));
        let creations = new
            .flat_map(|it| state.volumes_of(it))
            .filter_map(|it| member_creation(pool, state, board, it));
        let room = MAX_TASKS - found.tasks.len();
        found
            .tasks
            .extend(creations.chain(markings(pool, state, board)).take(room));
        found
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
            self.outcome.is_deleting = true;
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
                self.outcome.is_deleting = true;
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

/// The task that creates a new member's volume, if `board` is to have it, lacks it, and has any template that it needs.
fn member_creation(
    pool: &Pool,
    state: &BoardClusterState,
    board: BoardId,
    volume: &Volume,
) -> Option<JobTask> {
    if !state.boards_of(volume).has(board) || pool.find(&volume.name).is_some() {
        return None;
    }
    if state.definition(volume.guest).is_variables_volume(volume) {
        return Some(JobTask::Create {
            name: volume.name.clone(),
            volume_id: volume.id,
            mib: VARIABLES_MIB,
            is_thin: volume.options.is_thin,
            origin: None,
        });
    }
    let options = &volume.options;
    let name = options.template.clone()?;
    find(pool, Role::Template(&name))?;
    Some(JobTask::Create {
        name: volume.name.clone(),
        volume_id: volume.id,
        mib: options.size_mib,
        is_thin: options.is_thin,
        origin: Some(Origin::Template { name }),
    })
}
