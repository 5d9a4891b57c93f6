//! The follower: the replication engine on a board that holds a replica and does not run the guest.
//!
//! It decodes the owner's [records](super::record) into a request queue, and applies them to its disk in the owner's
//! order. A write is acknowledged as soon as it is in memory. The queue therefore outlives the stream that filled it,
//! and has to drain before the volumes are used for anything else.

use heapless::{Deque, Vec};

use super::fault::Fault;
use super::queue::{DiskState, ENTRIES, RequestQueue, SectorRange};
use super::record::{DIGEST, EXTENDED, HEAD, Record};
use super::repair::{accept, each_block, is_settled, verify};
use super::status::{Differing, Extension, FollowerHealth, FollowerStatus, SLICE, Slice, Tail};
use super::{BLOCK, Board, Damage, Operation, PEERS, Position, RING, ReplicaMetadata, Tag};
use crate::bulk::frame::{Body, MAX_REPLY, StreamId, StreamKey};
use crate::bulk::{Ack, Chunk, MAX_RING, ReceiveWindow, ReceiverStatus};
use crate::ids::{BoardId, Incarnation};
use crate::manifest::MAX_DISKS;
use crate::wire::codec::{Malformed, whole};

/// Whether board `own` may switch from the stream `newest` to the stream `name`. The new stream has to be addressed to
/// this board, and must not be a replay of an older one.
#[must_use]
pub fn may_follow(own: BoardId, name: StreamId, newest: Option<StreamId>) -> bool {
    name.id.is_addressed_to(own)
        && newest.is_none_or(|it| (name.epoch, name.id) > (it.epoch, it.id))
}

/// Within a long record, an ack is sent after this many frames.
const ACK_EVERY: u8 = 8;

/// What a queued request does.
#[derive(Clone, Copy, Debug)]
enum RequestKind {
    /// A write, of which `received` bytes have arrived.
    Write { received: usize },
    /// A flush of all earlier requests. It has a barrier number if it starts a [barrier](super::changes).
    Flush {
        number: u64,
        barrier_number: Option<u32>,
    },
    /// A comparison. In the ring buffer, the owner's digests follow the space for the sectors.
    Compare { number: u64 },
    /// A metadata write. It `counts` towards the status only if it came by the current stream.
    Mark {
        metadata: ReplicaMetadata,
        counts: bool,
    },
    /// A read of sectors that the owner needs for a repair.
    Fetch { number: u64 },
    /// A block that is to get this checksum. It is read only to keep its place among the writes.
    Lost { checksum: u32 },
}

/// The state of the replica, which outlives any one stream.
struct ReplicaState {
    queue: RequestQueue<RequestKind>,
    incarnation: Incarnation,
    /// The board that sends the current stream.
    owner: BoardId,
    /// The size of each volume, in sectors.
    sizes: Vec<u64, MAX_DISKS>,
    has_hello: bool,
    /// True while the newest write lacks some of its data. Once it is complete, the replica is at `next_position`.
    is_partial: bool,
    next_position: Option<Position>,
    position: Position,
    /// True if the disk has failed a write, which makes the replica unusable.
    has_failed: bool,
    was_resynced: bool,
    /// True between the metadata records that start and end a resync.
    is_resyncing: bool,
    /// The most recent writes (see [`Tail`]), valid if `has_tail`. No owner has more writes in flight than this holds.
    tail: Deque<SectorRange, ENTRIES>,
    has_tail: bool,
    metadata: ReplicaMetadata,
    status: FollowerStatus,
    /// The extension of the status, if the owner understands it.
    extension: Option<Extension>,
    /// The number of the last barrier that has begun in this stream.
    last_barrier_number: u32,
    /// The flush of the barrier whose checksums are being saved.
    saving: Option<u64>,
    /// True if the status has changed, or the owner has asked for it.
    is_status_due: bool,
    /// The unsent answer to a fetch: its number, and the data, which is empty if the block is damaged.
    fetched: Option<(u64, Vec<u8, BLOCK>)>,
}

