//! Queues a guest's requests for its replicated volumes, and feeds them to the protocol's [`Owner`].
//!
//! The owner is the primary replica, on the board where the guest runs. A *group* is this board's replica of all of one
//! guest's volumes.
//!
//! A write is split into *parts* of at most [`SEGMENT`] bytes. Each part is copied out of the guest's memory, so that
//! all replicas get the same bytes even if the guest changes its buffer. The write completes when all its parts have. A
//! read goes straight to the local disk, and [`reading`] verifies the result.
//!
//! A request's slot index is the token by which the owner and the disk report its progress.

mod reading;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use cluster_proto::bulk::Chunk;
use cluster_proto::manifest::MAX_DISKS;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{Board, SECTOR, SEGMENT};
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::{DmaSegment, MAX_DMA_SEGMENTS, Operation, Refused, Tag};
use el2_hyp::gate::Cleared;
use el2_hyp::volume::Sector;

use super::ReplicatedDevice;
use crate::board::{GUESTS, PROTECTIONS, STREAMS};
use reading::ReadState;

/// The most requests that one guest can have in flight.
const MAX_REQUESTS: usize = MAX_DISKS * IN_FLIGHT;
const _: () = assert!(MAX_REQUESTS <= u64::BITS as usize);

/// Finished requests that have yet to be passed to their devices.
pub type Completions = heapless::Vec<Completion, MAX_REQUESTS>;

#[derive(Clone, Copy)]
pub struct Completion {
    /// The virtio slot of the guest's block device.
    pub device: usize,
    pub tag: Tag,
    pub succeeded: bool,
}

/// The sectors and the guest's buffers of a read or a write.
pub struct Transfer<'a> {
    pub range: SectorRange,
    pub disk_sector: Sector,
    pub segments: &'a [DmaSegment],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Flush,
}

/// A request's buffers in the guest's memory. The list is boxed because it is too large to move with the request.
type Segments = Box<heapless::Vec<DmaSegment, MAX_DMA_SEGMENTS>>;

struct Request {
    device: ReplicatedDevice,
    tag: Tag,
    kind: Kind,
    range: SectorRange,
    /// Where `range` starts on this board's disk.
    disk_sector: Sector,
    segments: Segments,
    /// How many sectors have been passed to the owner. A flush counts as one.
    sectors_submitted: u32,
    /// Parts that have not completed. A read is a single part, from its submission until it is verified.
    parts_in_flight: u32,
    has_failed: bool,
    /// A protected guest's write waits until the standby has this checkpoint, which records the write as in flight. So
    /// the volumes are never ahead of the memory from which the guest would resume. Zero for an unprotected guest.
    checkpoint: u64,
    reading: ReadState,
}

/// One guest's pending requests. Nothing is allocated after [`new`](Self::new).
pub struct Requests {
    slots: Box<[Option<Request>]>,
    /// The occupied slots, oldest first.
    order: heapless::Vec<u8, MAX_REQUESTS>,
    /// An unused segment list for each free slot.
    spare: Vec<Segments>,
}

impl Requests {
    /// Allocates the slots for that many block devices.
    pub fn new(devices: usize) -> Self {
        let slots = devices.min(MAX_DISKS) * IN_FLIGHT;
        Self {
            slots: (0..slots).map(|_| None).collect(),
            order: heapless::Vec::new(),
            spare: (0..slots).map(|_| Box::default()).collect(),
        }
    }

