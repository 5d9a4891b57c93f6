//! An SD card behind a host controller of the standard's own kind (SDHCI), as the Raspberry Pi 4 has it.
//!
//! [`open`] brings up the card (`identify` says how); then requests are done one after the other,
//! each by one or more commands of many blocks. What follows is decided when the controller's interrupt comes: nobody
//! waits for the card. Only after an error, and to start an erase, are some short commands waited for. Where no
//! interrupt says when to go on, `SdCard::look_at` does.
//!
//! **When a write is done.** The card has taken the data, says in its status (CMD13) that it is not busy any more,
//! and has reported no error in any answer on the way. A card has no cache unless it is told to have one, which this
//! driver does not, so no flush is needed: what has completed is as safe as the card's maker promises, and no safer.
//!
//! **Errors.** A command that fails is stopped and sent again when the card is ready; `retry` says how often, and at
//! which clock. A card that does not answer any more, or stays busy for [`STALL_TIMEOUT_US`], is gone until
//! [`Disk::reconnect`] finds one. [`SdCard::take_error`] has what is worth telling.
//!
//! Read `registers` and `controller` first, then `identify`, `requests`, `data`, `retry`, `steps`,
//! `erase` and this file.
//!
//! Source: SD Specifications, Part A2, SD Host Controller Simplified Specification 3.00.

mod controller;
mod data;
mod erase;
mod error;
mod identify;
mod registers;
mod requests;
mod retry;
mod steps;
#[cfg(test)]
mod tests;

use core::task::Poll;

use super::{
    Disk, Failure, Fault, Flush, Interrupts, Operation, SECTOR_BYTES, Sector, Segment, SubmitError,
    Tag,
};
use crate::device::{BoardHost, Host};
use crate::dma::{Memory, PAGE_BYTES, Page};
use crate::tree::DmaWindow;
use controller::Controller;
use data::{Direction, Dma, DmaMemory};
use erase::MAX_ERASE_SECTORS;
pub use error::SdError;
use identify::Identification;
pub use identify::{IdentifyError, Identity};
use requests::Requests;
use retry::Retries;

/// Requests that a card has at a time.
pub const SLOTS: usize = 16;
/// Most pieces of memory of a request.
pub const MOST_SEGMENTS: usize = 32;
/// How much memory a card needs, pages. The controller has to reach it.
pub const PAGES: usize = size_of::<DmaMemory>().div_ceil(PAGE_BYTES);

/// How long a card may stall, in microseconds. The standard allows 500 ms, but a worn card takes seconds.
pub const STALL_TIMEOUT_US: u64 = 10_000_000;

/// A request that has ended, and how.
type Completion = (Tag, Result<(), Failure>);

/// What the controller does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Idle,
    /// It moves so many sectors of the first request.
    Data {
        sectors: u64,
        way: Direction,
    },
    /// It has asked for the card's status. Then so many sectors of the first request are done; none are if it failed.
    Busy {
        sectors: u64,
        since: u64,
    },
    /// The card is busy, and is left alone for a moment.
    Rest {
        sectors: u64,
        since: u64,
    },
}

/// Whether there is a card that takes requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    Up,
    Gone,
    Identifying(Identification),
}

/// An SD card.
pub struct SdCard<H = BoardHost> {
    controller: Controller<H>,
    dma: Option<Dma>,
    identity: Identity,
    requests: Requests,
    step: Step,
    /// When to look without an interrupt, by the host's time.
    look_at: u64,
    last_error: Option<SdError>,
    troubles: u32,
    retries: Retries,
    link: Link,
    /// This outlasts a reconnection, since the erase may have been what hung the card.
    erase_has_failed: bool,
}

/// Brings up a controller and its card. The controller reaches memory through `window`, if it does at all; `pages`
/// gives it [`PAGES`] of its own once there is a card. This takes some milliseconds, or a second and a half for a card
/// that does not get ready.
///
/// # Errors
/// [`IdentifyError`]; the controller never touches the memory then.
pub fn open<H: Host>(
    host: H,
    window: Option<DmaWindow>,
    pages: impl FnOnce() -> &'static mut [Page],
) -> Result<SdCard<H>, IdentifyError> {
    let mut controller = Controller::start(host, identify::IDENTIFY_HZ)?;
    let identity = identify::identify(&mut controller)?;
    let dma = match window.filter(|_| controller.has_dma()) {
        Some(window) => {
            let own = Memory::new(pages())
                .allocate()
                .map_err(|_| IdentifyError::Memory)?;
            Dma::new(own, window)
        }
        None => None,
    };
    let card = SdCard {
        dma,
        controller,
        identity,
        requests: Requests::new(),
        step: Step::Idle,
        look_at: u64::MAX,
        last_error: None,
        troubles: 0,
        retries: Retries::new(identity.hz),
        link: Link::Up,
        erase_has_failed: false,
    };
    card.signal(true);
    Ok(card)
}

