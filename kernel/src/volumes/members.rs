//! The volumes of groups' members. Members come and go without the tool, so the board clones and deletes these itself.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::{JobTask, Origin};
use cluster_proto::state::types::{VARIABLES_MIB, Volume};
use storage::Pool;
use storage::dataset_info::{Role, find, snapshots};

use crate::limits::BoardClusterState;

/// The task that creates a new member's volume, if `board` is to have it, lacks it, and has any template that it needs.
pub fn creation(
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
        mib: options.size_mib,
        is_thin: options.is_thin,
        origin: Some(Origin::Template { name }),
    })
}

/// The task that deletes a removed member's volume, after skipping so many.
///
/// One with a snapshot is kept, since an operator wanted its data.
pub fn removal(pool: &Pool, state: &BoardClusterState, skipped: usize) -> Option<JobTask> {
    if state.discarded.is_empty() {
        return None;
    }
    let volumes = pool.datasets().filter_map(|it| match it.role()? {
        Role::Volume(name) => Some(name),
        _ => None,
    });
    let mut unwanted =
        volumes.filter(|it| state.is_discarded(it) && snapshots(pool, it).next().is_none());
    Some(JobTask::Remove {
        name: unwanted.nth(skipped)?.try_into().ok()?,
        with_snapshots: false,
    })
}
