//! Derives from the cluster state which copies of guests' volumes a board creates or grows.

use crate::ids::{BoardId, GuestId};
use crate::service::jobs::{JobTask, Origin};
use crate::state::ClusterState;
use crate::state::types::{VARIABLES_MIB, Volume};

/// One board's part of the guests' volumes.
pub struct VolumeJobs<'a, const B: usize, const G: usize, const D: usize> {
    /// The cluster state. The board must have joined, or that may be old.
    pub state: &'a ClusterState<B, G, D>,
    /// The board.
    pub board: BoardId,
}

impl<'a, const B: usize, const G: usize, const D: usize> VolumeJobs<'a, B, G, D> {
    /// The volumes whose copies the board may have to create or grow.
    pub fn volumes(&self) -> impl Iterator<Item = &'a Volume> {
        let state = self.state;
        let stored = state.all_volumes().filter(|it| it.is_stored());
        stored
            .filter(|it| it.size_mib != 0 || self.may_create(it))
            .filter(|it| self.state.boards_of(it).has(self.board))
    }

    fn may_create(&self, volume: &Volume) -> bool {
        volume.is_blank || self.state.is_new_member(volume.guest)
    }

    /// The job for one of those volumes if the board has no dataset of its name.
    #[must_use]
    pub fn creation(&self, volume: &Volume) -> Option<JobTask> {
        let template = volume.options.template.clone();
        let is_variables = (self.state.definition(volume.guest)).is_variables_volume(volume);
        let mib = match template {
            None if is_variables => VARIABLES_MIB,
            _ => volume.options.size_mib,
        };
        self.may_create(volume).then(|| JobTask::Create {
            name: volume.name.clone(),
            volume_id: volume.id,
            mib: mib.max(volume.size_mib),
            is_thin: volume.options.is_thin,
            origin: template.map(|name| Origin::Template { name }),
        })
    }

    /// The job for one of those volumes if the board's copy has that size.
    #[must_use]
    pub fn growth(&self, volume: &Volume, bytes: u64) -> Option<JobTask> {
        let is_small = bytes < u64::from(volume.size_mib) << 20;
        (is_small && self.state.may_grow(volume, self.board)).then(|| JobTask::Grow {
            name: volume.name.clone(),
            mib: volume.size_mib,
        })
    }

    /// A guest whose blank volumes the board has yet to confirm, although it has durable copies of all of them.
    #[must_use]
    pub fn unconfirmed(&self, has_copy: &dyn Fn(&Volume) -> bool) -> Option<GuestId> {
        let state = self.state;
        state.guests().map(|it| it.0).find(|id| {
            let blank = state.blank_volumes(*id);
            let mut due = blank
                .filter(|it| state.boards_creating(it).has(self.board))
                .peekable();
            due.peek().is_some() && due.all(has_copy)
        })
    }
}
