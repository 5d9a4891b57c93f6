//! The board that has a replica and does not run the guest: it writes what the owner sends, in the owner's order.
//!
//! What has come and is not on the disk yet outlives the stream that brought it, and is written before anything else is done with the volumes.

use heapless::{Deque, Vec};

use super::fault::Fault;
use super::order::{ENTRIES, OnDisk, Order, Run};
use super::record::{DIGEST, EXTENDED, HEAD, Record};
use super::repair::{accept, each_block, is_settled, verify};
use super::word::{Differing, Extension, SLICE, Slice, Standing, Tail, Word};
use super::{BLOCK, Board, Damage, Mark, Operation, PEERS, Position, RING, Tag};
use crate::bulk::frame::{Body, MAX_REPLY, StreamId, StreamKey};
use crate::bulk::{Ack, Chunk, MAX_RING, ReceiveWindow, ReceiverStatus};
use crate::ids::{BoardId, Incarnation};
use crate::manifest::MAX_DISKS;
use crate::wire::codec::{Malformed, whole};

/// Whether the board `own`, which has heard `newest` last, may take the stream `name` in its place: that is meant for it, and no older one that somebody sends again.
#[must_use]
pub fn may_follow(own: BoardId, name: StreamId, newest: Option<StreamId>) -> bool {
    name.id.is_addressed_to(own)
        && newest.is_none_or(|it| (name.epoch, name.id) > (it.epoch, it.id))
}

/// Frames of one record after which the owner is told what has come.
const TELLS_AFTER: u8 = 8;

/// What an entry of the order is.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// Sectors to be written, of which so many bytes have come.
    Write { come: usize },
    /// Everything before is to be made durable. If that begins a turn, it has the turn's number.
    Flush {
        number: u64,
        turn_number: Option<u32>,
    },
    /// Sectors to be compared. The digests lie behind the room for them.
    Compare { number: u64 },
    /// What the disk is to say; whether the owner counts it, since it came by the present stream.
    Mark { mark: Mark, counts: bool },
    /// Sectors to be read for the owner.
    Fetch { number: u64 },
    /// A block that is to get this checksum. It is read only to keep its place among the writes.
    Lost { checksum: u32 },
}

/// The replica, without the stream.
struct Desk {
    order: Order<Part>,
    own: Incarnation,
    /// Whose stream it is.
    owner: BoardId,
    /// The sectors of each volume.
    sizes: Vec<u64, MAX_DISKS>,
    greeted: bool,
    /// The newest entry lacks some of its bytes; where the replica stands when it has them.
    is_short: bool,
    next: Option<Position>,
    position: Position,
    /// The disk has not written something: the replica is of no use any more.
    has_failed: bool,
    is_renewed: bool,
    /// It is being brought up to date, by what has come.
    is_swept: bool,
    /// Its [`Tail`], and whether that is whole. An owner has no more writes under way than that holds.
    tail: Deque<Run, ENTRIES>,
    has_tail: bool,
    mark: Mark,
    word: Word,
    /// What follows the word, if the owner understands it.
    extension: Option<Extension>,
    /// The number of the last turn that has begun in this stream.
    last_turn_number: u32,
    /// The flush of the turn whose checksums are being saved.
    saving: Option<u64>,
    /// The owner is to be told the word again: it has changed, or the owner asks.
    tells: bool,
    /// What was read for the owner and is not sent yet: the number of its question, and the bytes; none of them if the disk has failed to.
    fetched: Option<(u64, Vec<u8, BLOCK>)>,
}

/// A board's replica of the volumes of a guest that runs elsewhere. `R` keeps chunks that came before their turn.
pub struct Follower<R> {
    incoming: Option<ReceiveWindow<R>>,
    /// Frames that have come since the owner was told last.
    untold: u8,
    desk: Desk,
}

impl<R: AsMut<[Chunk]>> Follower<R> {
    /// The replica on a disk whose volumes have these sectors, and which says `mark`, in the life `own` of its board. Where it stands is known if it was followed or owned before.
    #[must_use]
    pub fn new(own: Incarnation, sizes: &[u64], mark: Mark, position: Position) -> Self {
        Self {
            incoming: None,
            untold: 0,
            desk: Desk {
                order: Order::new(),
                own,
                owner: BoardId(0),
                sizes: sizes.iter().take(MAX_DISKS).copied().collect(),
                greeted: false,
                is_short: false,
                next: None,
                position,
                has_failed: false,
                is_renewed: false,
                is_swept: false,
                tail: Deque::new(),
                has_tail: false,
                mark,
                word: Word::new(Standing::Ready, position, mark),
                extension: None,
                last_turn_number: 0,
                saving: None,
                tells: true,
                fetched: None,
            },
        }
    }

