//! The board that has a replica and does not run the guest: it writes what the owner sends, in the owner's order.
//!
//! What has come and is not on the disk yet outlives the stream that brought it, and is written before anything else is
//! done with the volumes.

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

/// Whether the board `own`, which has heard `newest` last, may take the stream `name` in its place: that is meant for
/// it, and no older one that somebody sends again.
#[must_use]
pub fn may_follow(own: BoardId, name: StreamId, newest: Option<StreamId>) -> bool {
    name.id.is_addressed_to(own)
        && newest.is_none_or(|it| (name.epoch, name.id) > (it.epoch, it.id))
}

/// Frames of one record after which the owner is told what has come.
const ACK_EVERY: u8 = 8;

/// What an entry of the order is.
#[derive(Clone, Copy, Debug)]
enum RequestKind {
    /// Sectors to be written, of which so many bytes have come.
    Write { received: usize },
    /// Everything before is to be made durable. If that begins a turn, it has the turn's number.
    Flush {
        number: u64,
        barrier_number: Option<u32>,
    },
    /// Sectors to be compared. The digests lie behind the room for them.
    Compare { number: u64 },
    /// What the disk is to say; whether the owner counts it, since it came by the present stream.
    Mark {
        metadata: ReplicaMetadata,
        counts: bool,
    },
    /// Sectors to be read for the owner.
    Fetch { number: u64 },
    /// A block that is to get this checksum. It is read only to keep its place among the writes.
    Lost { checksum: u32 },
}

/// The replica, without the stream.
struct ReplicaState {
    queue: RequestQueue<RequestKind>,
    incarnation: Incarnation,
    /// Whose stream it is.
    owner: BoardId,
    /// The sectors of each volume.
    sizes: Vec<u64, MAX_DISKS>,
    has_hello: bool,
    /// The newest entry lacks some of its bytes; where the replica stands when it has them.
    is_partial: bool,
    next_position: Option<Position>,
    position: Position,
    /// The disk has not written something: the replica is of no use any more.
    has_failed: bool,
    was_resynced: bool,
    /// It is being brought up to date, by what has come.
    is_resyncing: bool,
    /// Its [`Tail`], and whether that is whole. An owner has no more writes under way than that holds.
    tail: Deque<SectorRange, ENTRIES>,
    has_tail: bool,
    metadata: ReplicaMetadata,
    status: FollowerStatus,
    /// What follows the word, if the owner understands it.
    extension: Option<Extension>,
    /// The number of the last turn that has begun in this stream.
    last_barrier_number: u32,
    /// The flush of the turn whose checksums are being saved.
    saving: Option<u64>,
    /// The owner is to be told the word again: it has changed, or the owner asks.
    is_status_due: bool,
    /// What was read for the owner and is not sent yet: the number of its question, and the bytes; none of them if the
    /// disk has failed to.
    fetched: Option<(u64, Vec<u8, BLOCK>)>,
}

/// A board's replica of the volumes of a guest that runs elsewhere. `R` keeps chunks that came before their turn.
pub struct Follower<R> {
    incoming: Option<ReceiveWindow<R>>,
    /// Frames that have come since the owner was told last.
    unacked_frames: u8,
    replica: ReplicaState,
}

impl<R: AsMut<[Chunk]>> Follower<R> {
    /// The replica on a disk whose volumes have these sectors, and which says `metadata`, in the life `own` of its
    /// board. Where it stands is known if it was followed or owned before.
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

    /// Which deliberate fault to make.
    pub fn mutate(&mut self, fault: Fault) {
        self.replica.queue.fault = fault;
    }

    /// Another stream begins, of the board `owner`, whose chunks `ring` keeps; what the one before brought is written
    /// all the same.
    pub fn begin(&mut self, owner: BoardId, ring: R) {
        self.replica.owner = owner;
        self.incoming = Some(ReceiveWindow::new(ring));
        self.replica.begin();
    }

    /// Nothing more comes.
    pub fn end(&mut self) {
        self.incoming = None;
        self.replica.begin();
    }

    /// Whether a frame may be [taken](Self::receive) now: all that it may complete finds room.
    #[must_use]
    pub fn can_accept(&self) -> bool {
        self.replica.queue.free_entries() > MAX_RING && self.replica.queue.used() <= RING / 2
    }