/// Maintains the replica of a guest that runs on another board. `R` is the ring for chunks that arrive out of order.
pub struct Follower<R> {
    incoming: Option<ReceiveWindow<R>>,
    /// The number of frames received since the last ack.
    unacked_frames: u8,
    replica: ReplicaState,
}

impl<R: AsMut<[Chunk]>> Follower<R> {
    /// Creates the follower for volumes with these `sizes`, in sectors. `own` is this board's incarnation. The
    /// `position` is known only if this incarnation has followed or owned the replica before.
    #[must_use]
    pub fn new(
        own: Incarnation,
        sizes: &[u64],
        metadata: ReplicaMetadata,
        position: Position,
    ) -> Self {
        Self {
            incoming: None,
            unacked_frames: 0,
            replica: ReplicaState {
                queue: RequestQueue::new(),
                incarnation: own,
                owner: BoardId(0),
                sizes: sizes.iter().take(MAX_DISKS).copied().collect(),
                has_hello: false,
                is_partial: false,
                next_position: None,
                position,
                has_failed: false,
                was_resynced: false,
                is_resyncing: false,
                tail: Deque::new(),
                has_tail: false,
                metadata,
                status: FollowerStatus::new(FollowerHealth::Ready, position, metadata),
                extension: None,
                last_barrier_number: 0,
                saving: None,
                is_status_due: true,
                fetched: None,
            },
        }
    }

    /// Selects a deliberate fault, for the simulator.
    pub fn mutate(&mut self, fault: Fault) {
        self.replica.queue.fault = fault;
    }

    /// Switches to a new stream from `owner`. Complete writes from the previous stream still reach the disk.
    pub fn begin(&mut self, owner: BoardId, ring: R) {
        self.replica.owner = owner;
        self.incoming = Some(ReceiveWindow::new(ring));
        self.replica.begin();
    }

    /// Closes the stream. Complete writes still reach the disk.
    pub fn end(&mut self) {
        self.incoming = None;
        self.replica.begin();
    }

    /// Whether [`receive`](Self::receive) may be called: the queue has space for all records that one frame can
    /// release.
    #[must_use]
    pub fn can_accept(&self) -> bool {
        self.replica.queue.free_entries() > MAX_RING && self.replica.queue.used() <= RING / 2
    }

    /// Handles an authenticated frame from the owner.
    pub fn receive(&mut self, board: &mut impl Board, body: &Body<'_>) {
        let replica = &mut self.replica;
        if let Some(incoming) = &mut self.incoming {
            let before = incoming.ack(ReceiverStatus::Going);
            let taken = incoming.receive(body, |chunk| replica.receive(board, chunk));
            if taken.is_err() {
                (replica.status.standing, replica.is_status_due) =
                    (FollowerHealth::Malformed, true);
            }
            // The owner asks for the status by sending a duplicate.
            replica.is_status_due |= incoming.ack(ReceiverStatus::Going) == before;
            self.unacked_frames = self.unacked_frames.saturating_add(1);
        }
        self.poll(board);
    }

    /// Whether to answer now: the status is due, a record is complete, a chunk is missing, or enough frames have
    /// arrived.
    #[must_use]
    pub fn is_ack_due(&self) -> bool {
        let ack = self
            .incoming
            .as_ref()
            .map(|it| it.ack(ReceiverStatus::Going));
        let has_gap = ack.is_some_and(|ack| ack.beyond != 0);
        let is_due = !self.replica.is_partial || has_gap || self.unacked_frames >= ACK_EVERY;
        self.replica.is_status_due || self.unacked_frames > 0 && is_due
    }

    /// Returns the ack to send, and the status if that is due.
    pub fn take_ack(&mut self) -> Option<(Ack, Option<&FollowerStatus>)> {
        let ack = self.incoming.as_mut()?.ack(ReceiverStatus::Going);
        self.unacked_frames = 0;
        let is_status_due = core::mem::take(&mut self.replica.is_status_due);
        Some((ack, Some(&self.replica.status).filter(|_| is_status_due)))
    }

