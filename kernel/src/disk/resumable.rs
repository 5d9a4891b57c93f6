//! Turns a driver's fault into a pause (`docs/internals/disk-failures.md`).
//!
//! It remembers the requests in flight and the [unflushed writes](super::retained). After a fault it holds all
//! requests back. Once the disk is known to be the same, it writes the unflushed data again, flushes, and resubmits
//! what it has held, so the disk's users see only a stall.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::task::Poll;

use platform::disk::sd::SdError;
use platform::disk::{
    Disk, Failure, Fault, Flush, Interrupts, Operation, Sector, Segment, SubmitError, Tag,
};
use platform::usb;

use super::retained::{RetainedWrites, WriteCount};
use super::tags::{BoardIo, RESUMPTION, same_requester};
use super::{DiskDriver, IoResult};
use crate::time::Ticks;

/// What a driver's disk may lose when it is [reconnected](Disk::reconnect).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reconnection {
    /// The driver's faults are final.
    Impossible,
    /// The disk has no write cache.
    Lossless,
    /// The disk may lose its cache, and the board keeps up to this many unflushed bytes. The driver must report a
    /// failed flush of cached writes as a [`Fault`].
    LosesCache(u32),
}

/// With a tag of one byte it would be moved by `memcpy`, since the image is built with strict alignment.
#[derive(Clone, Copy)]
#[repr(u64)]
enum Request {
    Transfer(Operation, Sector, Segment),
    Flush(WriteCount),
    Discard(Sector, u32),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The driver has every request.
    Running,
    /// The driver has only the recovery's requests.
    Paused,
    /// The retained write with this index is next. The flush follows the last one.
    Rewriting(usize),
    /// The disk has everything, and the held requests are next.
    Restored,
}

struct State {
    phase: Phase,
    /// The users' requests, oldest first.
    requests: VecDeque<(Tag, Request)>,
    slots: usize,
    /// `None` if the disk has no cache.
    writes: Option<RetainedWrites>,
    /// This module's own request in flight, for which one of the driver's slots is reserved.
    own: Option<Request>,
}

/// A driver whose requests can outlast its faults.
pub struct Resumable<D> {
    driver: D,
    /// `None` if requests only pass through.
    state: Option<Box<State>>,
    /// The driver's free slots while it has no request.
    driver_depth: usize,
}

impl<D: DiskDriver> Resumable<D> {
    /// Only a disk with a pool can be recognised when it returns. All its requests have one segment.
    #[inline(always)]
    pub fn new(driver: D, has_pool: bool) -> Self {
        let driver_depth = driver.room();
        Self {
            state: State::new(driver.reconnection(), driver_depth, has_pool),
            driver,
            driver_depth,
        }
    }

    /// The driver itself, for requests that need not outlast a fault. No other request may be in flight.
    pub fn driver(&mut self) -> &mut D {
        &mut self.driver
    }

    /// Returns true if no request is held or in flight.
    pub fn is_idle(&self) -> bool {
        self.driver.room() == self.driver_depth
            && self.state.as_ref().is_none_or(|it| it.requests.is_empty())
    }

    /// Returns true if nothing would be lost by [resuming](Self::resume) after a fault.
    pub fn can_resume(&self) -> bool {
        let has_all_writes = |it: &State| it.writes.as_ref().is_none_or(RetainedWrites::has_all);
        self.state.as_deref().is_some_and(has_all_writes) && !self.driver.ignores_flushes()
    }

    /// Returns true from a fault until the held requests have been resubmitted or [abandoned](Self::abandon).
    pub fn is_paused(&self) -> bool {
        self.state
            .as_ref()
            .is_some_and(|it| it.phase != Phase::Running)
    }

    /// Returns true from [`resume`](Self::resume) until that has succeeded or failed.
    pub fn is_resuming(&self) -> bool {
        let phase = self.state.as_ref().map(|it| it.phase);
        matches!(phase, Some(Phase::Rewriting(_) | Phase::Restored))
    }

    /// Has the next polls end the pause. The disk must be connected, idle, and the same as before.
    pub fn resume(&mut self) {
        if let Some(state) = self.state.as_mut().filter(|it| it.phase == Phase::Paused) {
            state.phase = Phase::Rewriting(0);
        }
    }

    /// Forgets the held requests, which then never complete, and the unflushed writes.
    pub fn abandon(&mut self) {
        let Some(state) = &mut self.state else { return };
        for (_, request) in &mut state.requests {
            // The driver of a disk that hangs still has its requests, but their memory may be in use again.
            *request = Request::Discard(Sector(0), 0);
        }
        if core::mem::replace(&mut state.phase, Phase::Running) != Phase::Running {
            state.requests.clear();
        }
        state.writes.iter_mut().for_each(RetainedWrites::discard);
    }

