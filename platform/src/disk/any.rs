//! Dispatches to the driver that the device tree calls for, without `dyn`.

use core::task::Poll;

use super::sd::{SdCard, SdError};
#[cfg(feature = "usb")]
use super::usb::{self, UsbDisk};
use super::virtio::VirtioDisk;
use super::{
    Disk, Failure, Fault, Flush, Interrupts, Operation, Sector, Segment, SubmitError, Tag, sd,
    virtio,
};

/// The largest queue depth of any driver.
pub const MOST_REQUESTS: usize = if virtio::SLOTS > sd::SLOTS {
    virtio::SLOTS
} else {
    sd::SLOTS
};
#[cfg(feature = "usb")]
const _: () = assert!(usb::SLOTS <= MOST_REQUESTS);

/// One of the disk drivers.
#[allow(clippy::large_enum_variant)] // A board has one, for good.
pub enum AnyDisk {
    /// The virtio disk of an emulated board.
    Virtio(VirtioDisk),
    /// An SD card.
    Card(SdCard),
    /// A disk on USB.
    #[cfg(feature = "usb")]
    Usb(UsbDisk),
}

impl AnyDisk {
    /// When to poll for completions even without an interrupt, in microseconds of the counter; `u64::MAX` for never.
    #[inline]
    pub fn poll_deadline(&self) -> u64 {
        match self {
            Self::Virtio(_) => u64::MAX,
            Self::Card(card) => card.poll_deadline(),
            #[cfg(feature = "usb")]
            Self::Usb(disk) => disk.poll_deadline(),
        }
    }

    /// Takes the last error that the SD controller has reported.
    #[inline]
    pub fn take_error(&mut self) -> Option<SdError> {
        match self {
            Self::Card(card) => card.take_error(),
            _ => None,
        }
    }

    /// Takes the last error that a request to a USB disk has met.
    #[cfg(feature = "usb")]
    #[inline]
    pub fn take_usb_error(&mut self) -> Option<crate::usb::Error> {
        match self {
            Self::Usb(disk) => disk.take_error(),
            _ => None,
        }
    }
}

macro_rules! either {
    ($disk:expr, $it:ident => $do:expr) => {
        match $disk {
            AnyDisk::Virtio($it) => $do,
            AnyDisk::Card($it) => $do,
            #[cfg(feature = "usb")]
            AnyDisk::Usb($it) => $do,
        }
    };
}

impl Disk for AnyDisk {
    fn sectors(&self) -> Sector {
        either!(self, it => it.sectors())
    }

    fn is_read_only(&self) -> bool {
        either!(self, it => it.is_read_only())
    }

    fn most_segments(&self) -> usize {
        either!(self, it => it.most_segments())
    }

    #[inline]
    fn room(&self) -> usize {
        either!(self, it => it.room())
    }

    #[inline(always)]
    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        // SAFETY: the caller's promise.
        either!(self, it => unsafe { it.submit(tag, operation, first, data) })
    }

    fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError> {
        either!(self, it => it.flush(tag))
    }

    fn can_discard(&self) -> bool {
        either!(self, it => it.can_discard())
    }

    fn discard(&mut self, tag: Tag, first: Sector, count: u32) -> Result<(), SubmitError> {
        either!(self, it => it.discard(tag, first, count))
    }

    #[inline]
    fn kick(&mut self) {
        either!(self, it => it.kick())
    }

    #[inline]
    fn completions(
        &mut self,
        budget: usize,
        done: impl FnMut(Tag, Result<(), Failure>),
    ) -> Result<usize, Fault> {
        either!(self, it => it.completions(budget, done))
    }

    #[inline(always)]
    fn listen(&mut self) -> Result<bool, Fault> {
        either!(self, it => it.listen())
    }

    fn reconnect(&mut self) -> Poll<bool> {
        either!(self, it => it.reconnect())
    }

    fn suppress(&mut self) {
        either!(self, it => it.suppress())
    }

    #[inline(always)]
    fn acknowledge_interrupt(&self) -> Interrupts {
        either!(self, it => it.acknowledge_interrupt())
    }
}
