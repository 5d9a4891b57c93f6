//! What a guest's devices want of its replicated volumes, until they have it.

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
use crate::guests;
use crate::protection::traffic;
use reading::ReadState;

/// Requests of one guest at once, at most.
const MAX_REQUESTS: usize = MAX_DISKS * IN_FLIGHT;
const _: () = assert!(MAX_REQUESTS <= u64::BITS as usize);

/// Slots and tags of requests that have ended, and whether that was well.
pub type Completions = heapless::Vec<(usize, Tag, bool), MAX_REQUESTS>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Flush,
}

/// Where the bytes of a request are. On the heap, since a request would take long to move with them.
type Segments = Box<heapless::Vec<DmaSegment, MAX_DMA_SEGMENTS>>;

struct Request {
    device: ReplicatedDevice,
    tag: Tag,
    kind: Kind,
    run: SectorRange,
    /// Where on the disk it begins.
    disk_sector: Sector,
    segments: Segments,
    /// Sectors that were taken over.
    sectors_submitted: u32,
    /// Parts that have not been answered. Of a read that is one, while the disk has it.
    parts_in_flight: u32,
    has_failed: bool,
    /// The checkpoint for which a write waits. That has it as in flight, so the volumes are never ahead of the memory
    /// from which the guest may go on.
    checkpoint: u64,
    reading: ReadState,
}

/// The requests, the oldest first.
pub struct Requests {
    /// Room for each. It is made where it stays, and nothing is allocated later.
    slots: Box<[Option<Request>]>,
    /// The places of those that are there, in their order.
    order: heapless::Vec<u8, MAX_REQUESTS>,
    /// For each place that is free.
    spare: Vec<Segments>,
}

