//! What volume jobs and the scrub ask of the replicas in a pool.

use core::task::Poll;

use cluster_proto::ids::GuestId;
use cluster_proto::replication::pool::{MAX_SNAPSHOT_NAME, SnapshotInfo};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::volume_change;
use el2_hyp::guest::Guest;
use el2_hyp::machine::VIRTIO_SLOTS;
use storage::dataset_info::Role;
use storage::requests::BLOCK_SECTORS;

use super::device::VolumeAddress;
use super::{Replica, Replicator};
use crate::disk::DiskDriver;
use crate::guests::{DeviceAddress, GuestHost};
use crate::replication::store::{ChangeError, Store as _};

/// A change to the replicated volumes of a running guest.
#[derive(Clone, Debug)]
pub enum VolumeChange {
    /// Takes a snapshot of all of them, and of the guest's local volumes.
    Snapshot {
        /// Its random identity, which is not zero.
        id: u64,
        /// Its name, a label.
        name: heapless::String<MAX_SNAPSHOT_NAME>,
        /// Seconds since 1970.
        time: u64,
    },
    /// Deletes a snapshot of all of them.
    DeleteSnapshot {
        /// Its identity.
        id: u64,
    },
    /// Grows one of them, and tells the guest.
    Grow {
        /// The new size.
        sectors: u64,
    },
}

impl<D: DiskDriver> Replicator<D> {
    /// Changes the replicas of the guest that runs here with this `volume`. Repeat the call with the same `request`
    /// until it is ready. It succeeds when the change is durable on all in-sync copies.
    #[cold]
    pub fn change(
        &self,
        volume: &str,
        request: u64,
        change: &VolumeChange,
    ) -> Poll<Result<(), ChangeError>> {
        let VolumeAddress { group, volume } =
            self.find_volume(volume).ok_or(ChangeError::NotOwner)?;
        let change = match change.clone() {
            VolumeChange::Snapshot { id, name, time } => {
                volume_change::VolumeChange::Snapshot(SnapshotInfo { id, time, name })
            }
            VolumeChange::DeleteSnapshot { id } => {
                volume_change::VolumeChange::DeleteSnapshot { id }
            }
            VolumeChange::Grow { sectors } => volume_change::VolumeChange::Grow { volume, sectors },
        };
        self.wake(1 << group);
        let apply = |replica: &mut Replica<D>| {
            if replica.conversion.is_some() && !replica.group.is_changing() {
                return Poll::Pending;
            }
            // A full follower can neither close nor become the owner. The job's own deletion gives it the space.
            let is_deletion = matches!(change, volume_change::VolumeChange::DeleteSnapshot { .. });
            if is_deletion && replica.group.follower().is_some_and(|it| it.is_full()) {
                return Poll::Ready(Ok(()));
            }
            if let Some((slot, parts)) = replica.guest_slot.zip(self.parts.get()) {
                replica
                    .group
                    .store_mut()
                    .set_local_volumes(parts.pool.datasets_of(slot));
            }
            replica.group.change(request, &change)
        };
        self.with(group, apply).ok_or(ChangeError::NotOwner)?
    }

    /// Returns true if a guest runs on this replica, so that its volumes change only through [`change`](Self::change).
    /// That includes a full member, whose group cannot close for a job.
    #[cold]
    pub fn is_owner_of(&self, volume: &str) -> bool {
        let is_owner = |replica: &mut Replica<D>| {
            replica.group.owner().is_some_and(|it| !it.is_keeper())
                || replica.conversion.is_some()
                || replica.group.is_full_member()
        };
        self.find_volume(volume)
            .and_then(|it| self.with(it.group, is_owner))
            == Some(true)
    }

    /// Has a damaged block rewritten from another copy. `dataset` is the name in the pool of a replicated volume, or of
    /// one of its snapshots. Returns false if that is not possible now. The outcome goes to the damage reports.
    #[cold]
    pub fn repair_block(&self, dataset: &str, block: u64) -> bool {
        let repair = || {
            let (volume, snapshot) = match Role::parse(dataset)? {
                Role::Snapshot { volume, .. } => (
                    volume,
                    Some(
                        self.parts
                            .get()?
                            .pool
                            .lock()?
                            .pool()
                            .find(dataset)?
                            .metadata()
                            .id,
                    ),
                ),
                _ => (dataset, None),
            };
            let VolumeAddress { group, volume } = self.find_volume(volume)?;
            let block = SectorRange {
                volume,
                first: block.checked_mul(BLOCK_SECTORS)?,
                sectors: BLOCK_SECTORS as u32,
            };
            let has_begun =
                self.with(group, |replica| replica.group.repair_block(block, snapshot))?;
            has_begun.then(|| self.wake(1 << group))
        };
        repair().is_some()
    }

    /// Returns true if the guest is on this board, and waits at a write because the pool is full.
    pub fn is_waiting_for_space(&self, guest: GuestId) -> bool {
        self.index_of(guest)
            .and_then(|index| self.with(index, |it| it.group.is_guest_waiting_for_space()))
            == Some(true)
    }

    /// Tells the guest's devices the sizes of their volumes, unless that has to wait. Call it with no group locked.
    ///
    /// A standby's devices grow at once, before a checkpoint with the new size can arrive. A running guest is told when
    /// all in-sync copies have grown, and not while it is frozen, since it may be in the middle of being recorded.
    #[cold]
    pub(super) fn announce_sizes(&self, index: usize, guest: &Guest, host: &impl GuestHost) {
        let is_running = host.guests().is_running(guest.id) && !guest.is_frozen();
        let sizes = self.with(
            index,
            |Replica {
                 group,
                 must_announce_sizes,
                 ..
             }| {
                *must_announce_sizes =
                    group.follower().is_none() && (group.is_changing() || !is_running);
                (!*must_announce_sizes).then(|| group.store().sizes())
            },
        );
        let Some(Some(sizes)) = sizes else { return };
        for device in 0..VIRTIO_SLOTS as usize {
            if let Some(route) = self.route_of(DeviceAddress {
                guest: guest.id,
                device,
            }) {
                guest.grow_disk(host, device, sizes[usize::from(route.volume)]);
            }
        }
    }
}
