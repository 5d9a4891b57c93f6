//! A disk on [USB](crate::usb).
//!
//! Requests wait in the `queue` for the `worker`, a task that runs whenever the disk is kicked or polled. `data` maps
//! their memory. This file is the [`Disk`] around them, and its connection.
//!
//! Unlike other disks it starts with its interrupt off. The controller has only one, so only one disk may call
//! [`Disk::listen`]. The others are polled.

mod data;
mod queue;
mod worker;

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::task::{Poll, ready};

use spin::mutex::SpinMutex;

use super::{
    Disk, Failure, Fault, Flush, Interrupts, Operation, SECTOR_BYTES, Sector, Segment, SubmitError,
    Tag,
};
use crate::device::Host;
use crate::pci::{Board, Hooks};
use crate::usb::xhci::Device;
use crate::usb::{
    COMMAND_TIMEOUT_US, Claim, DiskId, DiskInfo, Error, Options, Scan, Speed, Task, Usb, poll_task,
};
pub(crate) use data::BounceBuffer;
use queue::{Action, Queue, Request};
use worker::Worker;

/// The depth of the queue.
pub const SLOTS: usize = 32;
/// The most segments of a request.
pub const MOST_SEGMENTS: usize = 32;
/// A command is not sent again once so many microseconds have passed since its first attempt.
pub const RETRY_WINDOW_US: u64 = COMMAND_TIMEOUT_US + 3_000_000;

/// How often a busy disk is polled for its timeouts and pauses if it has the interrupt, and how often if not.
const TIMER_US: u64 = 100_000;
const POLL_US: u64 = 100;
const AT_ONCE: u64 = 0;
const NEVER: u64 = u64::MAX;

/// Completions are coalesced only among reads of up to this size, so that none waits for a long command.
const SMALL_READ_SECTORS: u64 = 32;
/// They are collected when so many have gathered, or when only so many requests are left to keep the disk busy.
const MAX_COALESCED: usize = 14;
const MIN_BACKLOG: usize = 2;
/// With fewer requests, their latency matters more than the cost of collecting each.
const DEEP_QUEUE: usize = 6;

/// A disk that has been found, with its worker.
struct Connection<H: Host> {
    device: Device<H>,
    /// The worker, or why it has ended. The lock is never taken: it only makes the disk `Sync`.
    worker: Result<SpinMutex<Task<Error>>, Error>,
    is_idle: bool,
    is_listening: bool,
    _lease: Arc<()>,
}

impl<H: Host> Drop for Connection<H> {
    fn drop(&mut self) {
        if self.is_listening {
            self.device.controller.clear_interrupt(false);
        }
        if !self.is_idle || self.worker.is_err() {
            self.device.mark_failed();
        }
    }
}

/// How far [`Disk::reconnect`] is.
enum Link<B: Board> {
    Down,
    Scanning(Scan<B>),
    Claiming,
    /// It stays so until [`Disk::completions`] has reported a fault, so that no reconnection can hide one.
    Up,
}

/// A disk that is selected by its identity, whether it is attached or not.
///
/// Dropping it does not end a transfer, so the memory of requests in flight must then never be reused. Polling ends
/// every request, if only by a timeout.
pub struct UsbDisk<B: Board = Hooks> {
    usb: Usb<B>,
    id: DiskId,
    options: Options,
    /// Another disk has been seen with the same ID, and must not be taken for this one when this one is unplugged.
    has_twin: bool,
    info: Option<DiskInfo>,
    link: Link<B>,
    connection: Option<Connection<B::Host>>,
    queue: Arc<SpinMutex<Queue>>,
    /// The requests whose completions have not been collected, and whether one was submitted since the worker ran.
    in_flight: usize,
    has_new_requests: bool,
    /// How many of the newest requests in a row were small reads.
    small_reads: usize,
    poll_at: u64,
    error: Option<Error>,
}

impl<B: Board> UsbDisk<B> {
    pub(crate) fn new(usb: Usb<B>, id: DiskId, options: Options) -> Self {
        Self {
            usb,
            id,
            options,
            has_twin: false,
            info: None,
            link: Link::Down,
            connection: None,
            queue: Arc::new(SpinMutex::new(Queue::new())),
            in_flight: 0,
            has_new_requests: false,
            small_reads: 0,
            poll_at: NEVER,
            error: None,
        }
    }

    /// Why the disk was given up, or why the last attempt to reconnect has failed.
    pub fn error(&self) -> Option<Error> {
        self.error
    }

    /// The speed of the link on which the disk was last connected.
    pub fn speed(&self) -> Option<Speed> {
        self.info.as_ref().map(|it| it.speed)
    }

