//! What a guest's devices want of its replicated volumes, until they have it.

mod reading;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use cluster_proto::bulk::Chunk;
use cluster_proto::manifest::MAX_DISKS;
use cluster_proto::replication::order::Run;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::{Board, PIECE, SECTOR};
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::{MAX_PIECES, Operation, Piece, Refused, Tag};
use el2_hyp::gate::Cleared;
use el2_hyp::volume::Sector;

use super::Device;
use crate::guests;
use crate::protection::traffic;
use reading::Reading;

/// Requests of one guest at once, at most.
const MAX_REQUESTS: usize = MAX_DISKS * IN_FLIGHT;
const _: () = assert!(MAX_REQUESTS <= u64::BITS as usize);

/// Slots and tags of requests that have ended, and whether that was well.
pub type Answers = heapless::Vec<(usize, Tag, bool), MAX_REQUESTS>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Flush,
}

/// Where the bytes of a request are. On the heap, since a request would take long to move with them.
type Pieces = Box<heapless::Vec<Piece, MAX_PIECES>>;

struct Request {
    device: Device,
    tag: Tag,
    kind: Kind,
    run: Run,
    /// Where on the disk it begins.
    at: Sector,
    pieces: Pieces,
    /// Sectors that were taken over.
    taken: u32,
    /// Parts that have not been answered. Of a read that is one, while the disk has it.
    parts: u32,
    has_failed: bool,
    /// The checkpoint for which a write waits. That has it as in flight, so the volumes are never ahead of the memory from which the guest may go on.
    checkpoint: u64,
    reading: Reading,
}

/// The requests, the oldest first.
pub struct Requests {
    /// Room for each. It is made where it stays, and nothing is allocated later.
    places: Box<[Option<Request>]>,
    /// The places of those that are there, in their order.
    order: heapless::Vec<u8, MAX_REQUESTS>,
    /// For each place that is free.
    spare: Vec<Pieces>,
}

impl Requests {
    /// For so many devices.
    pub fn new(devices: usize) -> Self {
        let places = devices.min(MAX_DISKS) * IN_FLIGHT;
        Self {
            places: (0..places).map(|_| None).collect(),
            order: heapless::Vec::new(),
            spare: (0..places).map(|_| Box::default()).collect(),
        }
    }

