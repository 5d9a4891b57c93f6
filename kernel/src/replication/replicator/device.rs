//! Routes the requests of guests' block devices to their replica groups.

use core::sync::atomic::Ordering;

use cluster_proto::replication::queue::SectorRange;
use el2_hyp::device::virtio::block::disk::{
    BoardDisk, DmaSegment, Flushed, Operation, Refused, Tag,
};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};

use super::{Conversion, Evacuation, Replica, Replicator};
use crate::disk::{DiskDriver, VolumeError};
use crate::guests::DeviceAddress;
use crate::replication::host::RequestId;
use crate::replication::requests::{GuestRequest, RequestKind};
use crate::replication::store::Store as _;

/// A replicated volume on this board.
#[derive(Clone, Copy)]
pub struct VolumeAddress {
    pub group: usize,
    /// The volume's index in the group.
    pub volume: u8,
}

/// Takes a batch of requests from a guest's block device. Dropping it wakes the group, once for all.
pub struct ReplicatedDevice<D: DiskDriver> {
    replicator: &'static Replicator<D>,
    device: DeviceAddress,
    target: VolumeAddress,
    has_submitted: bool,
}

impl<D: DiskDriver> Replicator<D> {
    /// Looks up the block device in virtio slot `device` of a guest; `None` unless its volume is replicated.
    #[inline]
    pub fn device(&'static self, guest: usize, device: usize) -> Option<ReplicatedDevice<D>> {
        let device = DeviceAddress { guest, device };
        Some(ReplicatedDevice {
            target: self.route_of(device)?,
            replicator: self,
            device,
            has_submitted: false,
        })
    }

    #[inline]
    pub(super) fn route_of(&self, device: DeviceAddress) -> Option<VolumeAddress> {
        let route = self.routes.get(device.guest)?.get(device.device)?;
        let [volume, group] = route.load(Ordering::Relaxed).to_le_bytes();
        Some(VolumeAddress {
            group: usize::from(group.checked_sub(1)?),
            volume,
        })
    }

    /// Sends a device's requests to a volume from now on.
    pub(super) fn route(&self, device: DeviceAddress, to: VolumeAddress) {
        let route = u16::from_le_bytes([to.volume, to.group as u8 + 1]);
        self.routes[device.guest][device.device].store(route, Ordering::SeqCst);
    }

    /// Sends all requests of a guest straight to the pool from now on.
    pub(super) fn unroute(&self, guest: usize) {
        self.routes[guest]
            .iter()
            .for_each(|route| route.store(0, Ordering::SeqCst));
    }

    #[cold]
    pub(super) fn find_volume(&self, name: &str) -> Option<VolumeAddress> {
        let position =
            |replica: &mut Replica<D>| replica.volumes.iter().position(|it| it.as_str() == name);
        self.existing().find_map(|group| {
            Some(VolumeAddress {
                group,
                volume: self.with(group, position)?? as u8,
            })
        })
    }

    /// Connects a guest's block device to a [prepared](Self::prepare) replica, and returns the volume's extent.
    ///
    /// # Errors
    /// No group has the volume, another guest uses it, or there is no memory.
    #[cold]
    pub fn attach(&self, device: DeviceAddress, name: &str) -> Result<Extent, VolumeError> {
        let target = self.find_volume(name).ok_or(VolumeError::Unknown)?;
        let attach = |replica: &mut Replica<D>| {
            self.attach_guest(target.group, replica, device.guest)?;
            let volume = usize::from(target.volume);
            Extent::new(Sector(0), replica.group.store().sizes()[volume])
                .ok_or(VolumeError::Unknown)
        };
        let extent = self
            .with(target.group, attach)
            .ok_or(VolumeError::Unknown)??;
        self.route(device, target);
        Ok(extent)
    }

    pub(super) fn attach_guest(
        &self,
        index: usize,
        replica: &mut Replica<D>,
        slot: usize,
    ) -> Result<(), VolumeError> {
        if replica.guest_slot.is_some_and(|other| other != slot) || replica.group.is_retired() {
            return Err(VolumeError::Taken);
        }
        self.reserve_memory(1 << index, 1 << index)?;
        if !replica.group.attach() {
            return Err(VolumeError::Memory);
        }
        replica.guest_slot = Some(slot);
        self.attached.fetch_or(1 << index, Ordering::Relaxed);
        self.wake(1 << index);
        Ok(())
    }

    /// Disconnects the guest in this slot, which has been destroyed, from its group.
    #[cold]
    pub fn detach(&self, slot: usize) {
        self.unroute(slot);
        for index in self.attached() {
            self.with(index, |replica| {
                if replica.guest_slot.take_if(|it| *it == slot).is_some() {
                    (replica.stop_reason, replica.evacuation) = (None, Evacuation::NEW);
                    replica.group.detach();
                    self.attached.fetch_and(!(1 << index), Ordering::Relaxed);
                    self.wake(1 << index);
                }
            });
        }
    }
}

impl<D: DiskDriver> ReplicatedDevice<D> {
    fn push(
        &mut self,
        tag: Tag,
        kind: RequestKind,
        first: Sector,
        sectors: u32,
        buffers: &[DmaSegment],
    ) -> Result<(), Refused> {
        let parts = self.replicator.parts.get().ok_or(Refused)?;
        let checkpoint = parts.guests.gate(self.device.guest).awaited();
        if checkpoint != 0 && !matches!(kind, RequestKind::Read | RequestKind::Flush) {
            parts.hooks.note_held_write(self.device.guest);
        }
        let VolumeAddress { group, volume } = self.target;
        let mut replica = self.replicator.replicas[group].lock();
        let replica = replica.as_mut().ok_or(Refused)?;
        let range = match kind {
            RequestKind::Flush => SectorRange::NONE,
            _ if sectors == 0 => return Err(Refused),
            _ => SectorRange {
                volume,
                first: first.0,
                sectors,
            },
        };
        let id = RequestId {
            device: self.device.device,
            tag,
        };
        self.has_submitted = true;
        replica.group.submit(&GuestRequest {
            id,
            kind,
            range,
            buffers,
            checkpoint,
        })
    }
}

impl<D: DiskDriver> BoardDisk for ReplicatedDevice<D> {
    fn room(&mut self) -> usize {
        let free_slots = |replica: &mut Replica<D>| match replica.conversion {
            // A conversion stalls the guest.
            Some(Conversion::ToReplicated | Conversion::ToLocal) => 0,
            Some(Conversion::RecordingSoleCopy) | None => replica.group.free_slots(),
        };
        self.replicator
            .with(self.target.group, free_slots)
            .unwrap_or(0)
    }

    fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        let kind = match operation {
            Operation::Read => RequestKind::Read,
            Operation::Write => RequestKind::Write,
        };
        let bytes: u64 = segments.iter().map(|it| u64::from(it.bytes)).sum();
        let sectors = u32::try_from(bytes / SECTOR_BYTES).map_err(|_| Refused)?;
        self.push(tag, kind, first, sectors, segments)
    }

    fn discard(&mut self, tag: Tag, first: Sector, sectors: u32) -> Result<(), Refused> {
        self.push(tag, RequestKind::Discard, first, sectors, &[])
    }

    fn flush(&mut self, tag: Tag) -> Result<Flushed, Refused> {
        self.push(tag, RequestKind::Flush, Sector(0), 0, &[])?;
        Ok(Flushed::Underway)
    }
}

impl<D: DiskDriver> Drop for ReplicatedDevice<D> {
    #[inline]
    fn drop(&mut self) {
        if self.has_submitted {
            self.replicator.wake(1 << self.target.group);
        }
    }
}