    /// Sends the owner whatever is due: fetched data, an ack, and the status.
    pub fn answer(&mut self, send: &mut dyn FnMut(&Body<'_>)) {
        self.send_fetched(send);
        let extension = self.replica.extension;
        if self.is_ack_due()
            && let Some((ack, status)) = self.take_ack()
        {
            send(&Body::Seen(ack));
            if let Some(status) = status {
                send(&Body::Word(
                    status.to_extended(extension, &mut [0; MAX_REPLY]),
                ));
            }
        }
    }

    /// Sends fetched data once. The owner asks again if it gets lost.
    pub fn send_fetched(&mut self, send: &mut dyn FnMut(&Body<'_>)) {
        let Some((number, bytes)) = &self.replica.fetched else {
            return;
        };
        let (slices, _) = bytes.as_chunks::<SLICE>();
        let mut buffer = [0; MAX_REPLY];
        // A block has far fewer than 256 slices.
        for index in 0..slices.len().max(1) as u8 {
            let (number, bytes) = (*number, slices.get(usize::from(index)));
            send(&Body::Word(
                Slice {
                    number,
                    index,
                    bytes,
                }
                .to_bytes(&mut buffer),
            ));
        }
        self.replica.fetched = None;
    }

    /// Submits the requests that are ready. Call it again when the disk's queue has space.
    pub fn poll(&mut self, board: &mut impl Board) {
        self.replica.poll(board);
    }

    /// Handles the completion of a disk request. `key` is the stream's, and is used for block digests.
    pub fn complete(&mut self, board: &mut impl Board, key: &StreamKey, tag: Tag, succeeded: bool) {
        self.replica.complete(board, key, tag, succeeded);
        self.poll(board);
    }

    /// Handles the loss of this board's disk: all its requests fail.
    pub fn lose_disk(&mut self) {
        self.replica.queue.fail();
        self.replica.fail();
    }

    /// Whether the disk has finished all received requests.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.replica.queue.is_empty()
    }

    /// The last write that this replica has received.
    #[must_use]
    pub fn position(&self) -> Position {
        self.replica.position
    }

    /// Whether the disk has failed a write, which makes the replica unusable.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.replica.has_failed
    }

    /// Whether a resync has completed since this follower was created.
    #[must_use]
    pub fn was_resynced(&self) -> bool {
        self.replica.was_resynced
    }

    /// Whether a stream is open, and its `Hello` has been accepted.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.incoming.is_some() && self.replica.has_hello
    }
}

impl ReplicaState {
    fn begin(&mut self) {
        // An interrupted resync may have removed ranges from the tail without repairing them.
        self.has_tail &= !self.is_resyncing;
        (self.has_hello, self.is_resyncing, self.fetched) = (false, false, None);
        (self.extension, self.last_barrier_number, self.saving) = (None, 0, None);
        if core::mem::take(&mut self.is_partial)
            && let Some(entry) = self.queue.iter_mut().last()
        {
            // The incomplete write is dropped, so the replica's position becomes unknown.
            entry.disk = DiskState::Done;
            // A repair has no position, so dropping it changes nothing.
            if self.next_position.take().is_some() {
                self.position = Position::UNKNOWN;
            }
        }
        for entry in self.queue.iter_mut() {
            // Requests from the previous stream must not show up in the new stream's status.
            match &mut entry.part {
                RequestKind::Flush {
                    number,
                    barrier_number,
                } => (*number, *barrier_number) = (0, None),
                RequestKind::Compare { number } | RequestKind::Fetch { number } => *number = 0,
                RequestKind::Mark { counts, .. } => *counts = false,
                RequestKind::Write { .. } | RequestKind::Lost { .. } => {}
            }
        }
        let standing = match self.has_failed {
            true => FollowerHealth::DiskFailed,
            false => FollowerHealth::Ready,
        };
        self.status = FollowerStatus::new(standing, self.position, self.metadata);
        self.report_tail();
        self.is_status_due = true;
    }

    fn report_tail(&mut self) {
        self.status.tail = match self.tail.front() {
            _ if !self.has_tail => Tail::Unknown,
            Some(run) => Tail::Next(*run),
            None => Tail::Empty,
        };
    }

