//! Queues a guest's requests for its replicated volumes, and feeds them to the protocol's [`Owner`].
//!
//! A write is split into *parts* of at most [`SEGMENT`] bytes. Each part is copied out of the guest's memory, so that
//! all replicas get the same bytes even if the guest changes its buffer. The write completes when all its parts have. A
//! read goes straight to the local disk, and [`reading`] verifies the result.
//!
//! A request's slot index is the token by which the owner and the store report its progress.

mod reading;

use alloc::boxed::Box;
use alloc::vec::Vec;

use cluster_proto::bulk::Chunk;
use cluster_proto::replication::full_pool::ReturnedWrite;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{BLOCK, SECTOR, SEGMENT};
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::{DmaSegment, MAX_DMA_SEGMENTS, Refused, Tag};
use el2_hyp::gate::Cleared;

use super::bits::each_bit;
use super::host::{GroupHost, RequestId};
use super::store::{MAX_GUEST_REQUESTS, Store};
use reading::{ReadProgress, ReadState};

const _: () = assert!(
    MAX_GUEST_REQUESTS <= u64::BITS as usize,
    "a set of slots is a u64"
);
const BLOCK_SECTORS: u32 = (BLOCK / SECTOR) as u32;
const SEGMENT_SECTORS: u32 = (SEGMENT / SECTOR) as u32;

/// The buffer of one end of a stream.
pub type Chunks = Box<[Chunk]>;

/// What a guest asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Fills the buffers with verified data.
    Read,
    /// Writes the buffers to all in-sync replicas.
    Write,
    /// Makes the sectors read as zeros on all in-sync replicas.
    Discard,
    /// Makes all completed writes durable.
    Flush,
}

/// A request as the guest's device submits it.
pub struct GuestRequest<'a> {
    /// What its completion is called.
    pub id: RequestId,
    /// What it does.
    pub kind: RequestKind,
    /// Its sectors, which must lie within the volume; [`SectorRange::NONE`] for a flush.
    pub range: SectorRange,
    /// Its data in the guest's memory.
    pub buffers: &'a [DmaSegment],
    /// A protected guest's write waits until the standby has this checkpoint, which records the write as in flight. So
    /// the volumes are never ahead of the memory from which the guest would resume. Zero for an unprotected guest.
    pub checkpoint: u64,
}

struct Request {
    id: RequestId,
    kind: RequestKind,
    range: SectorRange,
    buffers: Vec<DmaSegment>,
    checkpoint: u64,
    /// How many sectors of a write have been passed to the owner.
    sectors_submitted: u32,
    /// Parts that the owner has not completed, plus one while the request is [waiting](Requests::waiting).
    open_parts: u32,
    has_failed: bool,
    reading: ReadState,
}

/// One guest's pending requests. Nothing is allocated after [`new`](Self::new).
#[derive(Default)]
pub struct Requests {
    slots: Box<[Request]>,
    /// The occupied slots, a bit each, and their number.
    used: u64,
    count: usize,
    /// The slots of the reads that have started. They stay here until they are verified.
    reads: u64,
    /// The slots of the requests that have not been passed on completely, oldest first.
    waiting: heapless::Vec<u8, MAX_GUEST_REQUESTS>,
}

impl Requests {
    /// The most heap that [`new`](Self::new) takes.
    pub const MAX_HEAP_BYTES: usize = MAX_GUEST_REQUESTS
        * (size_of::<Request>().next_power_of_two()
            + size_of::<[DmaSegment; MAX_DMA_SEGMENTS]>().next_power_of_two());

    /// Allocates the slots for that many block devices.
    #[cold]
    pub fn new(devices: usize) -> Self {
        let unused = |_| Request {
            id: RequestId {
                device: 0,
                tag: Tag(0),
            },
            kind: RequestKind::Flush,
            range: SectorRange::NONE,
            buffers: Vec::with_capacity(MAX_DMA_SEGMENTS),
            checkpoint: 0,
            sectors_submitted: 0,
            open_parts: 0,
            has_failed: false,
            reading: ReadState::AwaitingDisk,
        };
        Self {
            slots: (0..MAX_GUEST_REQUESTS.min(devices * IN_FLIGHT))
                .map(unused)
                .collect(),
            ..Self::default()
        }
    }