    /// Returns true if the disk has turned out not to know SYNCHRONIZE CACHE. Its flushes then succeed and do nothing.
    pub fn rejects_flushes(&self) -> bool {
        self.queue.lock().rejects_flushes
    }

    /// Queues a STOP UNIT, with which a hard disk parks its heads. The next request starts it again.
    ///
    /// # Errors
    /// [`SubmitError`].
    pub fn park(&mut self, tag: Tag) -> Result<(), SubmitError> {
        let request = Request {
            tag,
            action: Action::Park,
            first: 0,
            sectors: 0,
        };
        self.enqueue(request, &[])
    }

    /// Takes the last error that a request has met, even if a retry has cured it.
    #[inline]
    pub fn take_error(&mut self) -> Option<Error> {
        self.queue.lock().error.take()
    }

    /// When to poll for completions even without an interrupt, in microseconds; `u64::MAX` for never.
    #[inline]
    pub fn poll_deadline(&self) -> u64 {
        self.poll_at
    }

    /// Goes on with a deep queue of small reads after an acknowledged interrupt. Returns true if the completions can
    /// wait for the next interrupt, or for the [deadline](Self::poll_deadline) that applied before this call.
    #[inline]
    pub fn coalesce(&mut self) -> bool {
        if self.in_flight < DEEP_QUEUE || self.small_reads < self.in_flight {
            return false;
        }
        let deadline = self.poll_at;
        self.work(true);
        self.poll_at = self.poll_at.min(deadline);
        let queue = self.queue.lock();
        queue.completions.len() < MAX_COALESCED.min(self.in_flight - MIN_BACKLOG)
            && queue.error.is_none()
            && self.worker_error().is_none()
            && self.poll_at != AT_ONCE
    }

    #[inline(always)]
    fn check(&self) -> Result<(), Fault> {
        match (&self.link, self.error) {
            (Link::Up, _) => Ok(()),
            (_, Some(Error::CacheLost)) => Err(Fault::Reset),
            _ => Err(Fault::Gone),
        }
    }

    #[inline(always)]
    fn enqueue(&mut self, request: Request, data: &[Segment]) -> Result<(), SubmitError> {
        self.check().map_err(SubmitError::Broken)?;
        if request
            .first
            .checked_add(request.sectors)
            .is_none_or(|end| end > self.sectors().0)
        {
            return Err(SubmitError::Beyond);
        }
        if self.is_read_only() && matches!(request.action, Action::Write | Action::Discard) {
            return Err(SubmitError::ReadOnly);
        }
        if self.in_flight == SLOTS {
            return Err(SubmitError::Full);
        }
        self.queue.lock().push(request, data);
        self.in_flight += 1;
        let is_small_read = request.action == Action::Read && request.sectors <= SMALL_READ_SECTORS;
        self.small_reads = if is_small_read {
            self.small_reads.saturating_add(1)
        } else {
            0
        };
        self.has_new_requests = true;
        Ok(())
    }

    /// Runs the worker. If the caller is not `collecting` its results, the interrupt is left to announce them.
    fn work(&mut self, collecting: bool) {
        let Some(it) = &mut self.connection else {
            return;
        };
        let mut has_results = false;
        let now = it.device.controller.drive(|| {
            if let Ok(Poll::Ready(error)) = it.worker.as_mut().map(|it| poll_task(it.get_mut())) {
                it.worker = Err(error);
            }
            let queue = self.queue.lock();
            it.is_idle = queue.is_idle;
            has_results = !collecting && (it.worker.is_err() || !queue.completions.is_empty());
            it.is_listening && !has_results
        });
        self.has_new_requests = false;
        self.poll_at = match now.filter(|_| !has_results) {
            None => AT_ONCE,
            Some(_) if it.is_idle => NEVER,
            Some(now) => now + if it.is_listening { TIMER_US } else { POLL_US },
        };
    }

    /// Why the worker has ended, if it has.
    #[inline(always)]
    fn worker_error(&self) -> Option<Error> {
        self.connection.as_ref()?.worker.as_ref().err().copied()
    }

    #[cold]
    fn disconnect(&mut self, error: Error) {
        (self.link, self.connection, self.error) = (Link::Down, None, Some(error));
        (self.in_flight, self.poll_at) = (0, NEVER);
        self.queue.lock().clear();
    }

    /// Not inlined, since the worker passes over the stack.
    #[inline(never)]
    fn connect(&mut self, claim: Claim<B::Host>) -> Link<B> {
        let device = claim.transport.device.clone();
        let worker = Worker::new(claim.transport, &claim.info, self.queue.clone());
        self.connection = Some(Connection {
            device,
            worker: Ok(SpinMutex::new(Box::pin(worker.run(claim.bounce)))),
            is_idle: true,
            is_listening: false,
            _lease: claim.lease,
        });
        (self.options.port, self.has_twin) = (Some(claim.info.port), claim.has_twin);
        (self.info, self.error) = (Some(claim.info), None);
        Link::Up
    }