impl Requests {
    /// For so many devices.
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
        (device, tag, kind): (ReplicatedDevice, Tag, Kind),
        (run, at, segments): (SectorRange, Sector, &[DmaSegment]),
        checkpoint: u64,
    ) -> Result<(), Refused> {
        let slot = self.slots.iter().position(Option::is_none);
        let slot = slot
            .filter(|_| segments.len() <= MAX_DMA_SEGMENTS)
            .ok_or(Refused)?;
        let mut own = self.spare.pop().ok_or(Refused)?;
        own.clear();
        own.extend(segments.iter().copied());
        self.slots[slot] = Some(Request {
            device,
            tag,
            kind,
            run,
            disk_sector: at,
            segments: own,
            sectors_submitted: 0,
            parts_in_flight: 0,
            has_failed: false,
            checkpoint,
            reading: ReadState::AwaitingDisk,
        });
        // There are as many places as that holds, and less than 256.
        self.order.push(slot as u8).map_err(|_| Refused)
    }

    /// Takes a transfer.
    pub fn transfer(
        &mut self,
        device: ReplicatedDevice,
        (tag, operation, at): (Tag, Operation, Sector),
        run: SectorRange,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        let checkpoint = guests::gate(device.guest).awaited();
        if checkpoint != 0 && operation == Operation::Write {
            traffic::note_waiting(device.guest);
        }
        let kind = match operation {
            Operation::Read => Kind::Read,
            Operation::Write => Kind::Write,
        };
        self.push((device, tag, kind), (run, at, segments), checkpoint)
    }

    /// Takes a wish to flush.
    pub fn flush(&mut self, device: ReplicatedDevice, tag: Tag) -> Result<(), Refused> {
        self.push(
            (device, tag, Kind::Flush),
            (SectorRange::NONE, Sector(0), &[]),
            0,
        )
    }

    /// Gives the owner what it takes now. Writes and flushes keep their order, but that a flush, which is for writes
    /// that were answered, waits for no checkpoint. Reads go to the disk when nobody writes there, and writes wait for
    /// reads: what the guest finds is what other replicas have, too.
    pub fn poll<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        (group, owner): (usize, &mut Owner<R>),
        board: &mut impl Board,
        completions: &mut Completions,
    ) {
        let mut is_blocked = false;
        // Places of reads that have ended, and of those that have failed.
        let (mut ended, mut failed) = (0_u64, 0_u64);
        for at in 0..self.order.len() {
            let slot = self.order[at];
            let is_read = self.write_overlaps_read(slot);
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
                    let may = owner.can_accept() && !owner.overlaps_pending_write(&request.run);
                    request.parts_in_flight = u32::from(may && request.read(group, slot));
                }
                Kind::Write if request.sectors_submitted >= request.run.sectors => {}
                Kind::Write => {
                    let gate = guests::gate(request.device.guest);
                    let Some(cleared) = gate.clear_before(request.checkpoint) else {
                        continue;
                    };
                    is_blocked |= is_read;
                    while !is_blocked && request.sectors_submitted < request.run.sectors {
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
                // A write may have waited for it.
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

    /// Whether the request of a place has yet to write what the disk reads.
    fn write_overlaps_read(&self, slot: u8) -> bool {
        let get = |slot: &u8| self.slots[usize::from(*slot)].as_ref();
        let waits = |it: &&Request| it.kind == Kind::Write && it.sectors_submitted < it.run.sectors;
        let reads = |it: &&Request| it.kind == Kind::Read && it.parts_in_flight > 0;
        get(&slot).filter(waits).is_some_and(|write| {
            let mut reads = self.order.iter().filter_map(get).filter(reads);
            reads.any(|it| it.run.overlaps(&write.run))
        })
    }

    /// The disk has read what the request of a place wants.
    pub fn complete_disk_read(
        &mut self,
        slot: u32,
        succeeded: bool,
        completions: &mut Completions,
    ) {
        match self.slots.get_mut(slot as usize) {
            // Of a guest that is gone nobody wants it any more.
            Some(Some(request)) if !request.has_failed => request.complete_disk_read(succeeded),
            _ => self.finish_read(slot, succeeded, completions),
        }
    }

    fn finish_read(&mut self, slot: u32, succeeded: bool, completions: &mut Completions) {
        if let Some(Some(request)) = self.slots.get_mut(slot as usize) {
            request.sectors_submitted = request.run.sectors;
        }
        self.complete_part(slot, succeeded, completions);
    }

    /// The owner is gone, and does not answer what reads have asked it. They ask the next one.
    pub fn lose_owner(&mut self) {
        self.slots
            .iter_mut()
            .flatten()
            .for_each(Request::forget_owner_request);
    }

    /// Nobody waits for an answer any more, and nothing is under way.
    pub fn clear(&mut self) {
        let requests = self.slots.iter_mut().filter_map(Option::take);
        self.spare.extend(requests.map(|it| it.segments));
        self.order.clear();
    }

    /// A part of a request has ended.
    fn complete_part(&mut self, token: u32, succeeded: bool, completions: &mut Completions) {
        let slot = self.slots.get_mut(token as usize);
        let Some(request) = slot.and_then(Option::as_mut) else {
            return;
        };
        request.parts_in_flight = request.parts_in_flight.saturating_sub(1);
        request.has_failed |= !succeeded;
        if request.parts_in_flight == 0 && request.sectors_submitted >= request.run.sectors {
            let at = self.order.iter().position(|it| u32::from(*it) == token);
            self.finish(at.unwrap_or(0), completions);
        }
    }

    fn finish(&mut self, at: usize, completions: &mut Completions) {
        let slot = usize::from(self.order.remove(at));
        if let Some(request) = self.slots[slot].take() {
            let answer = (request.device.slot, request.tag, !request.has_failed);
            // There are no more answers than requests.
            let _ = completions.push(answer);
            self.spare.push(request.segments);
        }
    }

    /// The guest is gone: what nobody has taken over fails. Without an owner that is all but what the disk reads.
    pub fn fail_pending(&mut self, has_owner: bool, completions: &mut Completions) {
        let mut at = 0;
        while let Some(&slot) = self.order.get(at) {
            let request = self.slots[usize::from(slot)].as_mut();
            match request {
                Some(request) if request.is_in_flight(has_owner) => {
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
    /// Whether an answer is to come: of the disk, or of an owner if there is one.
    fn is_in_flight(&self, has_owner: bool) -> bool {
        let is_read = self.reading == ReadState::AwaitingDisk;
        self.parts_in_flight > 0
            && if self.kind == Kind::Read {
                is_read
            } else {
                has_owner
            }
    }

    /// Gives the owner the next part of what is to be written.
    fn write<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        token: u32,
        owner: &mut Owner<R>,
        board: &mut impl Board,
        _: &Cleared,
    ) {
        let sectors = (self.run.sectors - self.sectors_submitted).min((SEGMENT / SECTOR) as u32);
        let run = SectorRange {
            volume: self.run.volume,
            first: self.run.first + u64::from(self.sectors_submitted),
            sectors,
        };
        let from = self.sectors_submitted as usize * SECTOR;
        owner.write(board, run, token, |to| copy_out(&self.segments, from, to));
        self.sectors_submitted += sectors;
        self.parts_in_flight += 1;
    }
}

/// Calls `body` with the address of each part of the pieces that lies within so many bytes from byte `from` on, and
/// with which of these bytes it is.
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

/// Copies what the pieces of a request have from byte `from` on.
fn copy_out(segments: &[DmaSegment], from: usize, to: &mut [u8]) {
    for_each_fragment(segments, from, to.len(), |source, part| {
        let part = &mut to[part];
        // SAFETY: the pieces are memory of a guest whose request is in flight, so it stays the guest's, and no
        // reference to it exists. What the guest writes there meanwhile garbles its own data.
        unsafe { core::ptr::copy_nonoverlapping(source, part.as_mut_ptr(), part.len()) };
    });
}

/// Copies to the pieces of a read from byte `from` on.
fn copy_in(segments: &[DmaSegment], from: usize, bytes: &[u8]) {
    for_each_fragment(segments, from, bytes.len(), |target, part| {
        let part = &bytes[part];
        // SAFETY: as above. They count as written when the request ends, as if the disk had done this.
        unsafe { core::ptr::copy_nonoverlapping(part.as_ptr(), target, part.len()) };
    });
}