    #[inline(always)]
    fn enqueue(&mut self, tag: Tag, request: Request) -> Result<Flush, SubmitError> {
        let Some(state) = &mut self.state else {
            return send(&mut self.driver, tag, request);
        };
        if state.phase != Phase::Running {
            return self.enqueue_while_paused(tag, request);
        }
        if state.requests.len() == state.slots {
            return Err(SubmitError::Full);
        }
        let flush = send(&mut self.driver, tag, request)?;
        if flush == Flush::Underway {
            state.requests.push_back((tag, request));
        }
        Ok(flush)
    }

    #[cold]
    #[inline(never)]
    fn enqueue_while_paused(&mut self, tag: Tag, request: Request) -> Result<Flush, SubmitError> {
        let is_held = !same_requester(tag, BoardIo::Recovery.tag());
        let Some(state) = self.state.as_mut().filter(|_| is_held) else {
            return send(&mut self.driver, tag, request);
        };
        if matches!(request, Request::Flush(_)) && state.writes.is_none() {
            return Ok(Flush::Needless);
        }
        if state.requests.len() == state.slots {
            return Err(SubmitError::Full);
        }
        state.requests.push_back((tag, request));
        Ok(Flush::Underway)
    }
}

/// Passes a request to the driver. The result is [`Flush::Underway`] if a completion will follow.
#[inline(always)]
fn send(driver: &mut impl Disk, tag: Tag, request: Request) -> Result<Flush, SubmitError> {
    match request {
        // SAFETY: a user's memory is lent until its request completes or is abandoned, and an abandoned request is
        // never sent. The retained writes are never freed, and none is added while one of them is being written.
        Request::Transfer(operation, first, data) => unsafe {
            driver.submit(tag, operation, first, &[data])?
        },
        Request::Flush(_) => return driver.flush(tag),
        Request::Discard(first, count) => driver.discard(tag, first, count)?,
    }
    Ok(Flush::Underway)
}

impl State {
    #[inline(never)]
    fn new(reconnection: Reconnection, depth: usize, has_pool: bool) -> Option<Box<Self>> {
        let writes = match reconnection {
            Reconnection::Lossless if has_pool => None,
            Reconnection::LosesCache(bytes) if has_pool => Some(RetainedWrites::new(bytes)),
            _ => return None,
        };
        Some(Box::new(Self {
            phase: Phase::Running,
            requests: VecDeque::with_capacity(depth),
            slots: depth - usize::from(writes.is_some()),
            writes,
            own: None,
        }))
    }

    /// Takes a completion from the driver. Returns false if it is for none of the disk's users.
    #[inline(always)]
    fn complete(&mut self, tag: Tag, result: IoResult) -> bool {
        if tag == RESUMPTION {
            self.complete_own(result);
            return false;
        }
        let request = match self.requests.pop_front_if(|it| it.0 == tag) {
            Some((_, request)) => Some(request),
            None => self.take_request(tag),
        };
        match (request, result, &mut self.writes) {
            (Some(Request::Transfer(Operation::Write, first, data)), Ok(()), Some(writes)) => {
                // SAFETY: the memory is identity mapped, and stays lent and unchanged until its user gets this
                // completion.
                let data = unsafe {
                    core::slice::from_raw_parts(data.address as *const u8, data.bytes as usize)
                };
                writes.push(first, data);
            }
            (Some(Request::Flush(covered)), Ok(()), Some(writes)) => writes.note_flush(covered),
            _ => {}
        }
        true
    }

    #[cold]
    fn take_request(&mut self, tag: Tag) -> Option<Request> {
        let index = self.requests.iter().position(|it| it.0 == tag)?;
        self.requests.remove(index).map(|it| it.1)
    }

    #[cold]
    fn complete_own(&mut self, result: IoResult) {
        let request = self.own.take();
        if let (Some(Request::Flush(covered)), Ok(()), Some(writes)) =
            (request, result, &mut self.writes)
        {
            writes.note_flush(covered);
        }
        if let Phase::Rewriting(index) = self.phase {
            self.phase = match (request, result) {
                (_, Err(_)) => Phase::Paused,
                (Some(Request::Flush(_)), Ok(())) => Phase::Restored,
                _ => Phase::Rewriting(index + 1),
            };
        }
    }

    #[inline(always)]
    fn has_work(&self) -> bool {
        self.phase != Phase::Running || self.writes.as_ref().is_some_and(|it| it.needs_flush())
    }