    fn poll_connection(&mut self) -> Poll<Result<(), Error>> {
        loop {
            self.link = match &mut self.link {
                Link::Down => Link::Scanning(self.usb.scan()),
                Link::Scanning(scan) => ready!(scan.poll()).map(|_| Link::Claiming)?,
                Link::Claiming => {
                    let claim = ready!(self.usb.claim(&self.id, self.options.port, self.has_twin))?;
                    self.connect(claim)
                }
                Link::Up => return Poll::Ready(Ok(())),
            };
        }
    }
}

impl<B: Board> Disk for UsbDisk<B> {
    #[inline]
    fn sectors(&self) -> Sector {
        Sector(self.info.as_ref().map_or(0, |it| it.sectors))
    }

    #[inline]
    fn is_read_only(&self) -> bool {
        self.info.as_ref().is_some_and(|it| it.is_read_only)
    }

    fn most_segments(&self) -> usize {
        MOST_SEGMENTS
    }

    #[inline]
    fn room(&self) -> usize {
        SLOTS - self.in_flight
    }

    #[inline(always)]
    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        let bytes: u64 = data.iter().map(|it| u64::from(it.bytes)).sum();
        let has_segments =
            (1..=MOST_SEGMENTS).contains(&data.len()) && data.iter().all(|it| it.bytes > 0);
        if !has_segments || !bytes.is_multiple_of(SECTOR_BYTES) {
            return Err(SubmitError::Shape);
        }
        let sectors = bytes / SECTOR_BYTES;
        let action = match operation {
            Operation::Read => Action::Read,
            Operation::Write => Action::Write,
        };
        self.enqueue(
            Request {
                tag,
                action,
                first: first.0,
                sectors,
            },
            data,
        )
    }

    fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError> {
        self.enqueue(
            Request {
                tag,
                action: Action::Flush,
                first: 0,
                sectors: 0,
            },
            &[],
        )?;
        Ok(Flush::Underway)
    }

    fn can_discard(&self) -> bool {
        self.options.unmap && self.queue.lock().can_discard
    }

    fn discard(&mut self, tag: Tag, first: Sector, count: u32) -> Result<(), SubmitError> {
        if !self.can_discard() || count == 0 {
            return Err(SubmitError::Shape);
        }
        self.enqueue(
            Request {
                tag,
                action: Action::Discard,
                first: first.0,
                sectors: count.into(),
            },
            &[],
        )
    }

    #[inline]
    fn kick(&mut self) {
        if self.has_new_requests && self.connection.as_ref().is_some_and(|it| it.is_idle) {
            self.work(false);
        }
    }

    fn completions(
        &mut self,
        budget: usize,
        mut done: impl FnMut(Tag, Result<(), Failure>),
    ) -> Result<usize, Fault> {
        self.check()?;
        self.work(true);
        if let Some(error) = self.worker_error() {
            self.disconnect(error);
            self.queue.lock().error = Some(error);
            self.check()?;
        }
        let (mut queue, mut count) = (self.queue.lock(), 0);
        while count < budget
            && let Some((tag, result)) = queue.completions.pop_front()
        {
            done(tag, result);
            count += 1;
        }
        self.in_flight -= count;
        if !queue.completions.is_empty() {
            self.poll_at = AT_ONCE;
        }
        Ok(count)
    }

    #[inline]
    fn listen(&mut self) -> Result<bool, Fault> {
        self.check()?;
        if let Some(connection) = self.connection.as_mut().filter(|it| !it.is_listening) {
            connection.is_listening = true;
            connection.device.controller.clear_interrupt(true);
            self.work(false);
        }
        Ok(self.poll_at == AT_ONCE)
    }

    #[cold]
    fn reconnect(&mut self) -> Poll<bool> {
        let outcome = ready!(self.poll_connection()).inspect_err(|error| self.disconnect(*error));
        Poll::Ready(outcome.is_ok() && self.worker_error().is_none())
    }

    /// The controller itself holds interrupts back from one that is acknowledged until the completions are collected.
    #[inline]
    fn suppress(&mut self) {}

    fn acknowledge_interrupt(&self) -> Interrupts {
        if let Some(connection) = self.connection.as_ref().filter(|it| it.is_listening) {
            connection.device.controller.clear_interrupt(true);
        }
        Interrupts {
            queues: true,
            configuration: false,
        }
    }
}