    /// Decodes the next chunk, which either starts a record or continues a write.
    fn receive(&mut self, board: &mut impl Board, chunk: &[u8]) -> Result<(), Malformed> {
        if self.status.standing != FollowerHealth::Ready {
            return Ok(());
        }
        if self.is_partial {
            return self.fill(board, chunk);
        }
        let (head, payload) = chunk.split_at_checked(HEAD).ok_or(Malformed::Short)?;
        let record = Record::from_bytes(head)?;
        let is_whole = payload.len() == record.payload();
        if !is_whole && !matches!(record, Record::Write { .. }) {
            return Err(Malformed::Short);
        }
        if !self.has_hello {
            let Record::Hello { incarnation, .. } = record else {
                return Err(Malformed::Range);
            };
            // Tracking of what the owner's disk may lack starts over with each stream.
            board.changes().follow(self.owner);
            let intents = board
                .intents()
                .filter(|_| Record::extension(head) == EXTENDED);
            self.extension = intents.map(|it| Extension {
                barrier_number: it.barrier_number(),
                saved: 0,
            });
            return self.on_hello(incarnation, payload);
        }
        match record {
            Record::Hello { .. } => Err(Malformed::Range),
            Record::Write { run, position } => {
                self.push(run, run.bytes(), RequestKind::Write { received: 0 })?;
                board.changes().note(&run);
                if let Some(intents) = board.intents() {
                    intents.expect_write(&run);
                }
                // A resyncing replica needs no tail: it joins the set only when all members have what it has.
                if position.is_some() && !self.is_resyncing {
                    if self.tail.is_full() {
                        self.tail.pop_front();
                    }
                    self.tail.extend([run]);
                }
                (self.is_partial, self.next_position) = (true, position);
                self.fill(board, payload)
            }
            Record::Flush {
                number,
                position,
                turns: barriers,
            } => {
                let barrier_number = barriers.then(|| Record::extension(head));
                self.push(
                    SectorRange::NONE,
                    0,
                    RequestKind::Flush {
                        number,
                        barrier_number,
                    },
                )?;
                if let Some(barrier_number) = barrier_number {
                    self.on_barrier(board, barrier_number);
                }
                self.has_tail |= !self.is_resyncing;
                self.position = position;
                Ok(())
            }
            Record::Compare { number, run } => {
                let bytes = run.bytes() + payload.len();
                let at = self.push(run, bytes, RequestKind::Compare { number })?;
                let digests = board.memory(at + run.bytes(), payload.len());
                digests.copy_from_slice(payload);
                if self.is_resyncing {
                    while self.tail.front() == Some(&run) {
                        self.tail.pop_front();
                    }
                    self.report_tail();
                }
                Ok(())
            }
            Record::Fetch { number, run } => {
                self.push(run, run.bytes(), RequestKind::Fetch { number })?;
                Ok(())
            }
            Record::Lost { run, checksum } => {
                self.push(run, run.bytes(), RequestKind::Lost { checksum })?;
                board.changes().note(&run);
                Ok(())
            }
            Record::Settle { is_whole } => {
                if let Some(intents) = board.intents() {
                    intents.settle(is_whole);
                }
                Ok(())
            }
            Record::Mark => {
                let metadata: ReplicaMetadata = whole(payload)?;
                self.push(
                    SectorRange::NONE,
                    0,
                    RequestKind::Mark {
                        metadata,
                        counts: true,
                    },
                )?;
                if self.is_resyncing {
                    self.tail.clear();
                }
                self.is_resyncing = metadata.name == 0;
                Ok(())
            }
        }
    }

    /// A barrier begins, so the one before has ended on the disks of all members.
    fn on_barrier(&mut self, board: &mut impl Board, barrier_number: u32) {
        let ended = core::mem::replace(&mut self.last_barrier_number, barrier_number);
        board.changes().on_barrier();
        (0..PEERS).for_each(|at| board.changes().expect_barrier_number(at, ended));
        self.saving = None;
        if let Some(intents) = board.intents() {
            intents.begin_barrier();
        }
    }

