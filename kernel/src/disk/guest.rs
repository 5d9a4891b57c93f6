//! Where a request from a guest's virtio block device enters the kernel.
//!
//! A request for a local volume goes straight to the disk driver, which reads or writes the guest's memory by DMA. A
//! request for a replicated volume goes to its replica group instead, which completes a write only when every in-sync
//! replica has it. Both run on the core that serves the device, under the device's lock.

use el2_hyp::device::virtio::block::disk::{
    self as device, DmaSegment, Flushed, MAX_DMA_SEGMENTS, Refused,
};
use el2_hyp::volume::Sector;
use platform::disk::{Flush, Operation, Segment, SubmitError, Tag};

use super::queue::{driver_segment, shared_slots};
use super::tags::Requester;
use super::{BoardDisk, DiskDriver};

/// Lets replication and snapshots intercept guests' requests, without the disk depending on either.
pub trait VolumeRouter {
    /// The driver of the board's disk.
    type Driver: DiskDriver;
    /// Takes the requests for one replicated volume.
    type Replicated: device::BoardDisk;

    /// The board's disk, if it has one.
    fn disk(&self) -> Option<&BoardDisk<Self::Driver>>;

    /// The replicated volume behind virtio slot `device` of a guest; `None` for a local volume.
    fn replicated(&self, guest: usize, device: usize) -> Option<Self::Replicated>;
}

/// One device's access to the disk for a batch of requests. Dropping it rings the disk's doorbell, once for all.
pub struct GuestDisk<R: VolumeRouter> {
    router: R,
    guest: usize,
    device: usize,
    has_submitted: bool,
    replicated: Option<R::Replicated>,
}

impl<R: VolumeRouter> GuestDisk<R> {
    /// Starts a batch for the block device in virtio slot `device` of the guest in slot `guest`.
    pub fn new(router: R, guest: usize, device: usize) -> Self {
        let replicated = router.replicated(guest, device);
        Self::routed(router, guest, device, replicated)
    }

    /// Like [`new`](Self::new), for a caller that has asked the router already.
    #[inline(always)]
    pub(crate) fn routed(
        router: R,
        guest: usize,
        device: usize,
        replicated: Option<R::Replicated>,
    ) -> Self {
        Self {
            replicated,
            router,
            guest,
            device,
            has_submitted: false,
        }
    }

    /// Returns true if a replica group serves the device.
    #[inline]
    pub fn is_replicated(&self) -> bool {
        self.replicated.is_some()
    }

    /// Extends the device's tag so that the completion finds its way back.
    fn disk_tag(&self, tag: device::Tag) -> Tag {
        Requester::Guest {
            guest: self.guest,
            device: self.device,
        }
        .tag(tag.0)
    }
}

impl<R: VolumeRouter> device::BoardDisk for GuestDisk<R> {
    #[inline]
    fn room(&mut self) -> usize {
        if let Some(volume) = &mut self.replicated {
            return volume.room();
        }
        self.router
            .disk()
            .map_or(0, |disk| shared_slots(&*disk.driver.lock()))
    }

    #[inline(never)]
    fn submit(
        &mut self,
        tag: device::Tag,
        operation: device::Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        if let Some(volume) = &mut self.replicated {
            return volume.submit(tag, operation, first, segments);
        }
        let mut data: heapless::Vec<Segment, MAX_DMA_SEGMENTS> = heapless::Vec::new();
        for segment in segments {
            data.push(driver_segment(segment)).map_err(|_| Refused)?;
        }
        let operation = match operation {
            device::Operation::Read => Operation::Read,
            device::Operation::Write => Operation::Write,
        };
        let (disk, tag) = (self.router.disk().ok_or(Refused)?, self.disk_tag(tag));
        disk.count(operation, &data);
        self.has_submitted = true;
        disk.submit(
            &mut *disk.driver.lock(),
            tag,
            operation,
            disk.absolute(first),
            &data,
        )
        .map_err(|_| Refused)
    }

    fn discard(&mut self, tag: device::Tag, first: Sector, sectors: u32) -> Result<(), Refused> {
        self.replicated
            .as_mut()
            .ok_or(Refused)?
            .discard(tag, first, sectors)
    }

    fn flush(&mut self, tag: device::Tag) -> Result<Flushed, Refused> {
        if let Some(volume) = &mut self.replicated {
            return volume.flush(tag);
        }
        let (disk, tag) = (self.router.disk().ok_or(Refused)?, self.disk_tag(tag));
        let flush = disk.submit_flush(&mut disk.driver.lock(), tag);
        self.has_submitted = true;
        match flush {
            Ok(Flush::Underway) => Ok(Flushed::Underway),
            Ok(Flush::Needless) => Ok(Flushed::Needless),
            Err(SubmitError::Full) => {
                let deferred = disk.deferred_flushes.lock().push_back(tag);
                // Another core may have emptied the queue meanwhile, and then no completion would start this flush.
                disk.start_deferred_flushes();
                deferred.map(|()| Flushed::Underway).map_err(|_| Refused)
            }
            Err(_) => Err(Refused),
        }
    }
}

impl<R: VolumeRouter> Drop for GuestDisk<R> {
    #[inline]
    fn drop(&mut self) {
        if self.has_submitted
            && let Some(disk) = self.router.disk()
        {
            disk.start_submitted();
        }
    }
}
