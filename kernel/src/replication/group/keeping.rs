//! A group as the keeper of a guest that has no owner: it takes the owner's role without a guest's requests.

use cluster_proto::agent::KeeperStatus;
use cluster_proto::ids::Micros;
use cluster_proto::replication::owner::OwnerError;

use super::{ClusterView, ReplicaGroup, Store};

/// Whether a group is the keeper in the epoch of its view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keeping {
    No,
    /// The cluster state has just named this board.
    Named,
    Begun,
}

impl<S: Store> ReplicaGroup<S> {
    /// Takes in who the keeper is by the `next` view.
    ///
    /// Only a group that has seen the epoch begin becomes its keeper. A later one follows a job that may have changed
    /// the volumes, and would take replicas for equal that its predecessor had resynced.
    pub(super) fn follow_keeper(&mut self, next: &ClusterView) {
        let same_era = self
            .view
            .as_ref()
            .filter(|it| it.local.era == next.local.era);
        self.keeping = match same_era {
            _ if next.keeper != Some(next.local.board) || self.is_attached => Keeping::No,
            Some(view) if view.epoch < next.epoch => Keeping::Named,
            Some(_) => self.keeping,
            None => Keeping::No,
        };
    }

    /// Returns true if the group is waiting for [`begin_keeping`](Self::begin_keeping).
    pub fn is_named_keeper(&self) -> bool {
        self.keeping == Keeping::Named
    }

    /// Has a group that was named keeper take that role, or decline it if the board lacks the memory for an owner.
    #[cold]
    pub fn begin_keeping(&mut self, has_memory: bool) {
        self.keeping = match self.is_named_keeper() && has_memory && self.store.acquire_ring() {
            true => Keeping::Begun,
            false => Keeping::No,
        };
    }

    /// Returns true if the group is the keeper, or is about to be once its former role has ended.
    pub fn is_keeping(&self) -> bool {
        self.keeping == Keeping::Begun && !self.is_retired
    }

    /// What the group can do for its guest while that has no owner.
    pub fn keeper_status(&self, now: Micros) -> KeeperStatus {
        if self.is_retired || self.is_attached || self.view.is_none() || self.has_disk_failed() {
            return KeeperStatus::Unable;
        }
        let keeper = self
            .owner()
            .filter(|_| self.owned_epoch() == Some(self.epoch));
        match keeper.map(|it| (it.error(), it.resync_progress(now))) {
            None if self.is_keeping() => KeeperStatus::Waiting,
            None => KeeperStatus::Able,
            Some((Some(OwnerError::DiskFailed), _)) => KeeperStatus::Unable,
            Some((Some(OwnerError::Older | OwnerError::Lost), _)) => KeeperStatus::Outdated,
            Some((None, Some(_))) => KeeperStatus::Resyncing,
            Some((None, None)) => KeeperStatus::Waiting,
        }
    }
}