    fn on_hello(&mut self, incarnation: Incarnation, payload: &[u8]) -> Result<(), Malformed> {
        if incarnation != self.incarnation {
            return Err(Malformed::Range);
        }
        let (its, _) = payload.as_chunks::<{ size_of::<u64>() }>();
        let fits = its.len() == self.sizes.len()
            && (its.iter().zip(&self.sizes)).all(|(its, own)| u64::from_le_bytes(*its) <= *own);
        if !fits {
            self.status.standing = FollowerHealth::NoVolumes;
        }
        self.has_hello = true;
        Ok(())
    }

    fn push(
        &mut self,
        run: SectorRange,
        bytes: usize,
        part: RequestKind,
    ) -> Result<usize, Malformed> {
        let is_within = run.sectors == 0 || run.is_within(&self.sizes);
        let entry = is_within.then(|| self.queue.push(run, bytes, part));
        let entry = entry.flatten().ok_or(Malformed::Range)?;
        Ok(entry.at)
    }

    /// Appends data to the newest write.
    fn fill(&mut self, board: &mut impl Board, bytes: &[u8]) -> Result<(), Malformed> {
        let entry = self.queue.iter_mut().last().ok_or(Malformed::Range)?;
        let RequestKind::Write { received } = &mut entry.part else {
            return Err(Malformed::Range);
        };
        if *received + bytes.len() > entry.run.bytes() {
            return Err(Malformed::Long);
        }
        let buffer = board.memory(entry.at + *received, bytes.len());
        buffer.copy_from_slice(bytes);
        *received += bytes.len();
        self.is_partial = *received < entry.run.bytes();
        if !self.is_partial
            && let Some(position) = self.next_position.take()
        {
            self.position = position;
        }
        Ok(())
    }

    fn poll(&mut self, board: &mut impl Board) {
        let operation = |entry: &super::queue::Entry<RequestKind>| match entry.part {
            RequestKind::Write { received } => {
                (received == entry.run.bytes()).then_some(Operation::Write)
            }
            RequestKind::Compare { .. } | RequestKind::Fetch { .. } | RequestKind::Lost { .. } => {
                Some(Operation::Read)
            }
            RequestKind::Flush { .. } | RequestKind::Mark { .. } => None,
        };
        self.queue.submit(board, operation, |_| false);
        for entry in self.queue.iter_mut() {
            if entry.disk == DiskState::Waits {
                let begun = match entry.part {
                    RequestKind::Flush { .. } => board.flush(entry.tag()),
                    RequestKind::Mark { metadata, .. } => board.write_mark(entry.tag(), &metadata),
                    _ => false,
                };
                if begun {
                    entry.disk = DiskState::Underway;
                }
            }
            if !entry.is_settled() {
                break;
            }
        }
        self.queue.release(super::queue::Entry::is_settled);
        let is_saved = |_: &mut u64| board.intents().is_some_and(|it| it.is_barrier_done());
        if let (Some(flush), Some(extension)) = (self.saving.take_if(is_saved), &mut self.extension)
        {
            (extension.saved, self.is_status_due) = (flush, true);
        }
        let has_failed = |_: &mut u64| board.intents().is_some_and(|it| it.has_barrier_failed());
        if self.saving.take_if(has_failed).is_some() {
            self.is_status_due = true;
            self.fail();
        }
    }

    /// Marks the replica as unusable until it is resynced. Queued flushes and metadata writes are dropped, since they
    /// would vouch for incomplete data.
    fn fail(&mut self) {
        (self.status.standing, self.has_failed) = (FollowerHealth::DiskFailed, true);
        (self.position, self.metadata) = (Position::UNKNOWN, ReplicaMetadata::NONE);
        for entry in self.queue.iter_mut() {
            if let RequestKind::Flush { .. } | RequestKind::Mark { .. } = entry.part
                && entry.disk == DiskState::Waits
            {
                entry.disk = DiskState::Done;
            }
        }
    }