    pub fn free_slots(&self) -> usize {
        self.slots.len() - self.order.len()
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    fn push(
        &mut self,
        device: ReplicatedDevice,
        tag: Tag,
        kind: Kind,
        Transfer {
            range,
            disk_sector,
            segments,
        }: Transfer<'_>,
        checkpoint: u64,
    ) -> Result<(), Refused> {
        let slot = self.slots.iter().position(Option::is_none);
        let slot = slot
            .filter(|_| segments.len() <= MAX_DMA_SEGMENTS)
            .ok_or(Refused)?;
        let mut list = self.spare.pop().ok_or(Refused)?;
        list.clear();
        list.extend(segments.iter().copied());
        self.slots[slot] = Some(Request {
            device,
            tag,
            kind,
            range,
            disk_sector,
            segments: list,
            sectors_submitted: 0,
            parts_in_flight: 0,
            has_failed: false,
            checkpoint,
            reading: ReadState::AwaitingDisk,
        });
        // `order` can hold every slot, and there are fewer than 256.
        self.order.push(slot as u8).map_err(|_| Refused)
    }

    /// Queues a read or a write.
    pub fn transfer(
        &mut self,
        device: ReplicatedDevice,
        tag: Tag,
        operation: Operation,
        transfer: Transfer<'_>,
    ) -> Result<(), Refused> {
        let checkpoint = GUESTS.gate(device.address.guest).awaited();
        if checkpoint != 0 && operation == Operation::Write {
            PROTECTIONS.note_held_write(&STREAMS, device.address.guest);
        }
        let kind = match operation {
            Operation::Read => Kind::Read,
            Operation::Write => Kind::Write,
        };
        self.push(device, tag, kind, transfer, checkpoint)
    }

    /// Queues a flush.
    pub fn flush(&mut self, device: ReplicatedDevice, tag: Tag) -> Result<(), Refused> {
        let no_data = Transfer {
            range: SectorRange::NONE,
            disk_sector: Sector(0),
            segments: &[],
        };
        self.push(device, tag, Kind::Flush, no_data, 0)
    }

    /// Starts the requests that may start, and appends the finished ones to `completions`.
    ///
    /// - Writes and flushes reach the owner in order. A flush may overtake a write that waits for a checkpoint, because
    ///   it covers only completed writes.
    /// - A read waits for overlapping writes, and a write for overlapping reads. So the guest never sees data that the
    ///   other replicas lack.
    pub fn poll<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        group: usize,
        owner: &mut Owner<R>,
        board: &mut impl Board,
        completions: &mut Completions,
    ) {
        // Once a write or flush has to wait, all later ones do.
        let mut is_blocked = false;
        // The slots of the reads that have ended, and of those among them that failed, a bit each.
        let (mut ended, mut failed) = (0_u64, 0_u64);
        for at in 0..self.order.len() {
            let slot = self.order[at];
            let overlaps_read = self.write_overlaps_read(slot);
            let Some(request) = &mut self.slots[usize::from(slot)] else {
                continue;
            };
            match request.kind {
                Kind::Read if request.parts_in_flight > 0 => {
                    let succeeded = request.poll_read(u32::from(slot), owner);
                    ended |= u64::from(succeeded.is_some()) << slot;
                    failed |= u64::from(succeeded == Some(false)) << slot;
                }
                Kind::Read => {
                    let may_start =
                        owner.can_accept() && !owner.overlaps_pending_write(&request.range);
                    request.parts_in_flight = u32::from(may_start && request.read(group, slot));
                }
                Kind::Write if request.sectors_submitted >= request.range.sectors => {}
                Kind::Write => {
                    // The gate holds back the guest's output until the standby has acknowledged the checkpoint.
                    let gate = GUESTS.gate(request.device.address.guest);
                    let Some(cleared) = gate.clearance_for(request.checkpoint) else {
                        continue;
                    };
                    is_blocked |= overlaps_read;
                    while !is_blocked && request.sectors_submitted < request.range.sectors {
                        is_blocked = !owner.can_accept();
                        if !is_blocked {
                            request.write(u32::from(slot), owner, board, &cleared);
                        }
                    }
                }
                Kind::Flush if request.sectors_submitted == 0 && !is_blocked => {
                    is_blocked = !owner.can_accept();
                    if !is_blocked {
                        owner.flush(u32::from(slot));
                        (request.sectors_submitted, request.parts_in_flight) = (1, 1);
                    }
                }
                Kind::Flush => {}
            }
        }
        while ended != 0 {
            let slot = ended.trailing_zeros();
            ended &= ended - 1;
            self.finish_read(slot, failed >> slot & 1 == 0, completions);
            if is_blocked {
                // A write may have been waiting for this read.
                super::request_poll();
            }
        }
        while let Some((token, succeeded)) = owner.next_done() {
            self.complete_part(token, succeeded, completions);
        }
        owner.finish_reads(board, |slot, outcome| {
            if let Some(Some(request)) = self.slots.get_mut(slot as usize) {
                request.take_block(outcome);
            }
        });
    }

    /// Returns true if this slot holds a pending write that overlaps a read in flight.
    fn write_overlaps_read(&self, slot: u8) -> bool {
        let get = |slot: &u8| self.slots[usize::from(*slot)].as_ref();
        let waits =
            |it: &&Request| it.kind == Kind::Write && it.sectors_submitted < it.range.sectors;
        let reads = |it: &&Request| it.kind == Kind::Read && it.parts_in_flight > 0;
        get(&slot).filter(waits).is_some_and(|write| {
            let mut reads = self.order.iter().filter_map(get).filter(reads);
            reads.any(|it| it.range.overlaps(&write.range))
        })
    }

    /// Takes the disk's completion of the read in `slot`. The data is verified next.
    pub fn complete_disk_read(
        &mut self,
        slot: u32,
        succeeded: bool,
        completions: &mut Completions,
    ) {
        match self.slots.get_mut(slot as usize) {
            // If the guest has stopped, the request is marked as failed and needs no verification.
            Some(Some(request)) if !request.has_failed => request.complete_disk_read(succeeded),
            _ => self.finish_read(slot, succeeded, completions),
        }
    }

    fn finish_read(&mut self, slot: u32, succeeded: bool, completions: &mut Completions) {
        if let Some(Some(request)) = self.slots.get_mut(slot as usize) {
            request.sectors_submitted = request.range.sectors;
        }
        self.complete_part(slot, succeeded, completions);
    }

