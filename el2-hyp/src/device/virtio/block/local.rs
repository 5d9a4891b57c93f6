//! A disk that is an extent of the board's: requests are handed on, and come back.
//!
//! The board's disk reads and writes the guest's memory where it is. A request keeps its slot, with the chain as it was
//! validated, until it comes back, whatever the guest does meanwhile; so what was validated is what is marked as
//! written and answered. After a reset slots are orphans: they still wait, and are then freed without a trace in the
//! guest's rings.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::super::chain::Chain;
use super::super::queue::{Queue, QueueError};
use super::Counters;
use super::config::Shape;
use super::disk::{BoardDisk, DmaSegment, Flushed, Limits, MAX_DMA_SEGMENTS, Operation, Tag};
use super::request::{Command, Range, Request, Status, identify, read_data, write_data};
use crate::memory::GuestMemory;
use crate::volume::Extent;

/// Most requests of one device that the board's disk has at a time.
pub const IN_FLIGHT: usize = 16;

/// The pieces of one request.
type DmaSegments = heapless::Vec<DmaSegment, MAX_DMA_SEGMENTS>;

/// The first descriptors of requests that were taken from the queue and are not answered.
pub type PendingHeads = heapless::Vec<u16, IN_FLIGHT>;

/// A request's place while it is being served.
struct Slot {
    chain: Chain,
    request: Request,
    /// The queue from which it came has been stopped.
    orphan: bool,
    /// It is a write that is done, and being made safe.
    flushing: bool,
}

/// The disk and its requests in flight.
pub struct Local {
    extent: Extent,
    limits: Limits,
    slots: Box<[Slot]>,
    /// A bit for each slot that no request has.
    free: u32,
    /// Room for the pieces of the request that is being submitted.
    segments: Box<DmaSegments>,
    /// Whether the driver flushes by itself; else each write is made safe before it is said to be done (section
    /// 5.2.5.1).
    driver_flushes: bool,
    /// Requests that were in flight where the guest comes from, and begin anew before any other.
    pub resubmit: PendingHeads,
}

const ALL_FREE: u32 = (1 << IN_FLIGHT) - 1;

/// What happened to a request.
enum Dispatched {
    /// The board's disk has it.
    InFlight,
    /// It is done.
    Done(Status, bool),
}

impl Dispatched {
    const OK: Self = Self::Done(Status::Ok, true);
    const FAILED: Self = Self::Done(Status::Failed, false);
}

impl Local {
    /// The disk, at rest.
    pub fn new(extent: Extent, limits: Limits) -> Self {
        let mut slots = Vec::with_capacity(IN_FLIGHT);
        slots.resize_with(IN_FLIGHT, || Slot {
            chain: Chain::new(),
            request: Request::NONE,
            orphan: false,
            flushing: false,
        });
        Self {
            extent,
            limits: Limits {
                pieces: limits.pieces.min(MAX_DMA_SEGMENTS),
                ..limits
            },
            slots: slots.into_boxed_slice(),
            free: ALL_FREE,
            segments: Box::new(DmaSegments::new()),
            driver_flushes: false,
            resubmit: PendingHeads::new(),
        }
    }

    /// Where it lies.
    pub fn extent(&self) -> Extent {
        self.extent
    }

    /// How many requests the board's disk has.
    pub fn in_flight(&self) -> usize {
        (ALL_FREE & !self.free).count_ones() as usize
    }

    /// A driver begins, and flushes by itself, or does not.
    pub fn start(&mut self, driver_flushes: bool) {
        self.driver_flushes = driver_flushes;
    }

    /// What is in flight is nobody's any more.
    pub fn stop(&mut self) {
        self.resubmit.clear();
        for slot in &mut self.slots {
            slot.orphan = true;
        }
    }

    /// The tags that are in flight.
    pub fn tags(&self) -> impl Iterator<Item = Tag> + use<> {
        let busy = ALL_FREE & !self.free;
        (0..IN_FLIGHT as u32)
            .filter(move |index| busy & 1 << index != 0)
            .map(Tag)
    }

    /// The requests for whose answers the driver waits.
    pub fn pending_heads(&self) -> impl Iterator<Item = u16> {
        let slots = self.tags().map(|tag| &self.slots[tag.0 as usize]);
        let heads = slots.filter(|it| !it.orphan).map(|it| it.chain.head().0);
        heads.chain(self.resubmit.iter().copied())
    }

    /// Whether a request can be taken: the device has a place for it, and the board's disk too.
    pub fn can_accept(&self, disk: &mut impl BoardDisk) -> bool {
        self.free != 0 && disk.room() > 0
    }

    /// Takes the next request and hands it on, or answers it; whether there was room for it.
    pub fn start_next(
        &mut self,
        queue: &mut Queue,
        memory: &GuestMemory,
        shape: &Shape,
        counters: &mut Counters,
        disk: &mut impl BoardDisk,
    ) -> Result<bool, QueueError> {
        if !self.can_accept(disk) {
            return Ok(false);
        }
        let index = self.free.trailing_zeros();
        let slot = &mut self.slots[index as usize];
        let is_there = match self.resubmit.pop() {
            Some(head) => queue.pop_again(memory, head, &mut slot.chain)?,
            None => queue.pop(memory, &mut slot.chain)?,
        };
        if !is_there {
            return Ok(true);
        }
        let Ok(request) = Request::parse(&slot.chain, memory, shape) else {
            counters.malformed += 1;
            queue.push(memory, slot.chain.head(), 0)?;
            return Ok(true);
        };
        (slot.request, slot.orphan, slot.flushing) = (request, false, false);
        match self.dispatch(index, memory, shape, disk) {
            Dispatched::InFlight => self.free &= !(1 << index),
            Dispatched::Done(status, filled) => {
                let chain = &self.slots[index as usize].chain;
                counters.count(&request.command, status);
                request.complete(queue, memory, chain, status, filled)?;
            }
        }
        Ok(true)
    }