    /// Submits this module's next request, or the held ones.
    #[cold]
    #[inline(never)]
    fn work(&mut self, driver: &mut impl Disk, done: &mut dyn FnMut(Tag, IoResult)) {
        let next = match (self.phase, &self.writes) {
            _ if self.own.is_some() => return,
            (Phase::Paused, _) => return,
            (Phase::Restored, _) | (_, None) => return self.resubmit(driver, done),
            (Phase::Running, Some(writes)) => Request::Flush(writes.completed()),
            (Phase::Rewriting(index), Some(writes)) => match writes.get(index) {
                Some((first, data)) => Request::Transfer(Operation::Write, first, data),
                None => Request::Flush(writes.completed()),
            },
        };
        self.own = Some(next);
        if send(driver, RESUMPTION, next) != Ok(Flush::Underway) {
            self.complete_own(Err(Failure::Medium));
        }
        driver.kick();
    }

    fn resubmit(&mut self, driver: &mut impl Disk, done: &mut dyn FnMut(Tag, IoResult)) {
        self.phase = Phase::Running;
        self.requests.retain(|&(tag, request)| {
            let sent = send(driver, tag, request);
            if sent != Ok(Flush::Underway) {
                done(tag, sent.map(drop).map_err(|_| Failure::Medium));
            }
            sent == Ok(Flush::Underway)
        });
        driver.kick();
    }
}

impl<D: DiskDriver> Disk for Resumable<D> {
    fn sectors(&self) -> Sector {
        self.driver.sectors()
    }

    fn is_read_only(&self) -> bool {
        self.driver.is_read_only()
    }

    fn most_segments(&self) -> usize {
        self.driver.most_segments()
    }

    #[inline(always)]
    fn room(&self) -> usize {
        match &self.state {
            Some(state) => state.slots - state.requests.len(),
            None => self.driver.room(),
        }
    }

    #[inline(always)]
    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        match (data, &self.state) {
            (&[data], _) => self
                .enqueue(tag, Request::Transfer(operation, first, data))
                .map(drop),
            (_, Some(_)) => Err(SubmitError::Shape),
            // SAFETY: the caller's promise.
            (_, None) => unsafe { self.driver.submit(tag, operation, first, data) },
        }
    }

    fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError> {
        let writes = self.state.as_ref().and_then(|it| it.writes.as_ref());
        let covered = writes.map(RetainedWrites::completed).unwrap_or_default();
        self.enqueue(tag, Request::Flush(covered))
    }

    fn can_discard(&self) -> bool {
        self.driver.can_discard()
    }

    fn discard(&mut self, tag: Tag, first: Sector, count: u32) -> Result<(), SubmitError> {
        self.enqueue(tag, Request::Discard(first, count)).map(drop)
    }

    #[inline]
    fn kick(&mut self) {
        self.driver.kick();
    }

    /// Unlike a driver's, its requests outlast a fault. Their memory stays lent until they complete or are
    /// [abandoned](Self::abandon). The `budget` must cover the whole queue.
    #[inline]
    fn completions(
        &mut self,
        budget: usize,
        mut done: impl FnMut(Tag, IoResult),
    ) -> Result<usize, Fault> {
        let state = &mut self.state;
        let polled = self.driver.completions(budget, |tag, result| {
            if state.as_mut().is_none_or(|it| it.complete(tag, result)) {
                done(tag, result);
            }
        });
        match state {
            Some(state) if polled.is_err() => {
                state.phase = Phase::Paused;
                state.own = None;
            }
            Some(state) if state.has_work() => state.work(&mut self.driver, &mut done),
            _ => {}
        }
        polled
    }

    #[inline(always)]
    fn listen(&mut self) -> Result<bool, Fault> {
        self.driver.listen()
    }

    fn reconnect(&mut self) -> Poll<bool> {
        self.driver.reconnect()
    }

    #[inline]
    fn suppress(&mut self) {
        self.driver.suppress();
    }

    #[inline(always)]
    fn acknowledge_interrupt(&self) -> Interrupts {
        self.driver.acknowledge_interrupt()
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the driver's own method"
)]
impl<D: DiskDriver> DiskDriver for Resumable<D> {
    #[inline]
    fn timeout_at(&self) -> Ticks {
        self.driver.timeout_at()
    }

    #[inline]
    fn take_sd_error(&mut self) -> Option<SdError> {
        self.driver.take_sd_error()
    }

    fn is_sd_card(&self) -> bool {
        self.driver.is_sd_card()
    }

    #[inline]
    fn take_usb_error(&mut self) -> Option<usb::Error> {
        self.driver.take_usb_error()
    }

    #[inline]
    fn coalesce(&mut self) -> bool {
        self.driver.coalesce()
    }

    fn connection_error(&self) -> Option<usb::Error> {
        self.driver.connection_error()
    }

    fn usb_speed(&self) -> Option<usb::Speed> {
        self.driver.usb_speed()
    }

    fn park(&mut self, tag: Tag) -> bool {
        self.driver.park(tag)
    }

    fn ignores_flushes(&self) -> bool {
        self.driver.ignores_flushes()
    }

    fn reconnection(&self) -> Reconnection {
        self.driver.reconnection()
    }
}