    pub fn free_slots(&self) -> usize {
        self.slots.len() - self.count
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    #[inline]
    pub fn push(&mut self, new: &GuestRequest<'_>) -> Result<(), Refused> {
        let slot = self.used.trailing_ones() as u8;
        let request = self.slots.get_mut(usize::from(slot));
        let request = request
            .filter(|_| new.buffers.len() <= MAX_DMA_SEGMENTS)
            .ok_or(Refused)?;
        self.waiting.push(slot).map_err(|_| Refused)?;
        request.id = new.id;
        request.kind = new.kind;
        request.range = new.range;
        request.buffers.clear();
        request.buffers.extend_from_slice(new.buffers);
        request.checkpoint = new.checkpoint;
        request.sectors_submitted = 0;
        request.open_parts = 1;
        request.has_failed = false;
        request.reading = ReadState::AwaitingDisk;
        self.used |= 1 << slot;
        self.count += 1;
        Ok(())
    }

    /// Advances the reads and starts the requests that may start. Returns true if another poll has work at once.
    #[inline]
    pub fn start(
        &mut self,
        owner: &mut Owner<Chunks>,
        store: &mut impl Store,
        host: &mut impl GroupHost,
    ) -> bool {
        let has_more = self.reads != 0 && self.repair_reads(owner, host);
        has_more | (!self.waiting.is_empty() && self.start_waiting(owner, store, host))
    }

    #[inline(never)]
    fn repair_reads(&mut self, owner: &mut Owner<Chunks>, host: &mut impl GroupHost) -> bool {
        let mut has_more = false;
        for slot in each_bit(self.reads) {
            match self.slots[slot].poll_read(slot as u32, owner) {
                ReadProgress::Waiting => {}
                ReadProgress::PollAgain => has_more = true,
                ReadProgress::Verified => self.complete_part(slot, true, host),
                ReadProgress::Lost => self.complete_part(slot, false, host),
            }
        }
        has_more
    }

    /// Returns true if the owner has got new requests.
    ///
    /// - Writes and flushes reach the owner in order. A flush may overtake a write that waits for a checkpoint, because
    ///   it covers only completed writes.
    /// - A read waits for overlapping writes, and a write for overlapping reads. So the guest never sees data that the
    ///   other replicas lack.
    /// - While the pool is full, writes wait here and the other requests pass them.
    #[inline(never)]
    fn start_waiting(
        &mut self,
        owner: &mut Owner<Chunks>,
        store: &mut impl Store,
        host: &mut impl GroupHost,
    ) -> bool {
        let queued_before = owner.in_flight();
        // Once a write has to wait for a read, all later writes and flushes do.
        let mut is_blocked = false;
        let mut at = 0;
        let mut kept = 0;
        while let Some(&slot) = self.waiting.get(at)
            && owner.can_accept()
        {
            let index = usize::from(slot);
            let Request {
                kind,
                range,
                checkpoint,
                ..
            } = self.slots[index];
            let has_started = match kind {
                RequestKind::Read => {
                    let has_started = !owner.overlaps_pending_write(&range);
                    if has_started {
                        store.read_for_guest(slot, range);
                    }
                    self.reads |= u64::from(has_started) << slot;
                    has_started
                }
                _ if is_blocked => false,
                RequestKind::Flush => {
                    owner.flush(slot.into());
                    true
                }
                _ if owner.is_full()
                    && !(owner.takes_discards() && self.is_free_discard(index, kept)) =>
                {
                    false
                }
                RequestKind::Write | RequestKind::Discard => {
                    host.clearance_for(checkpoint).is_some_and(|cleared| {
                        is_blocked = each_bit(self.reads)
                            .any(|read| self.slots[read].range.overlaps(&range));
                        !is_blocked
                            && self.slots[index].write(slot.into(), owner, store, host, &cleared)
                    })
                }
            };
            if !has_started {
                self.waiting[kept] = slot;
                kept += 1;
            }
            at += 1;
        }
        self.waiting.drain(kept..at);
        owner.in_flight() != queued_before
    }

    /// Whether `slot` has a discard that overlaps none of the first `earlier` waiting requests.
    #[cold]
    fn is_free_discard(&self, slot: usize, earlier: usize) -> bool {
        let Request { kind, range, .. } = &self.slots[slot];
        let overlaps = |other: &u8| self.slots[usize::from(*other)].range.overlaps(range);
        *kind == RequestKind::Discard && !self.waiting[..earlier].iter().any(overlaps)
    }

    /// Takes back the last submitted part of a write or discard, which then waits ahead of all other requests.
    #[cold]
    pub fn take_back(&mut self, part: ReturnedWrite, host: &mut impl GroupHost) {
        let slot = part.token as u8;
        let request = &mut self.slots[usize::from(slot)];
        if request.has_failed {
            return self.complete_part(slot.into(), false, host);
        }
        request.sectors_submitted -= part.sectors;
        // The part's count becomes the one for waiting, unless the request has that already.
        if let Some(at) = self.waiting.iter().position(|it| *it == slot) {
            self.waiting.remove(at);
            request.open_parts -= 1;
        }
        let inserted = self.waiting.insert(0, slot);
        assert!(inserted.is_ok(), "the list has a place for each slot");
    }

    /// Takes the owner's results, and completes the finished requests.
    pub fn collect(
        &mut self,
        owner: &mut Owner<Chunks>,
        store: &mut impl Store,
        host: &mut impl GroupHost,
    ) {
        while let Some((token, succeeded)) = owner.next_done() {
            self.complete_part(token as usize, succeeded, host);
        }
        owner.finish_reads(store, |token, outcome| {
            if let Some(request) = self
                .slots
                .get_mut(token as usize)
                .filter(|it| it.open_parts > 0)
            {
                request.take_block(outcome, host);
            }
        });
    }

    /// Copies data that the store has read for `slot` to the guest.
    pub fn deliver(&self, slot: u8, offset: usize, bytes: &[u8], host: &mut impl GroupHost) {
        if self.reads >> slot & 1 != 0 {
            host.copy_to_guest(&self.slots[usize::from(slot)].buffers, offset, bytes);
        }
    }

    /// The store has failed the read in `slot`. The owner reads it block by block next.
    pub fn fail_disk_read(&mut self, slot: u8, host: &mut impl GroupHost) {
        match self.slots.get_mut(usize::from(slot)) {
            Some(request) if !request.has_failed => request.reading = ReadState::Repairing(0),
            // The guest has stopped, and needs no repair.
            _ => self.complete_part(slot.into(), false, host),
        }
    }

    /// Called when this board's [`Owner`] is dropped. The reads that wait for it will ask the next one.
    pub fn lose_owner(&mut self) {
        each_bit(self.reads).for_each(|slot| self.slots[slot].forget_owner_request());
    }

    /// Drops all requests without completing them. None may be in flight.
    pub fn clear(&mut self) {
        self.slots.iter_mut().for_each(|it| it.open_parts = 0);
        self.waiting.clear();
        (self.used, self.count, self.reads) = (0, 0, 0);
    }

    /// Fails what [`fail_pending`](Self::fail_pending) has left to a disk that is lost.
    pub fn fail_in_flight(&mut self, host: &mut impl GroupHost) {
        for slot in each_bit(self.used) {
            self.slots[slot].open_parts = 1;
            self.complete_part(slot, false, host);
        }
    }

    /// Completes one part, and the whole request if that was its last.
    pub fn complete_part(&mut self, slot: usize, succeeded: bool, host: &mut impl GroupHost) {
        let Some(request) = self.slots.get_mut(slot).filter(|it| it.open_parts > 0) else {
            return;
        };
        request.open_parts -= 1;
        request.has_failed |= !succeeded;
        if request.open_parts == 0 {
            self.used &= !(1 << slot);
            self.reads &= !(1 << slot);
            self.count -= 1;
            host.complete(request.id, !request.has_failed);
        }
    }

    /// Fails all requests. Those with parts in flight start no more, and end with them.
    #[cold]
    pub fn fail_pending(&mut self, has_owner: bool, host: &mut impl GroupHost) {
        while let Some(slot) = self.waiting.pop() {
            self.complete_part(slot.into(), false, host);
        }
        for slot in each_bit(self.used) {
            let request = &mut self.slots[slot];
            request.has_failed = true;
            let expects_completion = match request.kind {
                RequestKind::Read => request.reading == ReadState::AwaitingDisk,
                _ => has_owner,
            };
            if !expects_completion {
                request.open_parts = 1;
                self.complete_part(slot, false, host);
            }
        }
    }
}

impl Request {
    /// Passes parts of a write or discard to the owner, which has space for one. Returns true after the last.
    /// [`Cleared`] proves that the write's checkpoint is safe.
    fn write(
        &mut self,
        token: u32,
        owner: &mut Owner<Chunks>,
        store: &mut impl Store,
        host: &impl GroupHost,
        _: &Cleared,
    ) -> bool {
        loop {
            let first = self.range.first + u64::from(self.sectors_submitted);
            let rest = SectorRange {
                first,
                sectors: self.range.sectors - self.sectors_submitted,
                ..self.range
            };
            self.sectors_submitted += if self.kind == RequestKind::Discard {
                owner.discard(store, rest, token);
                rest.sectors
            } else {
                // Parts end on multiples of a segment, where a pool takes whole chunks without staging them.
                let to_boundary = SEGMENT_SECTORS - (first % u64::from(SEGMENT_SECTORS)) as u32;
                let part = SectorRange {
                    sectors: rest.sectors.min(to_boundary),
                    ..rest
                };
                let offset = self.sectors_submitted as usize * SECTOR;
                owner.write(store, part, token, |to| {
                    host.copy_from_guest(&self.buffers, offset, to)
                });
                part.sectors
            };
            if self.sectors_submitted == self.range.sectors {
                // The last part takes over the count for waiting.
                return true;
            }
            self.open_parts += 1;
            if !owner.can_accept() {
                return false;
            }
        }
    }
}
