//! Chooses who serves a guest's block device.

use el2_hyp::arch::timer;
use el2_hyp::device::virtio::block::disk::{
    BoardDisk, DmaSegment, Flushed, NoDisk, Operation, Refused, Tag,
};
use el2_hyp::volume::Sector;

use crate::disk::DiskDriver;
use crate::pool::{LocalDevice, Plug};
use crate::replication::ReplicatedDevice;

/// One device's access to its volume for a batch of requests.
pub struct DeviceDisk<D: DiskDriver> {
    pub(super) backend: Backend<D>,
    /// `None` on a board without a pool.
    pub(super) plug: Option<Plug<'static>>,
}

pub enum Backend<D: DiskDriver> {
    /// A local volume in the pool.
    Local(LocalDevice<'static, D>),
    /// A replicated volume.
    Replicated(ReplicatedDevice<D>),
    /// The board has no pool, so every request is refused.
    Absent,
}

macro_rules! forward {
    ($disk:ident . $($call:tt)*) => {
        match &mut $disk.backend {
            Backend::Local(disk) => disk.$($call)*,
            Backend::Replicated(disk) => disk.$($call)*,
            Backend::Absent => NoDisk.$($call)*,
        }
    };
}

impl<D: DiskDriver> BoardDisk for DeviceDisk<D> {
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
