//! Submits requests to the disk driver and collects their completions.
//!
//! Data moves by DMA. The memory of a request is a [`DmaBuffer`], which its owner must leave alone until the
//! completion.
//!
//! The pool cannot take the last slots of the driver's queue. Those are reserved for the board's own users
//! ([`BoardIo`]), such as the journal that holds Raft's vote and log.
//!
//! An *absolute* sector counts from the start of the disk, any other from the start of the volume partition.

use core::sync::atomic::Ordering;

use el2_hyp::lock::MutexGuard;
use el2_hyp::volume::Sector;
use platform::disk::any::MOST_REQUESTS;
use platform::disk::{Disk as _, Failure, Fault, Flush, Operation, Segment, SubmitError, Tag};

use super::buffer::DmaBuffer;
use super::tags::{BoardIo, Requester, discard_tag, is_discard, same_requester};
use super::{BoardDisk, DiskDriver, IoResult, Resumable};
use crate::time::{self, AT_ONCE, Ticks};
use crate::{alert, cores, warn};

/// A request that the disk has finished.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    pub(super) tag: Tag,
    /// Whether it succeeded.
    pub result: IoResult,
}

impl Completion {
    /// The `id` that was passed to [`Requester::tag`]. Its top bit is arbitrary.
    #[inline]
    pub fn id(&self) -> u32 {
        self.tag.0 as u32
    }
}

/// The queue slots that the pool may use.
///
/// One slot is reserved for each of the board's own users. One more is reserved for each core, because a core checks
/// for a free slot and submits under separate locks, and all cores may have seen the same last slot.
#[inline]
fn shared_slots(driver: &impl DiskDriver) -> usize {
    driver
        .room()
        .saturating_sub(cores::online() + BoardIo::RESERVED_SLOTS)
}

/// Queues a transfer at an absolute sector. Every read and write of the board's disk passes through here.
#[inline(always)]
pub fn submit(
    driver: &mut impl DiskDriver,
    tag: Tag,
    operation: Operation,
    first: Sector,
    data: &[Segment],
) -> Result<(), SubmitError> {
    // SAFETY: `data` is part of a `DmaBuffer`, whose owner leaves the range alone until the completion.
    unsafe { driver.submit(tag, operation, platform::disk::Sector(first.0), data) }
}

/// Outside blocking I/O, every transfer and flush is queued by one of these, so that it can be timed.
impl<D: DiskDriver> BoardDisk<D> {
    #[inline(always)]
    pub(super) fn submit(
        &self,
        driver: &mut Resumable<D>,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        submit(driver, tag, operation, first, data)?;
        self.sample_transfer(driver, tag, operation, data);
        Ok(())
    }

    #[inline(always)]
    pub(super) fn submit_flush(
        &self,
        driver: &mut Resumable<D>,
        tag: Tag,
    ) -> Result<Flush, SubmitError> {
        let flush = driver.flush(tag)?;
        if flush == Flush::Underway {
            self.sample_flush(driver, tag);
        }
        Ok(flush)
    }
}

/// The pool's requests.
impl<D: DiskDriver> BoardDisk<D> {
    /// Locks the driver for several requests.
    pub fn batch(&self) -> DiskBatch<'_, D> {
        DiskBatch {
            disk: self,
            driver: self.driver.lock(),
        }
    }

    #[inline]
    fn kick(&self, driver: &mut Resumable<D>) {
        driver.kick();
        // A stalled request raises no interrupt, and the driver retries it only when it is polled.
        self.timeout_at
            .store(driver.timeout_at(), Ordering::Relaxed);
    }
}

/// The locked driver, for several requests that leave the reserved slots alone. Dropping it starts them.
pub struct DiskBatch<'a, D: DiskDriver> {
    disk: &'a BoardDisk<D>,
    driver: MutexGuard<'a, Resumable<D>>,
}

impl<D: DiskDriver> DiskBatch<'_, D> {
    /// Returns true if one more request may be submitted.
    pub fn has_room(&self) -> bool {
        self.room() > 0
    }

    /// How many more requests may be submitted. A lost disk gets none, since another may answer in its place.
    #[inline(always)]
    pub(crate) fn room(&self) -> usize {
        match self.disk.is_lost() {
            true => 0,
            false => shared_slots(&*self.driver),
        }
    }

    /// Queues a transfer at an absolute sector.
    ///
    /// # Safety
    /// Until the completion the segment must stay allocated, and no reference to it may conflict with the transfer.
    pub unsafe fn transfer(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        segment: Segment,
    ) -> Result<(), SubmitError> {
        self.disk.track(operation, first, segment.bytes);
        self.disk.count(operation, &[segment]);
        let tag = self.disk.progress.stamp(tag);
        self.disk
            .submit(&mut *self.driver, tag, operation, first, &[segment])
    }

    /// Queues a discard from an absolute sector on, which completes for [`Requester::Pool`] under that `id`. It is only
    /// a hint, so its completion never reports a failure.
    ///
    /// # Errors
    /// The driver has refused it, and no completion will come. That does not mean that the disk has failed.
    pub fn discard(&mut self, id: u32, first: Sector, count: u32) -> Result<(), SubmitError> {
        let tag = self.disk.progress.stamp(discard_tag(id));
        self.driver
            .discard(tag, platform::disk::Sector(first.0), count)
    }

    /// Queues a flush.
    pub fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError> {
        self.disk
            .submit_flush(&mut self.driver, self.disk.progress.stamp(tag))
    }
}

impl<D: DiskDriver> Drop for DiskBatch<'_, D> {
    #[inline(always)]
    fn drop(&mut self) {
        self.disk.kick(&mut self.driver);
    }
}