    /// Called when this board's [`Owner`] is dropped. The reads that wait for it will ask the next one.
    pub fn lose_owner(&mut self) {
        self.slots
            .iter_mut()
            .flatten()
            .for_each(Request::forget_owner_request);
    }

    /// Drops all requests without completing them. None may be in flight.
    pub fn clear(&mut self) {
        let requests = self.slots.iter_mut().filter_map(Option::take);
        self.spare.extend(requests.map(|it| it.segments));
        self.order.clear();
    }

    /// Completes one part, and the whole request if that was its last.
    fn complete_part(&mut self, token: u32, succeeded: bool, completions: &mut Completions) {
        let slot = self.slots.get_mut(token as usize);
        let Some(request) = slot.and_then(Option::as_mut) else {
            return;
        };
        request.parts_in_flight = request.parts_in_flight.saturating_sub(1);
        request.has_failed |= !succeeded;
        if request.parts_in_flight == 0 && request.sectors_submitted >= request.range.sectors {
            let at = self.order.iter().position(|it| u32::from(*it) == token);
            self.finish(at.unwrap_or(0), completions);
        }
    }

    fn finish(&mut self, at: usize, completions: &mut Completions) {
        let slot = usize::from(self.order.remove(at));
        if let Some(request) = self.slots[slot].take() {
            let done = Completion {
                device: request.device.address.device,
                tag: request.tag,
                succeeded: !request.has_failed,
            };
            // The list has space for every request.
            let _ = completions.push(done);
            self.spare.push(request.segments);
        }
    }

    /// Fails the requests of a guest that has stopped. Those with parts in flight start no more, and end with them.
    pub fn fail_pending(&mut self, has_owner: bool, completions: &mut Completions) {
        let mut at = 0;
        while let Some(&slot) = self.order.get(at) {
            let request = self.slots[usize::from(slot)].as_mut();
            match request {
                Some(request) if request.is_in_flight(has_owner) => {
                    // Counting every sector as submitted keeps further parts from starting.
                    (request.sectors_submitted, request.has_failed) = (u32::MAX, true);
                    at += 1;
                }
                Some(request) => {
                    request.has_failed = true;
                    self.finish(at, completions);
                }
                None => at += 1,
            }
        }
    }
}

impl Request {
    /// Returns true if a completion is still to come: for a read from the disk, otherwise from the owner.
    fn is_in_flight(&self, has_owner: bool) -> bool {
        let awaits_disk = self.reading == ReadState::AwaitingDisk;
        self.parts_in_flight > 0
            && if self.kind == Kind::Read {
                awaits_disk
            } else {
                has_owner
            }
    }

    /// Copies the next part of a write into the owner's buffer. [`Cleared`] proves that its checkpoint is safe.
    fn write<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        token: u32,
        owner: &mut Owner<R>,
        board: &mut impl Board,
        _: &Cleared,
    ) {
        let sectors = (self.range.sectors - self.sectors_submitted).min((SEGMENT / SECTOR) as u32);
        let range = SectorRange {
            volume: self.range.volume,
            first: self.range.first + u64::from(self.sectors_submitted),
            sectors,
        };
        let from = self.sectors_submitted as usize * SECTOR;
        owner.write(board, range, token, |to| copy_out(&self.segments, from, to));
        self.sectors_submitted += sectors;
        self.parts_in_flight += 1;
    }
}

/// Walks `length` bytes of a scatter-gather list from byte `from`. Calls `body` with the address of each contiguous
/// fragment, and with its range within those `length` bytes.
fn for_each_fragment(
    segments: &[DmaSegment],
    mut from: usize,
    length: usize,
    mut body: impl FnMut(*mut u8, Range<usize>),
) {
    let mut done = 0;
    for segment in segments {
        let bytes = segment.bytes as usize;
        if from >= bytes {
            from -= bytes;
            continue;
        }
        let end = length.min(done + bytes - from);
        body((segment.address.0 as usize + from) as *mut u8, done..end);
        (done, from) = (end, 0);
        if done == length {
            return;
        }
    }
}

/// Copies from a request's buffers in the guest's memory, starting at byte `from`.
fn copy_out(segments: &[DmaSegment], from: usize, to: &mut [u8]) {
    for_each_fragment(segments, from, to.len(), |source, part| {
        let part = &mut to[part];
        // SAFETY: the memory belongs to a guest with a request in flight, so it stays allocated, and no reference to it
        // exists. A guest that writes there meanwhile corrupts only its own data.
        unsafe { core::ptr::copy_nonoverlapping(source, part.as_mut_ptr(), part.len()) };
    });
}

/// Copies into a read's buffers in the guest's memory, starting at byte `from`.
fn copy_in(segments: &[DmaSegment], from: usize, bytes: &[u8]) {
    for_each_fragment(segments, from, bytes.len(), |target, part| {
        let part = &bytes[part];
        // SAFETY: as in `copy_out`. The device marks the pages dirty on completion, as it does after DMA.
        unsafe { core::ptr::copy_nonoverlapping(part.as_ptr(), target, part.len()) };
    });
}
