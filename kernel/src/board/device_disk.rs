//! Chooses who serves a guest's block device.

use el2_hyp::arch::timer;
use el2_hyp::device::virtio::block::disk::{
    BoardDisk, DmaSegment, Flushed, Operation, Refused, Tag,
};
use el2_hyp::volume::Sector;

use crate::disk::{DiskDriver, GuestDisk, VolumeRouter};
use crate::pool::{LocalDevice, Plug};

/// One device's access to its volume for a batch of requests.
pub struct DeviceDisk<D: DiskDriver, R: VolumeRouter> {
    pub(super) backend: Backend<D, R>,
    /// `None` on extents, which cannot merge writes.
    pub(super) plug: Option<Plug<'static>>,
}

pub enum Backend<D: DiskDriver, R: VolumeRouter> {
    /// A local volume in the pool.
    Pool(LocalDevice<'static, D>),
    /// A replicated volume, or a local extent.
    Other(GuestDisk<R>),
}

macro_rules! forward {
    ($disk:ident . $($call:tt)*) => {
        match &mut $disk.backend {
            Backend::Pool(disk) => disk.$($call)*,
            Backend::Other(disk) => disk.$($call)*,
        }
    };
}

impl<D: DiskDriver, R: VolumeRouter> BoardDisk for DeviceDisk<D, R> {
    #[inline(always)]
    fn room(&mut self) -> usize {
        if let Some(plug) = &self.plug
            && plug.holds_with_timer(|due| timer::arm_el2_by(due.0))
        {
            return 0;
        }
        forward!(self.room())
    }

    #[inline(always)]
    fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        if let Some(plug) = &mut self.plug {
            plug.note(
                (operation == Operation::Write)
                    .then(|| segments.iter().map(|it| u64::from(it.bytes)).sum()),
            );
        }
        forward!(self.submit(tag, operation, first, segments))
    }

    fn discard(&mut self, tag: Tag, first: Sector, sectors: u32) -> Result<(), Refused> {
        self.plug.iter_mut().for_each(|it| it.note(None));
        forward!(self.discard(tag, first, sectors))
    }

    fn flush(&mut self, tag: Tag) -> Result<Flushed, Refused> {
        self.plug.iter_mut().for_each(|it| it.note(None));
        forward!(self.flush(tag))
    }
}