    /// Which deliberate fault to make.
    pub fn mutate(&mut self, fault: Fault) {
        self.desk.order.fault = fault;
    }

    /// Another stream begins, of the board `owner`, whose chunks `ring` keeps; what the one before brought is written all the same.
    pub fn begin(&mut self, owner: BoardId, ring: R) {
        self.desk.owner = owner;
        self.incoming = Some(ReceiveWindow::new(ring));
        self.desk.begin();
    }

    /// Nothing more comes.
    pub fn end(&mut self) {
        self.incoming = None;
        self.desk.begin();
    }

    /// Whether a frame may be [taken](Self::take) now: all that it may complete finds room.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.desk.order.room() > MAX_RING && self.desk.order.used() <= RING / 2
    }

    /// A frame has come.
    pub fn take(&mut self, board: &mut impl Board, body: &Body<'_>) {
        let desk = &mut self.desk;
        if let Some(incoming) = &mut self.incoming {
            let before = incoming.ack(ReceiverStatus::Going);
            let taken = incoming.receive(body, |chunk| desk.take(board, chunk));
            if taken.is_err() {
                (desk.word.standing, desk.tells) = (Standing::Malformed, true);
            }
            // What has come before is sent again by one who waits for a word.
            desk.tells |= incoming.ack(ReceiverStatus::Going) == before;
            self.untold = self.untold.saturating_add(1);
        }
        self.poll(board);
    }

    /// Whether the owner is to be told something now: a record is whole, a chunk lacks, or it has waited for long enough.
    #[must_use]
    pub fn tells(&self) -> bool {
        let seen = self
            .incoming
            .as_ref()
            .map(|it| it.ack(ReceiverStatus::Going));
        let lacks = seen.is_some_and(|seen| seen.beyond != 0);
        let is_due = !self.desk.is_short || lacks || self.untold >= TELLS_AFTER;
        self.desk.tells || self.untold > 0 && is_due
    }

    /// What the owner is told: which chunks have come, and the rest if that is news.
    pub fn says(&mut self) -> Option<(Ack, Option<&Word>)> {
        let seen = self.incoming.as_mut()?.ack(ReceiverStatus::Going);
        self.untold = 0;
        let tells = core::mem::take(&mut self.desk.tells);
        Some((seen, Some(&self.desk.word).filter(|_| tells)))
    }

    /// Sends the owner all that is due: what was read for it, which chunks have come, and the word with its extension.
    pub fn answer(&mut self, send: &mut dyn FnMut(&Body<'_>)) {
        self.send_fetched(send);
        let extension = self.desk.extension;
        if self.tells()
            && let Some((seen, word)) = self.says()
        {
            send(&Body::Seen(seen));
            if let Some(word) = word {
                send(&Body::Word(
                    word.to_extended(extension, &mut [0; MAX_REPLY]),
                ));
            }
        }
    }

    /// Sends what was read for the owner, once.
    pub fn send_fetched(&mut self, send: &mut dyn FnMut(&Body<'_>)) {
        let Some((number, bytes)) = &self.desk.fetched else {
            return;
        };
        let (slices, _) = bytes.as_chunks::<SLICE>();
        let mut room = [0; MAX_REPLY];
        // A block has few.
        for index in 0..slices.len().max(1) as u8 {
            let (number, bytes) = (*number, slices.get(usize::from(index)));
            send(&Body::Word(
                Slice {
                    number,
                    index,
                    bytes,
                }
                .to_bytes(&mut room),
            ));
        }
        self.desk.fetched = None;
    }

    /// Gives the disk what it may have. To be called again when that has room.
    pub fn poll(&mut self, board: &mut impl Board) {
        self.desk.poll(board);
    }

    /// The disk is done with a request. `key` is the stream's.
    pub fn complete(&mut self, board: &mut impl Board, key: &StreamKey, tag: Tag, well: bool) {
        self.desk.complete(board, key, tag, well);
        self.poll(board);
    }

    /// The disk does nothing any more: what it had has failed.
    pub fn lose_disk(&mut self) {
        self.desk.order.fail();
        self.desk.fail();
    }

    /// Whether the disk has everything that has come.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.desk.order.is_empty()
    }

    /// Which write it has last.
    #[must_use]
    pub fn stands(&self) -> Position {
        self.desk.position
    }

    /// Whether the disk has failed to write something, so that the replica is of no use any more.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.desk.has_failed
    }

    /// Whether it has been brought up to date as a whole since it is one.
    #[must_use]
    pub fn is_renewed(&self) -> bool {
        self.desk.is_renewed
    }

    /// Whether the owner has been let in.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.incoming.is_some() && self.desk.greeted
    }
}

