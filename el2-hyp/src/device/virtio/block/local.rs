//! The block device's backend for an extent of the board's disk.
//!
//! It translates the guest's buffers to physical addresses and the guest's sectors to the disk's, submits the request,
//! and writes the status and the used ring when the completion arrives. No data is copied here.
//!
//! Each request in flight has a slot, whose index is its tag. The slot keeps a validated copy of the descriptor chain,
//! so a guest that rewrites its descriptors cannot change which memory is marked dirty or receives the status. A reset
//! turns the slots into orphans, which wait for their completions and are then freed without touching the rings.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::super::chain::Chain;
use super::super::queue::{Queue, QueueError};
use super::Counters;
use super::config::Shape;
use super::disk::{BoardDisk, DmaSegment, Flushed, Limits, MAX_DMA_SEGMENTS, Operation, Tag};
use super::request::{Command, Range, Request, Status, identify, read_data, write_data};
use crate::addr::BLOCK_2M;
use crate::memory::GuestMemory;
use crate::volume::{Extent, SECTOR_BYTES};

/// The most requests that one device has in flight.
pub const IN_FLIGHT: usize = 16;

/// A request with more segments than the disk takes is submitted in parts of this size, one after another. Within a
/// part, each buffer lies in at most two of the guest's memory blocks. UEFI firmware needs this: it reads a whole file,
/// which may have 100 MB, into one buffer.
const PART_BYTES: u32 = BLOCK_2M as u32;

/// The scatter-gather list of one request.
type DmaSegments = heapless::Vec<DmaSegment, MAX_DMA_SEGMENTS>;

/// The head descriptors of requests that were taken from the available ring and have not completed.
pub type PendingHeads = heapless::Vec<u16, IN_FLIGHT>;

/// A request in flight.
struct Slot {
    chain: Chain,
    request: Request,
    /// The driver has reset or stopped the queue since, and expects no completion.
    orphan: bool,
    /// The write has completed, and the flush that follows it is in flight.
    flushing: bool,
    /// It was in flight at the last [`Local::poll_stall`].
    lingers: bool,
    /// The bytes that follow the [part](PART_BYTES) that was submitted last.
    bytes_left: u32,
    /// The bytes that precede that part.
    bytes_done: u32,
}

/// The extent and its requests in flight.
pub struct Local {
    extent: Extent,
    pub limits: Limits,
    /// Whether a guest that boots on this board is offered discard and write-zeroes.
    pub offers_discards: bool,
    slots: Box<[Slot]>,
    /// A bit for each free slot.
    free: u32,
    /// A bit for each slot that may be used at all.
    usable: u32,
    /// A bit for each slot whose next [part](PART_BYTES) waits, like a new request, for room and for a running guest.
    between_parts: u32,
    /// Scratch space for the request that is being submitted.
    segments: Box<DmaSegments>,
    /// Whether the driver has accepted VIRTIO_BLK_F_FLUSH. If not, it expects write-through, so each write is flushed
    /// before it completes (virtio specification, section 5.2.5.1).
    driver_flushes: bool,
    /// Requests that were [requeued](Self::requeue), or pending in the guest's record. They are submitted first.
    pub resubmit: PendingHeads,
}

const ALL_FREE: u32 = (1 << IN_FLIGHT) - 1;

/// The result of starting a request.
enum Dispatched {
    /// A completion will follow.
    InFlight,
    /// The request has finished. The flag is true if all of the chain's writable data was written.
    Done(Status, bool),
}

impl Dispatched {
    const OK: Self = Self::Done(Status::Ok, true);
    const FAILED: Self = Self::Done(Status::Failed, false);
}

impl Local {
    pub fn new(extent: Extent, limits: Limits) -> Self {
        let mut slots = Vec::with_capacity(IN_FLIGHT);
        slots.resize_with(IN_FLIGHT, || Slot {
            chain: Chain::new(),
            request: Request::NONE,
            orphan: false,
            flushing: false,
            lingers: false,
            bytes_left: 0,
            bytes_done: 0,
        });
        Self {
            extent,
            limits: Limits {
                pieces: limits.pieces.min(MAX_DMA_SEGMENTS),
                ..limits
            },
            offers_discards: false,
            slots: slots.into_boxed_slice(),
            free: ALL_FREE,
            usable: ALL_FREE,
            between_parts: 0,
            segments: Box::new(DmaSegments::new()),
            driver_flushes: false,
            resubmit: PendingHeads::new(),
        }
    }

    pub fn extent(&self) -> Extent {
        self.extent
    }

    /// Extends the extent to at least `sectors`; `None` if it would end beyond the last possible sector.
    pub fn grow(&mut self, sectors: u64) -> Option<()> {
        self.extent = Extent::new(self.extent.first(), sectors.max(self.extent.sectors()))?;
        Some(())
    }

    /// The slots whose requests the board's disk has.
    fn submitted(&self) -> u32 {
        self.usable & !(self.free | self.between_parts)
    }