    /// Begins a request, or does it.
    #[inline]
    fn dispatch(
        &mut self,
        index: u32,
        memory: &GuestMemory,
        shape: &Shape,
        disk: &mut impl BoardDisk,
    ) -> Dispatched {
        let slot = &self.slots[index as usize];
        match slot.request.command {
            Command::Read(range) => self.submit(index, Operation::Read, range, memory, disk),
            Command::Write(range) => self.submit(index, Operation::Write, range, memory, disk),
            Command::Flush => self.flush(index, disk),
            Command::Identify => match identify(&slot.chain, memory, shape.serial()) {
                Ok(filled) => Dispatched::Done(Status::Ok, filled),
                Err(_) => Dispatched::FAILED,
            },
            // Not offered.
            Command::Discard(_) | Command::WriteZeroes(_) => {
                Dispatched::Done(Status::Unsupported, false)
            }
            Command::Invalid(status) => Dispatched::Done(status, false),
        }
    }

    #[inline]
    fn submit(
        &mut self,
        index: u32,
        operation: Operation,
        range: Range,
        memory: &GuestMemory,
        disk: &mut impl BoardDisk,
    ) -> Dispatched {
        if range.sectors == 0 {
            return Dispatched::OK;
        }
        let chain = &self.slots[index as usize].chain;
        // Both came from a length of 32 bits.
        let length = range.bytes() as u32;
        self.segments.clear();
        let cut = match operation {
            Operation::Read => translate(&mut self.segments, memory, read_data(chain, 0, length)),
            Operation::Write => translate(&mut self.segments, memory, write_data(chain, 0, length)),
        };
        let part = self.extent.part(range.first, range.sectors);
        let (Some(()), Some(part)) = (cut, part) else {
            return Dispatched::FAILED;
        };
        if self.segments.len() > self.limits.pieces {
            return Dispatched::FAILED;
        }
        match disk.submit(Tag(index), operation, part.first(), &self.segments) {
            Ok(()) => Dispatched::InFlight,
            Err(_) => Dispatched::FAILED,
        }
    }

    fn flush(&self, index: u32, disk: &mut impl BoardDisk) -> Dispatched {
        if !self.limits.flush {
            return Dispatched::OK;
        }
        match disk.flush(Tag(index)) {
            Ok(Flushed::Underway) => Dispatched::InFlight,
            Ok(Flushed::Needless) => Dispatched::OK,
            Err(_) => Dispatched::FAILED,
        }
    }

    /// The request of `tag` has come back.
    pub fn complete(
        &mut self,
        queue: &mut Queue,
        memory: &GuestMemory,
        counters: &mut Counters,
        (tag, ok): (Tag, bool),
        disk: &mut impl BoardDisk,
    ) -> Result<(), QueueError> {
        let index = tag.0;
        if index as usize >= IN_FLIGHT || self.free & 1 << index != 0 {
            // Not one of ours: the board's disk is wrong, and nothing of ours is changed by that.
            return Ok(());
        }
        let slot = &mut self.slots[index as usize];
        let request = slot.request;
        if let Command::Read(range) = request.command
            && memory.dirty().is_on()
        {
            // Also if it failed: a part may have been written.
            for segment in read_data(&slot.chain, 0, range.bytes() as u32) {
                memory.mark_written(segment.ipa, segment.length.into())?;
            }
        }
        let needs_flush = ok && !slot.orphan && !self.driver_flushes && !slot.flushing;
        if needs_flush && matches!(request.command, Command::Write(_)) {
            slot.flushing = true;
            match self.flush(index, disk) {
                Dispatched::InFlight => return Ok(()),
                Dispatched::Done(status, _) => {
                    return self.end(index, queue, memory, counters, status);
                }
            }
        }
        let status = if ok { Status::Ok } else { Status::Failed };
        self.end(index, queue, memory, counters, status)
    }

    /// Answers a request that was in flight, and frees its slot.
    #[inline]
    fn end(
        &mut self,
        index: u32,
        queue: &mut Queue,
        memory: &GuestMemory,
        counters: &mut Counters,
        status: Status,
    ) -> Result<(), QueueError> {
        self.free |= 1 << index;
        let slot = &self.slots[index as usize];
        if slot.orphan {
            return Ok(());
        }
        counters.count(&slot.request.command, status);
        let filled = status == Status::Ok;
        slot.request
            .complete(queue, memory, &slot.chain, status, filled)
    }
}

/// Adds to `segments` where `buffers` lie in the board's memory; `None` if there are too many.
#[inline]
fn translate(
    segments: &mut DmaSegments,
    memory: &GuestMemory,
    buffers: impl Iterator<Item = super::super::chain::Segment>,
) -> Option<()> {
    for buffer in buffers {
        let (mut ipa, mut left) = (buffer.ipa, buffer.length);
        while left > 0 {
            let (address, bytes) = memory.physical(ipa, left).ok()?;
            segments.push(DmaSegment { address, bytes }).ok()?;
            ipa.0 += u64::from(bytes);
            left -= bytes;
        }
    }
    Some(())
}