impl Desk {
    fn begin(&mut self) {
        // What has left the tail may not have been mended.
        self.has_tail &= !self.is_swept;
        (self.greeted, self.is_swept, self.fetched) = (false, false, None);
        (self.extension, self.last_turn_number, self.saving) = (None, 0, None);
        if core::mem::take(&mut self.is_short)
            && let Some(entry) = self.order.iter_mut().last()
        {
            // It is not to be written, and this replica has not got what it stands for.
            entry.disk = OnDisk::Done;
            // A block that was to be mended stands for nothing.
            if self.next.take().is_some() {
                self.position = Position::UNKNOWN;
            }
        }
        for entry in self.order.iter_mut() {
            // Nobody waits for the answer any more.
            match &mut entry.part {
                Part::Flush {
                    number,
                    turn_number,
                } => (*number, *turn_number) = (0, None),
                Part::Compare { number } | Part::Fetch { number } => *number = 0,
                Part::Mark { counts, .. } => *counts = false,
                Part::Write { .. } | Part::Lost { .. } => {}
            }
        }
        let standing = match self.has_failed {
            true => Standing::DiskFailed,
            false => Standing::Ready,
        };
        self.word = Word::new(standing, self.position, self.mark);
        self.tell_tail();
        self.tells = true;
    }

    fn tell_tail(&mut self) {
        self.word.tail = match self.tail.front() {
            _ if !self.has_tail => Tail::Unknown,
            Some(run) => Tail::Next(*run),
            None => Tail::Empty,
        };
    }

    /// Takes the next chunk of the stream.
    fn take(&mut self, board: &mut impl Board, chunk: &[u8]) -> Result<(), Malformed> {
        if self.word.standing != Standing::Ready {
            return Ok(());
        }
        if self.is_short {
            return self.fill(board, chunk);
        }
        let (head, payload) = chunk.split_at_checked(HEAD).ok_or(Malformed::Short)?;
        let record = Record::from_bytes(head)?;
        let is_whole = payload.len() == record.payload();
        if !is_whole && !matches!(record, Record::Write { .. }) {
            return Err(Malformed::Short);
        }
        if !self.greeted {
            let Record::Hello { incarnation, .. } = record else {
                return Err(Malformed::Range);
            };
            // What is known of the owner's disk begins with this stream.
            board.changes().follow(self.owner);
            let intents = board
                .intents()
                .filter(|_| Record::extension(head) == EXTENDED);
            self.extension = intents.map(|it| Extension {
                turn_number: it.turn_number(),
                saved: 0,
            });
            return self.greet(incarnation, payload);
        }
        match record {
            Record::Hello { .. } => Err(Malformed::Range),
            Record::Write { run, position } => {
                self.push(run, run.bytes(), Part::Write { come: 0 })?;
                board.changes().note(&run);
                if let Some(intents) = board.intents() {
                    intents.expect_write(&run);
                }
                // One that is brought up to date joins the set only when all members have what it has.
                if position.is_some() && !self.is_swept {
                    if self.tail.is_full() {
                        self.tail.pop_front();
                    }
                    self.tail.extend([run]);
                }
                (self.is_short, self.next) = (true, position);
                self.fill(board, payload)
            }
            Record::Flush {
                number,
                position,
                turns,
            } => {
                let turn_number = turns.then(|| Record::extension(head));
                self.push(
                    Run::NONE,
                    0,
                    Part::Flush {
                        number,
                        turn_number,
                    },
                )?;
                if let Some(turn_number) = turn_number {
                    self.hear_turn(board, turn_number);
                }
                self.has_tail |= !self.is_swept;
                self.position = position;
                Ok(())
            }
            Record::Compare { number, run } => {
                let bytes = run.bytes() + payload.len();
                let at = self.push(run, bytes, Part::Compare { number })?;
                let digests = board.memory(at + run.bytes(), payload.len());
                digests.copy_from_slice(payload);
                if self.is_swept {
                    while self.tail.front() == Some(&run) {
                        self.tail.pop_front();
                    }
                    self.tell_tail();
                }
                Ok(())
            }
            Record::Fetch { number, run } => {
                self.push(run, run.bytes(), Part::Fetch { number })?;
                Ok(())
            }
            Record::Lost { run, checksum } => {
                self.push(run, run.bytes(), Part::Lost { checksum })?;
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
                let mark: Mark = whole(payload)?;
                self.push(Run::NONE, 0, Part::Mark { mark, counts: true })?;
                if self.is_swept {
                    self.tail.clear();
                }
                self.is_swept = mark.name == 0;
                Ok(())
            }
        }
    }