    pub fn in_flight(&self) -> usize {
        self.submitted().count_ones() as usize
    }

    /// True if a request has been in flight since the last call.
    pub fn poll_stall(&mut self) -> bool {
        let mut is_stalled = false;
        for tag in self.tags() {
            is_stalled |= core::mem::replace(&mut self.slots[tag.0 as usize].lingers, true);
        }
        is_stalled
    }

    pub fn is_write_through(&self) -> bool {
        !self.driver_flushes
    }

    pub fn has_next_part(&self) -> bool {
        self.between_parts != 0
    }

    /// Counts the requests that wait between two parts as submitted, so that they can be failed like the others.
    pub fn abandon_next_parts(&mut self) {
        self.between_parts = 0;
    }

    /// Frees the slot of a request that has ended without a result, and has the request submitted again. Returns false
    /// if the driver does not wait for it.
    pub fn requeue(&mut self, Tag(index): Tag) -> bool {
        let slot = self.slots.get(index as usize);
        let awaited = slot.filter(|it| !it.orphan && self.submitted() & 1 << index != 0);
        // No new request starts while one waits here, so the list has space.
        let is_queued = awaited.is_some_and(|it| self.resubmit.push(it.chain.head().0).is_ok());
        if is_queued {
            self.free |= 1 << index;
        }
        is_queued
    }

    /// Takes the last slot of a new device out of use.
    pub fn give_up_slot(&mut self) {
        self.usable >>= 1;
        self.free &= self.usable;
    }

    /// Called when the driver has negotiated its features.
    pub fn start(&mut self, driver_flushes: bool) {
        self.driver_flushes = driver_flushes;
    }

    /// Orphans the requests in flight.
    pub fn stop(&mut self) {
        self.resubmit.clear();
        self.free |= core::mem::take(&mut self.between_parts);
        for slot in &mut self.slots {
            slot.orphan = true;
        }
    }

    /// The tags that are in use.
    pub fn tags(&self) -> impl Iterator<Item = Tag> + use<> {
        let busy = self.usable & !self.free;
        (0..IN_FLIGHT as u32)
            .filter(move |index| busy & 1 << index != 0)
            .map(Tag)
    }

    /// A bit for the tag of each orphan.
    pub fn orphans(&self) -> u32 {
        let orphans = self.tags().filter(|tag| self.slots[tag.0 as usize].orphan);
        orphans.fold(0, |mask, tag| mask | 1 << tag.0)
    }

    /// The requests that the driver is still waiting for. A checkpoint records them.
    pub fn pending_heads(&self) -> impl Iterator<Item = u16> {
        let slots = self.tags().map(|tag| &self.slots[tag.0 as usize]);
        let heads = slots.filter(|it| !it.orphan).map(|it| it.chain.head().0);
        heads.chain(self.resubmit.iter().copied())
    }

    /// Returns true if both this device and the board's disk have a free slot.
    pub fn can_accept(&self, disk: &mut impl BoardDisk) -> bool {
        self.free | self.between_parts != 0 && disk.room() > 0
    }

    /// Takes the next request, if there is one, and submits or completes it. Returns false if no slot is free.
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
        if self.has_next_part() {
            return self
                .start_next_part(queue, memory, counters, disk)
                .map(|()| true);
        }
        let index = self.free.trailing_zeros();
        let slot = &mut self.slots[index as usize];
        let has_request = match self.resubmit.pop() {
            Some(head) => queue.pop_again(memory, head, &mut slot.chain)?,
            None => queue.pop(memory, &mut slot.chain)?,
        };
        if !has_request {
            return Ok(true);
        }
        let Ok(request) = Request::parse(&slot.chain, memory, shape) else {
            counters.malformed += 1;
            queue.push(memory, slot.chain.head(), 0)?;
            return Ok(true);
        };
        (slot.request, slot.orphan, slot.flushing) = (request, false, false);
        slot.lingers = false;
        (slot.bytes_done, slot.bytes_left) = (0, 0);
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

    #[cold]
    #[inline(never)]
    fn start_next_part(
        &mut self,
        queue: &mut Queue,
        memory: &GuestMemory,
        counters: &mut Counters,
        disk: &mut impl BoardDisk,
    ) -> Result<(), QueueError> {
        let index = self.between_parts.trailing_zeros();
        self.between_parts &= !(1 << index);
        match self.submit_part(index, self.slots[index as usize].bytes_left, memory, disk) {
            Dispatched::InFlight => Ok(()),
            Dispatched::Done(status, _) => self.end(index, queue, memory, counters, status),
        }
    }

    /// Submits the request in slot `index`, or executes it if it does not need the disk.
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
            Command::Discard(range) | Command::WriteZeroes(range) => {
                self.discard(index, range, disk)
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
        // The range was computed from the chain's 32-bit length.
        let length = range.bytes() as u32;
        if !self.gather(index, operation, 0, length, memory) {
            return self.submit_part(index, length, memory, disk);
        }
        self.submit_gathered(index, operation, range, disk)
    }

