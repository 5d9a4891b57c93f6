//! The flash bank in which firmware keeps its UEFI variables (docs/internals/firmware.md).
//!
//! A command changes the bank in memory at once. Every later access then waits until [`Flash::poll`] has made that
//! change durable on the guest's volume, so the guest never sees a result that a power cut could undo. The first access
//! after a reset waits in the same way for the volume to be read.
//!
//! Only the waiting vCPU calls `poll`; a completion is merely noted. So nothing that a record holds changes while the
//! vCPUs are stopped, and a guest that resumes elsewhere just repeats the transfer.
//!
//! In reading order: `cfi` decodes commands; `bank` is the memory; `volume` makes the disk requests; `record` saves and
//! restores the device.

mod bank;
mod cfi;
mod record;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod volume;

use core::task::Poll;

pub use bank::{Bank, PAGES};
use cfi::Change;
pub use cfi::ERASE_BLOCK_BYTES;
pub use record::FlashState;
use volume::Transfer;
pub use volume::Volume;

use crate::device::virtio::block::disk::BoardDisk;
use crate::exit::Width;

/// The volume cannot be read. The guest must not continue: its firmware would take the bank for empty, and format it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

/// The device.
pub struct Flash {
    bank: Bank,
    volume: Option<Volume>,
    state: FlashState,
}

impl Flash {
    /// Creates the device. Without a volume, the contents last as long as `bank`.
    pub fn new(bank: Bank, volume: Option<Volume>) -> Self {
        Self {
            bank,
            volume,
            state: FlashState::default(),
        }
    }

    /// Prepares for a boot: drops an unfinished command, and has the volume read again.
    ///
    /// # Panics
    /// If a request is in flight.
    pub fn reset(&mut self) {
        self.adopt(FlashState {
            transfer: Some(Transfer::Load),
            ..FlashState::default()
        });
    }

    /// Advances the transfer that accesses have to wait for. After `Pending`, call it again on a completion, and after
    /// a while in any case, since `disk` may have had no room.
    pub fn poll(&mut self, disk: &mut dyn BoardDisk) -> Poll<Result<(), Unreadable>> {
        if let (Some(transfer), Some(volume)) = (&self.state.transfer, &mut self.volume) {
            match (
                transfer,
                core::task::ready!(volume.poll(transfer, &self.bank, disk)),
            ) {
                (Transfer::Load, Ok(())) => self.bank.note_loaded(),
                (Transfer::Load, Err(_)) => return Poll::Ready(Err(Unreadable)),
                (Transfer::Save(_), Ok(())) => {}
                (Transfer::Save(_), Err(_)) => {
                    self.state.has_failed = true;
                    self.state.cfi.fail();
                }
            }
        }
        self.state.transfer = None;
        Poll::Ready(Ok(()))
    }

    /// Notes the end of the request in flight, if there is one.
    pub fn complete(&mut self, has_succeeded: bool) {
        if let Some(volume) = &mut self.volume {
            volume.complete(has_succeeded);
        }
    }

    /// Ends the request in flight without a result, so that its transfer starts again.
    pub(crate) fn requeue(&mut self) {
        if let Some(volume) = &mut self.volume {
            volume.complete(false);
            volume.reset();
        }
    }

    /// Whether the board's disk has a request, and so may access the bank by DMA.
    pub fn is_in_flight(&self) -> bool {
        self.volume.as_ref().is_some_and(Volume::is_in_flight)
    }

    /// Whether loads return the bank's contents. At all other times they have to trap.
    pub fn is_readable(&self) -> bool {
        self.state.transfer.is_none() && self.state.cfi.is_in_array_mode()
    }

    /// Emulates a load while the bank is not [readable](Self::is_readable). [`poll`](Self::poll) must have succeeded.
    pub fn read(&self, offset: u32) -> u32 {
        self.state.cfi.read(offset)
    }

    /// Emulates a store.
    ///
    /// # Panics
    /// Unless [`poll`](Self::poll) has succeeded since the last store.
    pub fn write(&mut self, offset: u32, width: Width, value: u32) {
        assert!(
            self.state.transfer.is_none(),
            "the disk may be using the bank"
        );
        let pages = match self.state.cfi.write(offset, width, value) {
            None => return,
            Some(_) if self.state.has_failed => return self.state.cfi.fail(),
            Some(Change::Erase(words)) => self.bank.erase(words),
            Some(Change::Program { first, words }) => self.bank.program(first, words),
        };
        self.state.transfer = pages.filter(|_| self.volume.is_some()).map(Transfer::Save);
    }
}
