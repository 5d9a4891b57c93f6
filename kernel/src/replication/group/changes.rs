//! An operator's changes to the volumes of a running guest, and the repairs that a scrub asks for.

use core::task::Poll;

use cluster_proto::replication::follower::Follower;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::volume_change::{self, VolumeChange};

use super::{ReplicaGroup, Role, Store};
use crate::replication::store::ChangeError;

/// The last change that the owner has begun.
#[derive(Clone, Copy)]
pub struct LastChange {
    request: u64,
    result: Poll<Result<(), ChangeError>>,
}

impl From<volume_change::ChangeError> for ChangeError {
    fn from(error: volume_change::ChangeError) -> Self {
        match error {
            volume_change::ChangeError::Busy => Self::Busy,
            volume_change::ChangeError::Full => Self::Full,
            volume_change::ChangeError::Failed => Self::Failed,
        }
    }
}

impl<S: Store> ReplicaGroup<S> {
    /// Makes a change on all in-sync replicas at the same write, or reports on it when `request` is repeated. It
    /// succeeds when the change is durable on all of them.
    #[cold]
    pub fn change(&mut self, request: u64, change: &VolumeChange) -> Poll<Result<(), ChangeError>> {
        match self.last_change {
            Some(last) if last.request == request => return last.result,
            _ if self.is_changing() => return Poll::Ready(Err(ChangeError::Busy)),
            _ => {}
        }
        let Role::Owner(owner) = &mut self.role else {
            return Poll::Ready(Err(ChangeError::NotOwner));
        };
        self.store.check_change(change)?;
        match owner.begin_change(&mut self.store, change) {
            Ok(()) => {
                self.last_change = Some(LastChange {
                    request,
                    result: Poll::Pending,
                })
            }
            Err(volume_change::ChangeError::Busy) => {}
            Err(error) => return Poll::Ready(Err(error.into())),
        }
        Poll::Pending
    }

    /// Returns true while a [change](Self::change) has begun and not ended.
    pub fn is_changing(&self) -> bool {
        self.last_change.is_some_and(|it| it.result.is_pending())
    }

    /// Takes the result of the change in progress. It has failed if the owner is gone.
    #[cold]
    pub(super) fn poll_change(&mut self) {
        let result = match self.owner_mut() {
            Some(owner) => owner.take_change_result().map(|it| it.map_err(Into::into)),
            None => Some(Err(ChangeError::Failed)),
        };
        if let Some((last, result)) = self.last_change.as_mut().zip(result) {
            last.result = Poll::Ready(result);
        }
    }

    /// Has a damaged block of a volume, or of its snapshot with this ID, rewritten from another replica. Returns false
    /// if that is not possible now.
    #[cold]
    pub fn repair_block(&mut self, block: SectorRange, snapshot: Option<u64>) -> bool {
        block.is_within(&self.store.sizes())
            && match &mut self.role {
                Role::Owner(owner) => owner.repair_block(block, snapshot),
                Role::Follower(follower) => {
                    self.store.acquire_ring() && follower.repair_block(block, snapshot)
                }
                Role::None => false,
            }
    }

    /// Returns true if the guest is here, and cannot go on before the pool has space.
    pub fn is_guest_waiting_for_space(&self) -> bool {
        self.is_full() && self.is_attached && self.owned_epoch().is_some()
    }

    /// Returns true while a write waits for space in the pool.
    pub fn is_full(&self) -> bool {
        self.owner().is_some_and(Owner::is_full) || self.follower().is_some_and(Follower::is_full)
    }
}
