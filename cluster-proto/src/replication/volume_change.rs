//! Snapshots and growth while the guest runs.
//!
//! Both are records in the stream of writes, so all in-sync copies apply them at the same write. A deletion bypasses
//! the queue, which may be waiting for the space that it frees. A resync is interrupted by each of them, and resumes
//! with the new snapshots and sizes.

use core::task::Poll;

use super::owner::Owner;
use super::peer::{Progress, Stream};
use super::pool::SnapshotInfo;
use super::pool_messages::PoolRecord;
use super::tombstones::Tombstones;
use super::{Board, PEERS, Position};
use crate::bulk::Chunk;
use crate::ids::BoardSet;

/// A change to a running guest's replicated volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeChange {
    /// Takes a snapshot of all of them.
    Snapshot(SnapshotInfo),
    /// Deletes a snapshot from all that have it.
    DeleteSnapshot {
        /// The snapshot's identity.
        id: u64,
    },
    /// Grows one of them.
    Grow {
        /// The volume's index.
        volume: u8,
        /// Its new size.
        sectors: u64,
    },
}

/// Why a change was not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// Nothing has happened, and it may work later.
    Busy,
    /// This board's pool ran full before it got to the change. Followers may have grown, but delete a snapshot again.
    Full,
    /// The disk has failed, the guest has stopped, or there is no such volume. Some copies may have made the change.
    Failed,
}

/// How far the current change is.
#[derive(Clone, Copy)]
pub(super) enum ChangeStep {
    /// It is durable with this flush. `grown` has a volume's index and its size from then on.
    Flushing {
        flush: u64,
        grown: Option<(u8, u64)>,
        snapshot: Option<u64>,
    },
    /// The snapshot is being deleted from this volume on this board. The change then ends with `result`.
    Deleting {
        id: u64,
        volume: u8,
        result: Result<(), ChangeError>,
    },
    /// The followers are deleting it.
    Pruning(Result<(), ChangeError>),
    Ended(Result<(), ChangeError>),
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Starts a change, which [`take_change_result`](Self::take_change_result) answers. The caller has made sure that
    /// this board's pool will accept it.
    ///
    /// # Errors
    /// Nothing has been changed then.
    #[cold]
    pub fn begin_change(
        &mut self,
        board: &mut impl Board,
        change: &VolumeChange,
    ) -> Result<(), ChangeError> {
        if self.is_closed || self.membership.error.is_some() {
            return Err(ChangeError::Failed);
        }
        if self.change.is_some() {
            return Err(ChangeError::Busy);
        }
        let step = match *change {
            VolumeChange::DeleteSnapshot { id } => {
                // A member that does not answer has to leave the set, even if the guest has not used its volumes yet.
                self.membership.is_wanted = true;
                ChangeStep::Deleting {
                    id,
                    volume: 0,
                    result: Ok(()),
                }
            }
            VolumeChange::Snapshot(ref info) => {
                let snapshot = Some(info.id);
                let (info, sizes) = (info.clone(), self.sizes.clone());
                let flush = self.push_change(&PoolRecord::Snapshot { info, sizes }, board)?;
                ChangeStep::Flushing {
                    flush,
                    grown: None,
                    snapshot,
                }
            }
            VolumeChange::Grow { volume, sectors } => {
                let size = self.sizes.get(usize::from(volume));
                let sectors = sectors.max(*size.ok_or(ChangeError::Failed)?);
                let flush = self.push_change(&PoolRecord::Grow { volume, sectors }, board)?;
                ChangeStep::Flushing {
                    flush,
                    grown: Some((volume, sectors)),
                    snapshot: None,
                }
            }
        };
        self.change = Some(step);
        self.disconnect_where(|it| matches!(it.progress, Progress::Resyncing { .. }));
        Ok(())
    }

    /// Returns the result of the change once it has ended. After success it is durable on all in-sync copies.
    pub fn take_change_result(&mut self) -> Option<Result<(), ChangeError>> {
        let ChangeStep::Ended(result) = self.change? else {
            return None;
        };
        self.change = None;
        Some(result)
    }

    /// Whether a change is in flight. No resync starts meanwhile.
    pub(super) fn is_changing(&self) -> bool {
        !matches!(self.change, None | Some(ChangeStep::Ended(_)))
    }