    fn complete(&mut self, board: &mut impl Board, key: &StreamKey, tag: Tag, succeeded: bool) {
        let Some(entry) = self.queue.complete(tag, succeeded) else {
            return;
        };
        self.is_status_due |= !matches!(entry.part, RequestKind::Write { .. });
        let is_read = matches!(
            entry.part,
            RequestKind::Compare { .. } | RequestKind::Fetch { .. } | RequestKind::Lost { .. }
        );
        if !succeeded && !is_read || self.has_failed {
            self.is_status_due = true;
            return self.fail();
        }
        let (run, at) = (entry.run, entry.at);
        // If a checksum is not in memory yet, the read is queued again. The disk accepts it once the checksum is
        // loaded.
        match entry.part {
            RequestKind::Write { .. } => {}
            RequestKind::Flush {
                number,
                barrier_number,
            } => {
                self.status.flushed = self.status.flushed.max(number);
                if let Some((barrier_number, intents)) = barrier_number.zip(board.intents()) {
                    intents.flushed(barrier_number);
                    self.saving = Some(number);
                }
            }
            RequestKind::Lost { checksum } => match board.set_checksum(run, checksum) {
                true => board.report(run, Damage::Found),
                false => entry.disk = DiskState::Waits,
            },
            RequestKind::Mark { metadata, counts } => {
                self.status.marked = self.status.marked.saturating_add(counts.into());
                // A replica has no identity during a resync, so getting one marks the end.
                self.was_resynced |= self.metadata.name == 0 && metadata.name != 0;
                self.metadata = metadata;
            }
            RequestKind::Compare { number: 0 } | RequestKind::Fetch { number: 0 } => {}
            RequestKind::Fetch { number } => {
                let Some(damaged) = damaged_blocks(board, run, at, succeeded) else {
                    entry.disk = DiskState::Waits;
                    return;
                };
                let read = board.memory(at, if damaged == 0 { run.bytes() } else { 0 });
                self.fetched = Vec::from_slice(read).ok().map(|bytes| (number, bytes));
            }
            RequestKind::Compare { number } => {
                // Unreadable blocks count as different, so that the owner rewrites them.
                let differ = match succeeded {
                    true => differing_blocks(board, key, run, at),
                    false => run.all_blocks(),
                };
                // Only bytes on which both copies agree get new checksums. The rest gets them when it is written.
                if !accept(board, run, at, run.all_blocks() & !differ) {
                    entry.disk = DiskState::Waits;
                    return;
                }
                if differ != 0 && succeeded {
                    let damaged = damaged_blocks(board, run, at, succeeded).unwrap_or(0);
                    each_block(damaged).for_each(|it| board.report(run.block(it), Damage::Found));
                }
                // No more comparisons are in flight than results are kept, so the owner has seen the oldest one.
                self.status.compared.rotate_right(1);
                self.status.compared[0] = Differing {
                    number,
                    blocks: differ,
                };
            }
        }
    }
}

/// The blocks at offset `at` that do not match the owner's digests, which follow them in the ring buffer.
fn differing_blocks(board: &mut impl Board, key: &StreamKey, run: SectorRange, at: usize) -> u16 {
    let read = run.bytes();
    let all = &*board.memory(at, read + read.div_ceil(BLOCK) * DIGEST);
    let (blocks, digests) = all.split_at(read);
    let (digests, _) = digests.as_chunks::<DIGEST>();
    let mut differ = 0;
    for (index, (block, its)) in blocks.chunks(BLOCK).zip(digests).enumerate() {
        differ |= u16::from(key.digest(block) != u64::from_le_bytes(*its)) << index;
    }
    differ
}

/// The blocks that were not read, or fail settled checksums. None: the checksums are not in memory yet.
fn damaged_blocks(
    board: &mut impl Board,
    run: SectorRange,
    at: usize,
    is_read: bool,
) -> Option<u16> {
    match (is_read, is_settled(board, &run)) {
        (false, _) => Some(run.all_blocks()),
        (true, false) => Some(0),
        (true, true) => verify(board, run, at).map(|it| it.wrong),
    }
}