    /// A turn begins, so the one before has ended on the disks of all members.
    fn hear_turn(&mut self, board: &mut impl Board, turn_number: u32) {
        let ended = core::mem::replace(&mut self.last_turn_number, turn_number);
        board.changes().hear_turn();
        (0..PEERS).for_each(|at| board.changes().expect_turn_number(at, ended));
        self.saving = None;
        if let Some(intents) = board.intents() {
            intents.begin_turn();
        }
    }

    fn greet(&mut self, incarnation: Incarnation, payload: &[u8]) -> Result<(), Malformed> {
        if incarnation != self.own {
            return Err(Malformed::Range);
        }
        let (its, _) = payload.as_chunks::<{ size_of::<u64>() }>();
        let fits = its.len() == self.sizes.len()
            && (its.iter().zip(&self.sizes)).all(|(its, own)| u64::from_le_bytes(*its) <= *own);
        if !fits {
            self.word.standing = Standing::NoVolumes;
        }
        self.greeted = true;
        Ok(())
    }

    fn push(&mut self, run: Run, bytes: usize, part: Part) -> Result<usize, Malformed> {
        let is_within = run.sectors == 0 || run.is_within(&self.sizes);
        let entry = is_within.then(|| self.order.push(run, bytes, part));
        let entry = entry.flatten().ok_or(Malformed::Range)?;
        Ok(entry.at)
    }

    /// Takes more of the newest entry's bytes.
    fn fill(&mut self, board: &mut impl Board, bytes: &[u8]) -> Result<(), Malformed> {
        let entry = self.order.iter_mut().last().ok_or(Malformed::Range)?;
        let Part::Write { come } = &mut entry.part else {
            return Err(Malformed::Range);
        };
        if *come + bytes.len() > entry.run.bytes() {
            return Err(Malformed::Long);
        }
        let room = board.memory(entry.at + *come, bytes.len());
        room.copy_from_slice(bytes);
        *come += bytes.len();
        self.is_short = *come < entry.run.bytes();
        if !self.is_short
            && let Some(position) = self.next.take()
        {
            self.position = position;
        }
        Ok(())
    }

    fn poll(&mut self, board: &mut impl Board) {
        let operation = |entry: &super::order::Entry<Part>| match entry.part {
            Part::Write { come } => (come == entry.run.bytes()).then_some(Operation::Write),
            Part::Compare { .. } | Part::Fetch { .. } | Part::Lost { .. } => Some(Operation::Read),
            Part::Flush { .. } | Part::Mark { .. } => None,
        };
        self.order.submit(board, operation, |_| false);
        for entry in self.order.iter_mut() {
            if entry.disk == OnDisk::Waits {
                let begun = match entry.part {
                    Part::Flush { .. } => board.flush(entry.tag()),
                    Part::Mark { mark, .. } => board.write_mark(entry.tag(), &mark),
                    _ => false,
                };
                if begun {
                    entry.disk = OnDisk::Underway;
                }
            }
            if !entry.is_settled() {
                break;
            }
        }
        self.order.release(super::order::Entry::is_settled);
        let is_saved = |_: &mut u64| board.intents().is_some_and(|it| it.is_turn_done());
        if let (Some(flush), Some(extension)) = (self.saving.take_if(is_saved), &mut self.extension)
        {
            (extension.saved, self.tells) = (flush, true);
        }
        let has_failed = |_: &mut u64| board.intents().is_some_and(|it| it.has_turn_failed());
        if self.saving.take_if(has_failed).is_some() {
            self.tells = true;
            self.fail();
        }
    }

