//! Connects guests' block devices to local volumes.

use cluster_proto::replication::ReplicaMetadata;
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::{
    self as device, DmaSegment, Flushed, Operation, Refused, Tag,
};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use storage::DatasetId;
use storage::VolumeName;
use storage::requests::{OnFailure, Requests};

use super::local::{Action, LocalVolume};
use super::memory::GuestBuffers;
use super::{BoardPool, OpenPool};
use crate::disk::{BoardDisk, DiskDriver, VolumeError};
use crate::guests::DeviceAddress;
use crate::time::AT_ONCE;

impl BoardPool {
    /// Makes a guest the holder of a volume, and [attaches](Self::attach) it. The guest must release its volumes even
    /// after a failure.
    ///
    /// # Errors
    /// The volume has a holder already, or cannot be attached.
    pub fn claim(
        &self,
        disk: &BoardDisk<impl DiskDriver>,
        address: DeviceAddress,
        name: &str,
    ) -> Result<(Extent, bool), VolumeError> {
        disk.hold(
            VolumeName::new(name).ok_or(VolumeError::Unknown)?,
            address.guest,
        )?;
        let (extent, is_read_only) = self.attach(address, name)?;
        Ok((extent, is_read_only || disk.is_read_only()))
    }

    /// Routes a device's requests to a volume that its guest holds. Returns the volume's sectors, which start at 0,
    /// and whether it is read-only.
    ///
    /// # Errors
    /// The volume is absent or incomplete, or memory is short.
    #[cold]
    pub fn attach(
        &self,
        address: DeviceAddress,
        name: &str,
    ) -> Result<(Extent, bool), VolumeError> {
        let attached = self
            .open()
            .ok_or(VolumeError::NoPool)?
            .attach(address, name);
        self.wake();
        attached
    }

    /// Undoes [`attach`](Self::attach) for all devices of the guest in a slot. Requests in flight still complete.
    #[cold]
    pub fn detach(&self, guest: usize) {
        if let Some(mut guard) = self.lock() {
            for volume in &mut guard.open.volumes {
                volume.is_detached |= volume.address.guest == guest;
            }
            guard.open.orphans.retain(|it| it.address.guest != guest);
            guard.open.guests_due = AT_ONCE;
            self.wake();
        }
    }

    /// The virtio slot in which a guest has this local volume.
    pub fn device_of(&self, guest: usize, name: &VolumeName) -> Option<usize> {
        let open = self.open()?;
        let mut volumes = open
            .volumes
            .iter()
            .filter(|it| it.address.guest == guest && !it.is_detached);
        volumes
            .find(|it| it.name == *name)
            .map(|it| it.address.device)
    }

    /// The local volumes of the guest in a slot.
    pub fn datasets_of(&self, guest: usize) -> alloc::vec::Vec<DatasetId> {
        let open = self.open();
        let volumes = open.iter().flat_map(|open| &open.volumes);
        volumes
            .filter(|it| it.address.guest == guest && !it.is_detached)
            .map(|it| it.dataset)
            .collect()
    }

    /// Returns true if a guest is paused at a write to this local volume because the pool is full.
    pub fn waits_for_space(&self, volume: DatasetId) -> bool {
        self.open().is_some_and(|open| {
            open.volumes
                .iter()
                .any(|it| it.dataset == volume && it.waits_for_space())
        })
    }
}

impl OpenPool {
    /// See [`BoardPool::attach`].
    #[cold]
    pub(super) fn attach(
        &mut self,
        address: DeviceAddress,
        name: &str,
    ) -> Result<(Extent, bool), VolumeError> {
        let label = VolumeName::new(name).ok_or(VolumeError::Unknown)?;
        let dataset = self.queue.pool().find(name).ok_or(VolumeError::Unknown)?;
        let metadata = dataset.metadata();
        if ReplicaMetadata::read(&metadata.replication).is_some_and(|it| it.is_incomplete()) {
            return Err(VolumeError::Incomplete);
        }
        let is_read_only = metadata.is_read_only;
        let buffers = GuestBuffers::new().ok_or(VolumeError::Memory)?;
        let client = self
            .queue
            .open_client(OnFailure::Continue)
            .ok_or(VolumeError::Memory)?;
        let dataset = self.queue.pool().find(name).expect("it was just found");
        let volume = LocalVolume::new(address, label, &dataset, client, buffers);
        let extent = Extent::new(Sector(0), volume.sectors).expect("a volume is not empty");
        self.volumes.push(volume);
        self.guests_due = AT_ONCE;
        Ok((extent, is_read_only))
    }
}

/// One device's access to its local volume for a batch of requests. Dropping it starts them.
pub struct LocalDevice<'a, D: DiskDriver> {
    pool: &'a BoardPool,
    disk: &'a BoardDisk<D>,
    address: DeviceAddress,
    has_submitted: bool,
}

impl<'a, D: DiskDriver> LocalDevice<'a, D> {
    /// Starts a batch. If the device is not attached, all its requests are refused.
    #[inline]
    pub fn new(pool: &'a BoardPool, disk: &'a BoardDisk<D>, address: DeviceAddress) -> Self {
        Self {
            pool,
            disk,
            address,
            has_submitted: false,
        }
    }

    #[inline]
    fn with_volume(
        &mut self,
        start: impl FnOnce(&mut LocalVolume, &mut Requests),
    ) -> Result<(), Refused> {
        let open = &mut *self.pool.open().ok_or(Refused)?;
        let volume = open
            .volumes
            .iter_mut()
            .find(|it| it.address == self.address && !it.is_detached);
        let Some(volume) = volume else {
            open.note_refusal(self.address);
            return Err(Refused);
        };
        start(volume, &mut open.queue);
        self.has_submitted = true;
        Ok(())
    }

    #[inline(never)]
    fn start_submitted(&self) {
        if let Some(mut open) = self.pool.open() {
            open.queue.start_requests();
            // Otherwise the disk's completions bring the next poll.
            if open.submit_commands(self.disk) || open.queue.can_complete() {
                self.pool.wake();
            }
        }
    }
}

impl<D: DiskDriver> device::BoardDisk for LocalDevice<'_, D> {
    #[inline]
    fn room(&mut self) -> usize {
        IN_FLIGHT
    }

    #[inline(never)]
    fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        let action = match operation {
            Operation::Read => Action::Read,
            Operation::Write => Action::Write,
        };
        self.with_volume(|volume, queue| {
            // SAFETY: the device lends this memory until the completion, and the volume forgets it before that.
            let bytes = unsafe { volume.buffers.remember(tag.0 as usize, segments) };
            volume.start(
                queue,
                tag.0 as usize,
                action,
                first.0,
                (bytes / SECTOR_BYTES) as u32,
            );
        })
    }

    #[inline(never)]
    fn discard(&mut self, tag: Tag, first: Sector, sectors: u32) -> Result<(), Refused> {
        self.with_volume(|volume, queue| {
            volume.start(queue, tag.0 as usize, Action::Discard, first.0, sectors)
        })
    }

    #[inline(never)]
    fn flush(&mut self, tag: Tag) -> Result<Flushed, Refused> {
        self.with_volume(|volume, queue| volume.start(queue, tag.0 as usize, Action::Flush, 0, 0))?;
        Ok(Flushed::Underway)
    }
}

impl<D: DiskDriver> Drop for LocalDevice<'_, D> {
    #[inline]
    fn drop(&mut self) {
        if self.has_submitted {
            self.start_submitted();
        }
    }
}