/// The board's own requests. They may use the reserved slots, and start at once.
impl<D: DiskDriver> BoardDisk<D> {
    /// Transfers the first `length` bytes of `buffer` at the absolute sector `first`.
    ///
    /// # Errors
    /// The driver has refused the request, and no completion will come.
    pub fn transfer(
        &self,
        user: BoardIo,
        operation: Operation,
        first: Sector,
        buffer: &mut DmaBuffer,
        length: usize,
    ) -> Result<(), SubmitError> {
        self.admit(user)?;
        let mut driver = self.driver.lock();
        self.track(operation, first, length as u32);
        let submitted = self.submit(
            &mut *driver,
            self.progress.stamp(user.tag()),
            operation,
            first,
            &[buffer.segment(0, length)],
        );
        if submitted.is_ok() && operation == Operation::Write {
            self.counters
                .own_bytes_written
                .fetch_add(length as u64, Ordering::Relaxed);
        }
        self.kick(&mut driver);
        submitted
    }

    /// Makes all completed writes durable.
    ///
    /// # Errors
    /// The driver has refused the request, and no completion will come.
    pub fn flush(&self, user: BoardIo) -> Result<Flush, SubmitError> {
        self.admit(user)?;
        let mut driver = self.driver.lock();
        let flush = self.submit_flush(&mut driver, self.progress.stamp(user.tag()))?;
        self.kick(&mut driver);
        Ok(flush)
    }

    fn admit(&self, user: BoardIo) -> Result<(), SubmitError> {
        match self.is_lost() && user != BoardIo::Recovery {
            true => Err(SubmitError::Broken(Fault::Gone)),
            false => Ok(()),
        }
    }
}

/// Completions.
impl<D: DiskDriver> BoardDisk<D> {
    /// Acknowledges the disk's interrupt. [`poll`](Self::poll) is then due at once, unless the driver
    /// [coalesces](DiskDriver::coalesce) its completions.
    #[inline(always)]
    pub fn interrupt(&self) {
        let mut driver = self.driver.lock();
        driver.acknowledge_interrupt();
        // A completion that waits would make the disk seem slow.
        if self.latency.is_timing() || self.is_woken.load(Ordering::Relaxed) || !driver.coalesce() {
            self.is_woken.store(true, Ordering::Release);
        }
    }

    /// When [`poll`](Self::poll) must be called next.
    pub fn next_due(&self) -> Ticks {
        match self.is_woken.load(Ordering::Acquire) {
            true => AT_ONCE,
            false => self.timeout_at.load(Ordering::Relaxed),
        }
    }

    /// Returns true if [`poll`](Self::poll) has work now.
    pub fn is_due(&self) -> bool {
        let timeout_at = self.timeout_at.load(Ordering::Relaxed);
        // Most disks have no timeout, which saves reading the counter.
        self.is_woken.load(Ordering::Acquire)
            || timeout_at != Ticks::NEVER && timeout_at <= time::now()
    }

    /// Collects completions, and passes each run with the same requester to `deliver`, which may submit new requests.
    /// Call it on the housekeeping core (core 0), with no lock held.
    ///
    /// # Errors
    /// The driver has had a fault. If that has only paused the disk, the requests in flight wait for it to resume.
    /// Otherwise the disk is lost, and they never complete.
    pub fn poll(&self, mut deliver: impl FnMut(Requester, &[Completion])) -> Result<(), Fault> {
        self.is_woken.store(false, Ordering::Release);
        let mut completions: heapless::Vec<Completion, MOST_REQUESTS> = heapless::Vec::new();
        let mut driver = self.driver.lock();
        // The disk's interrupt is off until `listen`, which says whether more has completed meanwhile.
        driver.suppress();
        let polled = driver.completions(MOST_REQUESTS, |tag, result| {
            let result = result.or_else(|failure| self.note_failed_request(tag, failure));
            let pushed = completions.push(Completion { tag, result });
            assert!(pushed.is_ok(), "the driver keeps its budget");
        });
        self.latency.note_completions(&completions);
        self.progress
            .note_completions(completions.iter().map(|it| it.tag));
        if polled.is_err() {
            self.latency.note_fault();
        }
        let has_more = polled.is_ok() && driver.listen().unwrap_or(false);
        let sd_error = driver.take_sd_error();
        let usb_error = driver.take_usb_error();
        self.timeout_at
            .store(driver.timeout_at(), Ordering::Relaxed);
        drop(driver);
        let count = self.completions() + completions.len() as u64;
        self.counters.completions.store(count, Ordering::Relaxed);
        if let Some(error) = sd_error {
            alert!(DiskErrors, "the SD card: {error}");
        }
        match usb_error {
            // The pause or the loss has an alert of its own, which says how it has ended.
            Some(error) if polled.is_err() => warn!("the USB disk: {error}"),
            Some(error) => alert!(DiskErrors, "the USB disk: {error}"),
            None => {}
        }
        if has_more {
            self.is_woken.store(true, Ordering::Release);
        }
        for run in completions.chunk_by(|one, other| same_requester(one.tag, other.tag)) {
            deliver(Requester::of(run[0].tag), run);
        }
        polled.map(drop).inspect_err(|it| self.note_fault(*it))
    }

    #[cold]
    fn note_fault(&self, fault: Fault) {
        if self.is_lost() || !self.driver.lock().can_resume() {
            self.lose(&fault);
        }
    }

    /// Counts a failure as an error unless it is the board's own, and returns the request's result. A discard is only a
    /// hint, so its failure is none.
    #[cold]
    fn note_failed_request(&self, tag: Tag, failure: Failure) -> IoResult {
        if is_discard(tag) {
            return Ok(());
        }
        if !matches!(Requester::of(tag), Requester::Board(_)) {
            self.counters.errors.fetch_add(1, Ordering::Relaxed);
        }
        Err(failure)
    }
}