    pub fn room(&self) -> usize {
        self.places.len() - self.order.len()
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    fn put(
        &mut self,
        (device, tag, kind): (Device, Tag, Kind),
        (run, at, pieces): (Run, Sector, &[Piece]),
        checkpoint: u64,
    ) -> Result<(), Refused> {
        let place = self.places.iter().position(Option::is_none);
        let place = place
            .filter(|_| pieces.len() <= MAX_PIECES)
            .ok_or(Refused)?;
        let mut own = self.spare.pop().ok_or(Refused)?;
        own.clear();
        own.extend(pieces.iter().copied());
        self.places[place] = Some(Request {
            device,
            tag,
            kind,
            run,
            at,
            pieces: own,
            taken: 0,
            parts: 0,
            has_failed: false,
            checkpoint,
            reading: Reading::First,
        });
        // There are as many places as that holds, and less than 256.
        self.order.push(place as u8).map_err(|_| Refused)
    }

    /// Takes a transfer.
    pub fn transfer(
        &mut self,
        device: Device,
        (tag, operation, at): (Tag, Operation, Sector),
        run: Run,
        pieces: &[Piece],
    ) -> Result<(), Refused> {
        let checkpoint = guests::gate(device.guest).awaited();
        if checkpoint != 0 && operation == Operation::Write {
            traffic::note_waiting(device.guest);
        }
        let kind = match operation {
            Operation::Read => Kind::Read,
            Operation::Write => Kind::Write,
        };
        self.put((device, tag, kind), (run, at, pieces), checkpoint)
    }

    /// Takes a wish to flush.
    pub fn flush(&mut self, device: Device, tag: Tag) -> Result<(), Refused> {
        self.put((device, tag, Kind::Flush), (Run::NONE, Sector(0), &[]), 0)
    }

    /// Gives the owner what it takes now. Writes and flushes keep their order, but that a flush, which is for writes that were answered, waits for no checkpoint. Reads go to the disk when nobody writes there, and writes wait for reads: what the guest finds is what
    /// other replicas have, too.
    pub fn poll<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        (set, owner): (usize, &mut Owner<R>),
        board: &mut impl Board,
        answers: &mut Answers,
    ) {
        let mut is_held = false;
        // Places of reads that have ended, and of those that have failed.
        let (mut ended, mut failed) = (0_u64, 0_u64);
        for at in 0..self.order.len() {
            let place = self.order[at];
            let is_read = self.is_read(place);
            let Some(request) = &mut self.places[usize::from(place)] else {
                continue;
            };
            match request.kind {
                Kind::Read if request.parts > 0 => {
                    let well = request.go_on_reading(u32::from(place), owner);
                    ended |= u64::from(well.is_some()) << place;
                    failed |= u64::from(well == Some(false)) << place;
                }
                Kind::Read => {
                    let may = owner.has_room() && !owner.is_written(&request.run);
                    request.parts = u32::from(may && request.read(set, place));
                }
                Kind::Write if request.taken >= request.run.sectors => {}
                Kind::Write => {
                    let gate = guests::gate(request.device.guest);
                    let Some(cleared) = gate.clear_before(request.checkpoint) else {
                        continue;
                    };
                    is_held |= is_read;
                    while !is_held && request.taken < request.run.sectors {
                        is_held = !owner.has_room();
                        if !is_held {
                            request.write(u32::from(place), owner, board, &cleared);
                        }
                    }
                }
                Kind::Flush if request.taken == 0 && !is_held => {
                    is_held = !owner.has_room();
                    if !is_held {
                        owner.flush(u32::from(place));
                        (request.taken, request.parts) = (1, 1);
                    }
                }
                Kind::Flush => {}
            }
        }
        while ended != 0 {
            let place = ended.trailing_zeros();
            ended &= ended - 1;
            self.end_read(place, failed >> place & 1 == 0, answers);
            if is_held {
                // A write may have waited for it.
                super::go_on();
            }
        }
        while let Some((token, well)) = owner.next_done() {
            self.answer(token, well, answers);
        }
        owner.finish_reads(board, |place, outcome| {
            if let Some(Some(request)) = self.places.get_mut(place as usize) {
                request.take_block(outcome);
            }
        });
    }

    /// Whether the request of a place has yet to write what the disk reads.
    fn is_read(&self, place: u8) -> bool {
        let get = |place: &u8| self.places[usize::from(*place)].as_ref();
        let waits = |it: &&Request| it.kind == Kind::Write && it.taken < it.run.sectors;
        let reads = |it: &&Request| it.kind == Kind::Read && it.parts > 0;
        get(&place).filter(waits).is_some_and(|write| {
            let mut reads = self.order.iter().filter_map(get).filter(reads);
            reads.any(|it| it.run.overlaps(&write.run))
        })
    }

    /// The disk has read what the request of a place wants.
    pub fn has_read(&mut self, place: u32, well: bool, answers: &mut Answers) {
        match self.places.get_mut(place as usize) {
            // Of a guest that is gone nobody wants it any more.
            Some(Some(request)) if !request.has_failed => request.has_read(well),
            _ => self.end_read(place, well, answers),
        }
    }

    fn end_read(&mut self, place: u32, well: bool, answers: &mut Answers) {
        if let Some(Some(request)) = self.places.get_mut(place as usize) {
            request.taken = request.run.sectors;
        }
        self.answer(place, well, answers);
    }

    /// The owner is gone, and does not answer what reads have asked it. They ask the next one.
    pub fn lose_owner(&mut self) {
        self.places.iter_mut().flatten().for_each(Request::ask_anew);
    }