    /// A frame has come.
    pub fn receive(&mut self, board: &mut impl Board, body: &Body<'_>) {
        let replica = &mut self.replica;
        if let Some(incoming) = &mut self.incoming {
            let before = incoming.ack(ReceiverStatus::Going);
            let taken = incoming.receive(body, |chunk| replica.receive(board, chunk));
            if taken.is_err() {
                (replica.status.standing, replica.is_status_due) =
                    (FollowerHealth::Malformed, true);
            }
            // What has come before is sent again by one who waits for a word.
            replica.is_status_due |= incoming.ack(ReceiverStatus::Going) == before;
            self.unacked_frames = self.unacked_frames.saturating_add(1);
        }
        self.poll(board);
    }

    /// Whether the owner is to be told something now: a record is whole, a chunk lacks, or it has waited for long
    /// enough.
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

    /// What the owner is told: which chunks have come, and the rest if that is news.
    pub fn take_ack(&mut self) -> Option<(Ack, Option<&FollowerStatus>)> {
        let ack = self.incoming.as_mut()?.ack(ReceiverStatus::Going);
        self.unacked_frames = 0;
        let is_status_due = core::mem::take(&mut self.replica.is_status_due);
        Some((ack, Some(&self.replica.status).filter(|_| is_status_due)))
    }

    /// Sends the owner all that is due: what was read for it, which chunks have come, and the word with its extension.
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

    /// Sends what was read for the owner, once.
    pub fn send_fetched(&mut self, send: &mut dyn FnMut(&Body<'_>)) {
        let Some((number, bytes)) = &self.replica.fetched else {
            return;
        };
        let (slices, _) = bytes.as_chunks::<SLICE>();
        let mut buffer = [0; MAX_REPLY];
        // A block has few.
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

    /// Gives the disk what it may have. To be called again when that has room.
    pub fn poll(&mut self, board: &mut impl Board) {
        self.replica.poll(board);
    }

    /// The disk is done with a request. `key` is the stream's.
    pub fn complete(&mut self, board: &mut impl Board, key: &StreamKey, tag: Tag, succeeded: bool) {
        self.replica.complete(board, key, tag, succeeded);
        self.poll(board);
    }

    /// The disk does nothing any more: what it had has failed.
    pub fn lose_disk(&mut self) {
        self.replica.queue.fail();
        self.replica.fail();
    }

    /// Whether the disk has everything that has come.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.replica.queue.is_empty()
    }

    /// Which write it has last.
    #[must_use]
    pub fn position(&self) -> Position {
        self.replica.position
    }

    /// Whether the disk has failed to write something, so that the replica is of no use any more.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.replica.has_failed
    }

    /// Whether it has been brought up to date as a whole since it is one.
    #[must_use]
    pub fn was_resynced(&self) -> bool {
        self.replica.was_resynced
    }

    /// Whether the owner has been let in.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.incoming.is_some() && self.replica.has_hello
    }
}

impl ReplicaState {
    fn begin(&mut self) {
        // What has left the tail may not have been mended.
        self.has_tail &= !self.is_resyncing;
        (self.has_hello, self.is_resyncing, self.fetched) = (false, false, None);
        (self.extension, self.last_barrier_number, self.saving) = (None, 0, None);
        if core::mem::take(&mut self.is_partial)
            && let Some(entry) = self.queue.iter_mut().last()
        {
            // It is not to be written, and this replica has not got what it stands for.
            entry.disk = DiskState::Done;
            // A block that was to be mended stands for nothing.
            if self.next_position.take().is_some() {
                self.position = Position::UNKNOWN;
            }
        }
        for entry in self.queue.iter_mut() {
            // Nobody waits for the answer any more.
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

    /// Takes the next chunk of the stream.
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
            // What is known of the owner's disk begins with this stream.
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
                // One that is brought up to date joins the set only when all members have what it has.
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

    /// A turn begins, so the one before has ended on the disks of all members.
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

    /// Takes more of the newest entry's bytes.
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

    /// The replica lacks something: it is none until it has been brought up to date, whoever asks. Nothing that comes
    /// behind makes it durable or gives it a name.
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
        // Where the checksums have no room now, the entry is read again: the disk takes it when they have.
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
                // While it is compared it has no name.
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
                // What the disk cannot read may be written anew.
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
                // There are no more comparisons at once than answers that are kept: of the one that was given first the
                // owner has heard.
                self.status.compared.rotate_right(1);
                self.status.compared[0] = Differing {
                    number,
                    blocks: differ,
                };
            }
        }
    }
}

/// The blocks at `at` whose digests are not those that the owner sent, which lie behind them.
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