    /// Fails the change that is in flight, if any.
    pub(super) fn fail_change(&mut self) {
        if self.is_changing() {
            self.change = Some(ChangeStep::Ended(Err(ChangeError::Failed)));
        }
    }

    /// Fails the change whose record a full pool never got to. Followers may have taken a snapshot, with writes that
    /// are now undone, so that gets a tombstone.
    pub(super) fn withdraw_change(&mut self) {
        let result = Err(ChangeError::Full);
        self.change = Some(match self.change {
            Some(ChangeStep::Flushing {
                snapshot: Some(id), ..
            }) => ChangeStep::Deleting {
                id,
                volume: 0,
                result,
            },
            _ => ChangeStep::Ended(result),
        });
    }

    /// Queues a record for all copies that have all data, and a flush. Returns the number of that.
    fn push_change(
        &mut self,
        record: &PoolRecord,
        board: &mut impl Board,
    ) -> Result<u64, ChangeError> {
        let to = self.peers_where(|it| matches!(it, Progress::InSync | Progress::Flushing { .. }));
        let membership = &mut self.membership;
        membership.is_wanted = true;
        // After a failed write, the followers that are about to be given up have other bytes than this board.
        let is_level = to.covers(membership.required) && membership.given_up.is_empty();
        if !membership.is_open
            || membership.lacks_copies
            || !is_level
            || !self.has_space_for_records()
        {
            return Err(ChangeError::Busy);
        }
        let epoch = self.setup.epoch;
        let entry = self.push_record(to, record, board);
        entry.sequence = entry.number;
        self.position = Position {
            epoch,
            number: entry.number,
        };
        self.push_flush(None).ok_or(ChangeError::Failed)
    }

    #[cold]
    pub(super) fn poll_change(&mut self, board: &mut impl Board) {
        if self.is_closed || self.membership.error.is_some() {
            return self.fail_change();
        }
        let step = match self.change {
            Some(ChangeStep::Flushing { flush, grown, .. }) if self.confirmed >= flush => {
                if let Some((volume, sectors)) = grown {
                    self.sizes[usize::from(volume)] = sectors;
                    self.membership.stable_in = None;
                    // Their `Hello` had the old size.
                    self.disconnect_where(|it| it.progress == Progress::None);
                }
                ChangeStep::Ended(Ok(()))
            }
            Some(ChangeStep::Deleting { id, volume, result })
                if usize::from(volume) < self.sizes.len() =>
            {
                let mut deleted = Tombstones::default();
                deleted.add(id);
                let result = match board.pool().prune(volume, &deleted) {
                    Poll::Pending => return,
                    Poll::Ready(true) => result,
                    Poll::Ready(false) => result.and(Err(ChangeError::Failed)),
                };
                ChangeStep::Deleting {
                    id,
                    volume: volume + 1,
                    result,
                }
            }
            Some(ChangeStep::Deleting { result, .. }) => {
                for peer in &mut self.peers {
                    // A follower whose pool is full may have been waiting for this.
                    peer.retry_at = crate::ids::Micros(0);
                    peer.stream.iter_mut().for_each(|it| it.is_prune_due = true);
                }
                ChangeStep::Pruning(result)
            }
            Some(ChangeStep::Pruning(result)) if self.have_followers_pruned() => {
                ChangeStep::Ended(result)
            }
            _ => return,
        };
        (self.change, self.poll_again) = (Some(step), true);
    }

    /// Whether every follower that has this board's data has applied its tombstones. That includes a member without a
    /// stream, since the guest can fail over to it until it has left the set.
    fn have_followers_pruned(&self) -> bool {
        let pruned = self.streams().filter(|it| it.is_pruned());
        let pruned: BoardSet = pruned.map(|it| it.board).collect();
        pruned.covers(self.membership.required | self.peers_where(|it| it != Progress::None))
    }

    pub(super) fn disconnect_where(&mut self, predicate: fn(&Stream<R>) -> bool) {
        for at in 0..PEERS {
            if self.peers[at].stream.as_ref().is_some_and(predicate) {
                self.disconnect(at);
            }
        }
    }
}