    /// Nobody waits for an answer any more, and nothing is under way.
    pub fn clear(&mut self) {
        let requests = self.places.iter_mut().filter_map(Option::take);
        self.spare.extend(requests.map(|it| it.pieces));
        self.order.clear();
    }

    /// A part of a request has ended.
    fn answer(&mut self, token: u32, well: bool, answers: &mut Answers) {
        let place = self.places.get_mut(token as usize);
        let Some(request) = place.and_then(Option::as_mut) else {
            return;
        };
        request.parts = request.parts.saturating_sub(1);
        request.has_failed |= !well;
        if request.parts == 0 && request.taken >= request.run.sectors {
            let at = self.order.iter().position(|it| u32::from(*it) == token);
            self.end(at.unwrap_or(0), answers);
        }
    }

    fn end(&mut self, at: usize, answers: &mut Answers) {
        let place = usize::from(self.order.remove(at));
        if let Some(request) = self.places[place].take() {
            let answer = (request.device.slot, request.tag, !request.has_failed);
            // There are no more answers than requests.
            let _ = answers.push(answer);
            self.spare.push(request.pieces);
        }
    }

    /// The guest is gone: what nobody has taken over fails. Without an owner that is all but what the disk reads.
    pub fn fail_rest(&mut self, has_owner: bool, answers: &mut Answers) {
        let mut at = 0;
        while let Some(&place) = self.order.get(at) {
            let request = self.places[usize::from(place)].as_mut();
            match request {
                Some(request) if request.is_in_flight(has_owner) => {
                    (request.taken, request.has_failed) = (u32::MAX, true);
                    at += 1;
                }
                Some(request) => {
                    request.has_failed = true;
                    self.end(at, answers);
                }
                None => at += 1,
            }
        }
    }
}

impl Request {
    /// Whether an answer is to come: of the disk, or of an owner if there is one.
    fn is_in_flight(&self, has_owner: bool) -> bool {
        let is_read = self.reading == Reading::First;
        self.parts > 0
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
        let sectors = (self.run.sectors - self.taken).min((PIECE / SECTOR) as u32);
        let run = Run {
            volume: self.run.volume,
            first: self.run.first + u64::from(self.taken),
            sectors,
        };
        let from = self.taken as usize * SECTOR;
        owner.write(board, run, token, |to| copy_out(&self.pieces, from, to));
        self.taken += sectors;
        self.parts += 1;
    }
}

/// Calls `body` with the address of each part of the pieces that lies within so many bytes from byte `from` on, and with which of these bytes it is.
fn each_part(
    pieces: &[Piece],
    mut from: usize,
    length: usize,
    mut body: impl FnMut(*mut u8, Range<usize>),
) {
    let mut done = 0;
    for piece in pieces {
        let bytes = piece.bytes as usize;
        if from >= bytes {
            from -= bytes;
            continue;
        }
        let end = length.min(done + bytes - from);
        body((piece.address.0 as usize + from) as *mut u8, done..end);
        (done, from) = (end, 0);
        if done == length {
            return;
        }
    }
}

/// Copies what the pieces of a request have from byte `from` on.
fn copy_out(pieces: &[Piece], from: usize, to: &mut [u8]) {
    each_part(pieces, from, to.len(), |source, part| {
        let part = &mut to[part];
        // SAFETY: the pieces are memory of a guest whose request is in flight, so it stays the guest's, and no reference to it exists. What the guest writes there meanwhile garbles
        // its own data.
        unsafe { core::ptr::copy_nonoverlapping(source, part.as_mut_ptr(), part.len()) };
    });
}

/// Copies to the pieces of a read from byte `from` on.
fn copy_in(pieces: &[Piece], from: usize, bytes: &[u8]) {
    each_part(pieces, from, bytes.len(), |target, part| {
        let part = &bytes[part];
        // SAFETY: as above. They count as written when the request ends, as if the disk had done this.
        unsafe { core::ptr::copy_nonoverlapping(part.as_ptr(), target, part.len()) };
    });
}