    /// Submits the next part of a read or write, of which the last `bytes_left` have not been submitted.
    #[cold]
    #[inline(never)]
    fn submit_part(
        &mut self,
        index: u32,
        bytes_left: u32,
        memory: &GuestMemory,
        disk: &mut impl BoardDisk,
    ) -> Dispatched {
        let (operation, range) = match self.slots[index as usize].request.command {
            Command::Read(range) => (Operation::Read, range),
            Command::Write(range) => (Operation::Write, range),
            _ => return Dispatched::FAILED,
        };
        let (from, length) = (
            range.bytes() as u32 - bytes_left,
            bytes_left.min(PART_BYTES),
        );
        if !self.gather(index, operation, from, length, memory) {
            return Dispatched::FAILED;
        }
        let part = Range {
            first: range.first + u64::from(from) / SECTOR_BYTES,
            sectors: u64::from(length) / SECTOR_BYTES,
        };
        let slot = &mut self.slots[index as usize];
        (slot.bytes_done, slot.bytes_left) = (from, bytes_left - length);
        self.submit_gathered(index, operation, part, disk)
    }

    /// Lists the segments for `length` bytes of a request's data from byte `from`. Returns false if there are too many.
    #[inline(always)]
    fn gather(
        &mut self,
        index: u32,
        operation: Operation,
        from: u32,
        length: u32,
        memory: &GuestMemory,
    ) -> bool {
        let chain = &self.slots[index as usize].chain;
        self.segments.clear();
        let translated = match operation {
            Operation::Read => {
                translate(&mut self.segments, memory, read_data(chain, from, length))
            }
            Operation::Write => {
                translate(&mut self.segments, memory, write_data(chain, from, length))
            }
        };
        translated.is_some() && self.segments.len() <= self.limits.pieces
    }

    #[inline(always)]
    fn submit_gathered(
        &self,
        index: u32,
        operation: Operation,
        range: Range,
        disk: &mut impl BoardDisk,
    ) -> Dispatched {
        let Some(part) = self.extent.part(range.first, range.sectors) else {
            return Dispatched::FAILED;
        };
        match disk.submit(Tag(index), operation, part.first(), &self.segments) {
            Ok(()) => Dispatched::InFlight,
            Err(_) => Dispatched::FAILED,
        }
    }

    fn discard(&self, index: u32, range: Range, disk: &mut impl BoardDisk) -> Dispatched {
        if range.sectors == 0 {
            return Dispatched::OK;
        }
        let Some(part) = self.extent.part(range.first, range.sectors) else {
            return Dispatched::FAILED;
        };
        // The request's sector count has 32 bits.
        match disk.discard(Tag(index), part.first(), range.sectors as u32) {
            Ok(()) => Dispatched::InFlight,
            Err(_) => Dispatched::Done(Status::Unsupported, false),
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

    /// Handles the disk's completion of request `tag`.
    #[inline(always)]
    pub fn complete(
        &mut self,
        queue: &mut Queue,
        memory: &GuestMemory,
        counters: &mut Counters,
        tag: Tag,
        status: Status,
        disk: &mut impl BoardDisk,
    ) -> Result<(), QueueError> {
        let index = tag.0;
        if index as usize >= IN_FLIGHT || self.submitted() & 1 << index == 0 {
            // No such request is in flight. Ignoring the completion keeps the slots consistent.
            return Ok(());
        }
        let slot = &mut self.slots[index as usize];
        let request = slot.request;
        if let Command::Read(range) = request.command
            && memory.dirty().is_on()
        {
            // DMA bypasses stage 2, so the dirty log must be told. Even a failed read may have written some pages.
            let length = range.bytes() as u32 - slot.bytes_done - slot.bytes_left;
            for segment in read_data(&slot.chain, slot.bytes_done, length) {
                memory.mark_written(segment.ipa, segment.length.into())?;
            }
        }
        if slot.bytes_left != 0 && status == Status::Ok && !slot.orphan {
            self.between_parts |= 1 << index;
            return Ok(());
        }
        let needs_flush =
            status == Status::Ok && !slot.orphan && !self.driver_flushes && !slot.flushing;
        if needs_flush && matches!(request.command, Command::Write(_) | Command::WriteZeroes(_)) {
            slot.flushing = true;
            match self.flush(index, disk) {
                Dispatched::InFlight => return Ok(()),
                Dispatched::Done(status, _) => {
                    return self.end(index, queue, memory, counters, status);
                }
            }
        }
        self.end(index, queue, memory, counters, status)
    }

    /// Frees a slot, and reports the status to the driver unless the request is an orphan.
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

/// Appends the physical ranges of the guest's `buffers` to `segments`; `None` if there are too many.
#[inline(always)]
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
