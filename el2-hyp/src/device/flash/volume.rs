//! Moves pages between the bank and the volume that begins with its image, one request at a time.

use core::ops::Range;
use core::task::Poll;

use super::bank::{Bank, PAGES};
use crate::addr::PAGE_SIZE;
use crate::device::virtio::block::disk::{BoardDisk, Flushed, Operation, Refused, Tag};
use crate::machine::VARIABLES_BYTES;
use crate::volume::{Extent, SECTOR_BYTES, Sector};

const TAG: Tag = Tag(0);

/// What has to happen before the guest's next access. Either can be repeated without harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// The whole bank is read. The volume is flushed, too, since a reset may have come between a write and its flush.
    Load,
    /// These pages are written and flushed.
    Save(Range<u8>),
}

/// How far a transfer has got, if its request in flight succeeds.
#[derive(Clone, Copy)]
enum Progress {
    New,
    Copied,
    Ended(Result<(), Refused>),
}

/// The volume behind the bank.
pub struct Volume {
    first: Sector,
    progress: Progress,
    is_in_flight: bool,
}

impl Volume {
    /// Returns `None` if the extent is smaller than the bank.
    pub fn new(extent: Extent) -> Option<Self> {
        (extent.sectors() >= VARIABLES_BYTES / SECTOR_BYTES).then(|| Self {
            first: extent.first(),
            progress: Progress::New,
            is_in_flight: false,
        })
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    /// Forgets the current transfer.
    pub(super) fn reset(&mut self) {
        assert!(!self.is_in_flight, "the board's disk still has a request");
        self.progress = Progress::New;
    }

    /// Submits the next request of `transfer`, which must stay the same until the result is ready.
    pub(super) fn poll(
        &mut self,
        transfer: &Transfer,
        bank: &Bank,
        disk: &mut dyn BoardDisk,
    ) -> Poll<Result<(), Refused>> {
        while !self.is_in_flight {
            if let Progress::Ended(result) = self.progress {
                self.reset();
                return Poll::Ready(result);
            }
            if disk.room() == 0 {
                break;
            }
            self.progress = self
                .submit(transfer, bank, disk)
                .unwrap_or(Progress::Ended(Err(Refused)));
        }
        Poll::Pending
    }

    fn submit(
        &mut self,
        transfer: &Transfer,
        bank: &Bank,
        disk: &mut dyn BoardDisk,
    ) -> Result<Progress, Refused> {
        let (operation, pages) = match (self.progress, transfer) {
            (Progress::Copied, _) => {
                self.is_in_flight = disk.flush(TAG)? == Flushed::Underway;
                return Ok(Progress::Ended(Ok(())));
            }
            (_, Transfer::Load) => (Operation::Read, &(0..PAGES)),
            (_, Transfer::Save(pages)) => (Operation::Write, pages),
        };
        let first = Sector(self.first.0 + u64::from(pages.start) * (PAGE_SIZE / SECTOR_BYTES));
        disk.submit(TAG, operation, first, &[bank.segment(pages)])?;
        self.is_in_flight = true;
        Ok(Progress::Copied)
    }

    pub(super) fn complete(&mut self, has_succeeded: bool) {
        if core::mem::take(&mut self.is_in_flight) && !has_succeeded {
            self.progress = Progress::Ended(Err(Refused));
        }
    }
}