    /// The replica lacks something: it is none until it has been brought up to date, whoever asks. Nothing that comes behind makes it durable or gives it a name.
    fn fail(&mut self) {
        (self.word.standing, self.has_failed) = (Standing::DiskFailed, true);
        (self.position, self.mark) = (Position::UNKNOWN, Mark::NONE);
        for entry in self.order.iter_mut() {
            if let Part::Flush { .. } | Part::Mark { .. } = entry.part
                && entry.disk == OnDisk::Waits
            {
                entry.disk = OnDisk::Done;
            }
        }
    }

    fn complete(&mut self, board: &mut impl Board, key: &StreamKey, tag: Tag, well: bool) {
        let Some(entry) = self.order.complete(tag, well) else {
            return;
        };
        self.tells |= !matches!(entry.part, Part::Write { .. });
        let is_read = matches!(
            entry.part,
            Part::Compare { .. } | Part::Fetch { .. } | Part::Lost { .. }
        );
        if !well && !is_read || self.has_failed {
            self.tells = true;
            return self.fail();
        }
        let (run, at) = (entry.run, entry.at);
        // Where the checksums have no room now, the entry is read again: the disk takes it when they have.
        match entry.part {
            Part::Write { .. } => {}
            Part::Flush {
                number,
                turn_number,
            } => {
                self.word.flushed = self.word.flushed.max(number);
                if let Some((turn_number, intents)) = turn_number.zip(board.intents()) {
                    intents.flushed(turn_number);
                    self.saving = Some(number);
                }
            }
            Part::Lost { checksum } => match board.set_checksum(run, checksum) {
                true => board.report(run, Damage::Found),
                false => entry.disk = OnDisk::Waits,
            },
            Part::Mark { mark, counts } => {
                self.word.marked = self.word.marked.saturating_add(counts.into());
                // While it is compared it has no name.
                self.is_renewed |= self.mark.name == 0 && mark.name != 0;
                self.mark = mark;
            }
            Part::Compare { number: 0 } | Part::Fetch { number: 0 } => {}
            Part::Fetch { number } => {
                let Some(damaged) = damaged_blocks(board, run, at, well) else {
                    entry.disk = OnDisk::Waits;
                    return;
                };
                let read = board.memory(at, if damaged == 0 { run.bytes() } else { 0 });
                self.fetched = Vec::from_slice(read).ok().map(|bytes| (number, bytes));
            }
            Part::Compare { number } => {
                // What the disk cannot read may be written anew.
                let differ = match well {
                    true => differing_blocks(board, key, run, at),
                    false => run.all_blocks(),
                };
                // Only bytes on which both copies agree get new checksums. The rest gets them when it is written.
                if !accept(board, run, at, run.all_blocks() & !differ) {
                    entry.disk = OnDisk::Waits;
                    return;
                }
                if differ != 0 && well {
                    let damaged = damaged_blocks(board, run, at, well).unwrap_or(0);
                    each_block(damaged).for_each(|it| board.report(run.block(it), Damage::Found));
                }
                // There are no more comparisons at once than answers that are kept: of the one that was given first the owner has heard.
                self.word.compared.rotate_right(1);
                self.word.compared[0] = Differing {
                    number,
                    blocks: differ,
                };
            }
        }
    }
}

/// The blocks at `at` whose digests are not those that the owner sent, which lie behind them.
fn differing_blocks(board: &mut impl Board, key: &StreamKey, run: Run, at: usize) -> u16 {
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
fn damaged_blocks(board: &mut impl Board, run: Run, at: usize, is_read: bool) -> Option<u16> {
    match (is_read, is_settled(board, &run)) {
        (false, _) => Some(run.all_blocks()),
        (true, false) => Some(0),
        (true, true) => verify(board, run, at).map(|it| it.wrong),
    }
}