impl<H: Host> SdCard<H> {
    /// What card it is.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the controller reads and writes memory by itself.
    pub fn has_dma(&self) -> bool {
        self.dma.is_some()
    }

    /// When to look for completions even if no interrupt comes, microseconds of the host's time; `u64::MAX` for never.
    pub fn poll_deadline(&self) -> u64 {
        self.look_at
    }

    /// What went wrong since this was asked last, if anything did.
    pub fn take_error(&mut self) -> Option<SdError> {
        self.last_error.take()
    }

    #[inline(always)]
    fn enqueue(
        &mut self,
        tag: Tag,
        operation: Operation,
        (first, sectors): (Sector, u64),
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        let end = first.0.checked_add(sectors);
        if end.is_none_or(|end| end > self.identity.sectors.0) {
            return Err(SubmitError::Beyond);
        }
        if operation == Operation::Write && self.identity.read_only {
            return Err(SubmitError::ReadOnly);
        }
        if self.link != Link::Up {
            return Err(SubmitError::Broken(Fault::Gone));
        }
        self.requests
            .push_back(tag, operation, (first.0, sectors), data)
    }

    /// How many sectors `data` has.
    fn measure(data: &[Segment]) -> Result<u64, SubmitError> {
        if data.is_empty() || data.len() > MOST_SEGMENTS || data.iter().any(|it| it.bytes == 0) {
            return Err(SubmitError::Shape);
        }
        let bytes: u64 = data.iter().map(|it| u64::from(it.bytes)).sum();
        match bytes % SECTOR_BYTES {
            0 => Ok(bytes / SECTOR_BYTES),
            _ => Err(SubmitError::Shape),
        }
    }
}

impl<H: Host> Disk for SdCard<H> {
    fn sectors(&self) -> Sector {
        self.identity.sectors
    }

    fn is_read_only(&self) -> bool {
        self.identity.read_only
    }

    fn most_segments(&self) -> usize {
        MOST_SEGMENTS
    }

    fn room(&self) -> usize {
        SLOTS - self.requests.len()
    }

    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        let sectors = Self::measure(data)?;
        self.enqueue(tag, operation, (first, sectors), data)
    }

    fn can_discard(&self) -> bool {
        self.identity.erase_timeout_us.is_some() && !self.erase_has_failed
    }

    fn discard(&mut self, tag: Tag, first: Sector, count: u32) -> Result<(), SubmitError> {
        let sectors = u64::from(count);
        if !self.can_discard() || !(1..=MAX_ERASE_SECTORS).contains(&sectors) {
            return Err(SubmitError::Shape);
        }
        self.enqueue(tag, Operation::Write, (first, sectors), &[])
    }

    fn flush(&mut self, _: Tag) -> Result<Flush, SubmitError> {
        match self.link {
            Link::Up => Ok(Flush::Needless),
            _ => Err(SubmitError::Broken(Fault::Gone)),
        }
    }

    fn kick(&mut self) {
        if self.step == Step::Idle && self.link == Link::Up {
            self.begin();
            if matches!(self.step, Step::Busy { .. }) {
                // An erase waits for an event that an idle controller does not signal.
                self.signal(true);
            }
        }
    }

    fn completions(
        &mut self,
        budget: usize,
        mut done: impl FnMut(Tag, Result<(), Failure>),
    ) -> Result<usize, Fault> {
        if self.link != Link::Up {
            return Err(Fault::Gone);
        }
        for count in 0..budget {
            match self.run_steps()? {
                Some((tag, outcome)) => done(tag, outcome),
                None => return Ok(count),
            }
        }
        Ok(budget)
    }

    fn listen(&mut self) -> Result<bool, Fault> {
        if self.link != Link::Up {
            return Err(Fault::Gone);
        }
        // What has come meanwhile raises the line as soon as it may.
        self.signal(true);
        Ok(false)
    }

    #[cold]
    fn reconnect(&mut self) -> Poll<bool> {
        match &mut self.link {
            Link::Up => {}
            Link::Gone if self.controller.restart(identify::IDENTIFY_HZ).is_err() => {}
            Link::Gone => self.link = Link::Identifying(Identification::new(&self.controller)),
            Link::Identifying(identification) => match identification.step(&mut self.controller) {
                Ok(None) => {}
                Ok(Some(identity)) => {
                    (self.identity, self.retries) = (identity, Retries::new(identity.hz));
                    self.link = Link::Up;
                    self.controller.write(registers::offset::EVENTS, !0);
                    self.signal(true);
                }
                Err(_) => {
                    self.controller.stop();
                    self.link = Link::Gone;
                }
            },
        }
        match self.link {
            Link::Identifying(_) => Poll::Pending,
            link => Poll::Ready(link == Link::Up),
        }
    }

    fn suppress(&mut self) {
        self.signal(false);
    }

    fn acknowledge_interrupt(&self) -> Interrupts {
        // The events stay, for `completions`; the line falls.
        self.signal(false);
        Interrupts {
            queues: true,
            configuration: false,
        }
    }
}
