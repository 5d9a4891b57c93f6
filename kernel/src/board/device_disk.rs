//! Chooses who serves a guest's block device.

use el2_hyp::device::virtio::block::disk::{
    BoardDisk, DmaSegment, Flushed, Operation, Refused, Tag,
};
use el2_hyp::volume::Sector;

use crate::disk::{DiskDriver, GuestDisk, VolumeRouter};
use crate::pool::LocalDevice;

/// One device's access to its volume for a batch of requests.
pub enum DeviceDisk<D: DiskDriver, R: VolumeRouter> {
    /// A local volume in the pool.
    Pool(LocalDevice<'static, D>),
    /// A replicated volume, or a local extent.
    Other(GuestDisk<R>),
}

macro_rules! forward {
    ($disk:ident . $($call:tt)*) => {
        match $disk {
            Self::Pool(disk) => disk.$($call)*,
            Self::Other(disk) => disk.$($call)*,
        }
    };
}

impl<D: DiskDriver, R: VolumeRouter> BoardDisk for DeviceDisk<D, R> {
    #[inline]
    fn room(&mut self) -> usize {
        forward!(self.room())
    }

    #[inline]
    fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        forward!(self.submit(tag, operation, first, segments))
    }

    fn discard(&mut self, tag: Tag, first: Sector, sectors: u32) -> Result<(), Refused> {
        forward!(self.discard(tag, first, sectors))
    }

    fn flush(&mut self, tag: Tag) -> Result<Flushed, Refused> {
        forward!(self.flush(tag))
    }
}
