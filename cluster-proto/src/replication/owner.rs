//! The board that runs the guest: its writes reach its own disk and the other replicas in one order, and are answered when all have them that must.

use heapless::{Deque, Vec};

use super::comparison::Comparing;
use super::fault::{Fault, Mutation};
use super::link::{Link, Thing};
use super::mend::Fetch;
use super::order::{ENTRIES, Entry, OnDisk, Order, Run};
use super::peer::{Peer, Progress, Stream};
use super::repair::{Inspection, Repair};
use super::standing::Standing;
use super::sweep::Turn;
use super::word::{Extension, Slice, Word};
use super::{Board, Mark, PEERS, PIECE, Position, RING, Tag};
use crate::bulk::Chunk;
use crate::bulk::frame::{Body, StreamId, StreamKey};
use crate::ids::{BoardId, BoardSet, Epoch, Incarnation, Micros};
use crate::manifest::MAX_DISKS;
use crate::state::types::{Replica, SetChange};

pub use super::standing::{Known, Other, Others, Unfit};

/// How frames leave: to which board, under which key.
pub type Send<'a> = dyn FnMut(BoardId, &StreamKey, &Body<'_>) + 'a;

/// What an entry of the order is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    /// Sectors that the guest writes, or that are `mended` with what they should have had.
    Write { token: u32, mended: bool },
    /// What the guest, or this end, wants durable.
    Flush {
        token: Option<u32>,
        position: Position,
    },
    /// Sectors that are compared `with` a replica's; which blocks are still to be sent, once it is known which differ.
    Compare {
        with: BoardId,
        differing: Option<u16>,
        over: bool,
        own: Inspection,
        /// Lost blocks of which the replica has been told.
        told: u16,
    },
    /// A block that is read, verified and repaired for the guest.
    Read { token: u32, own: Inspection },
    /// What another board's disk is to say.
    Mark(Mark),
}

/// An entry, as this end has it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    pub part: Part,
    /// Nobody waits for it any more.
    pub answered: bool,
    /// The boards to whose streams it is yet to be copied.
    pub owed: BoardSet,
    /// Those that have it: a write in their memory, a flush done.
    pub had: BoardSet,
}

impl Item {
    /// Whether it is a comparison that has not ended.
    pub fn compares(&self) -> bool {
        matches!(self.part, Part::Compare { over: false, .. })
    }

    /// Whether it reads sectors, and keeps later writes away from them for now.
    pub fn holds_sectors(&self) -> bool {
        self.compares() || matches!(self.part, Part::Read { .. }) && !self.answered
    }

    /// Whether it is one with that board.
    pub fn compares_with(&self, board: BoardId) -> bool {
        matches!(self.part, Part::Compare { with, over: false, .. } if with == board)
    }
}

/// What an owner begins with.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// This board.
    pub board: BoardId,
    /// Its life.
    pub incarnation: Incarnation,
    /// The ownership epoch.
    pub epoch: Epoch,
    /// What its disk says.
    pub mark: Mark,
    /// Which write it has last.
    pub position: Position,
    /// A random name, if its replica has none.
    pub name: u32,
    /// Whether its disk has failed before to write what it should have.
    pub has_failed: bool,
}

/// The volumes of a guest that runs here. `R` keeps what may have to be sent again.
pub struct Owner<R> {
    pub(super) setup: Setup,
    pub(super) sizes: Vec<u64, MAX_DISKS>,
    pub(super) order: Order<Item>,
    /// A board keeps its place for as long as it is to have a replica.
    pub(super) peers: [Peer<R>; PEERS],
    pub(super) position: Position,
    pub(super) mark: Mark,
    /// A mark that the disk is to have: it has not begun, or has.
    pub(super) marking: Option<(Mark, bool)>,
    pub(super) standing: Standing,
    /// The newest flush that all have done who were waited for.
    pub(super) confirmed: u64,
    /// The [turn](super::changes) that is under way, and when the last one began.
    pub(super) turning: Option<Turn>,
    pub(super) turned: Micros,
    /// There may be more to compare at once.
    pub(super) looks_on: bool,
    /// The last turn has found no room for entries of its own.
    pub(super) wants_room: bool,
    pub(super) done: Deque<(u32, bool), ENTRIES>,
    pub(super) is_closed: bool,
    pub(super) comparing: Option<Comparing>,
    /// What is fetched from another replica, and how often something was.
    pub(super) fetch: Option<Fetch>,
    pub(super) fetches: u64,
    pub(super) repair: Option<Repair>,
    /// There may be entries that have yet to be verified.
    pub(super) inspects: bool,
    /// Verified reads that have not been answered.
    pub(super) reads: u32,
    /// The disk's [turn number](super::intents) when this owner took its first step.
    pub(super) turn_number_at_start: Option<u32>,
    /// A member with a later turn number than this has more than this board.
    pub(super) tolerated_turn_number: u32,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// The volumes, of so many sectors each.
    #[must_use]
    pub fn new(setup: Setup, sizes: &[u64], now: Micros) -> Self {
        Self {
            setup,
            sizes: sizes.iter().take(MAX_DISKS).copied().collect(),
            order: Order::new(),
            peers: [const { Peer::VACANT }; PEERS],
            position: setup.position,
            mark: setup.mark,
            marking: None,
            standing: Standing::new(now, setup.has_failed),
            confirmed: 0,
            turning: None,
            turned: now,
            looks_on: false,
            wants_room: false,
            done: Deque::new(),
            is_closed: false,
            comparing: None,
            fetch: None,
            fetches: 0,
            repair: None,
            inspects: false,
            reads: 0,
            turn_number_at_start: None,
            tolerated_turn_number: 0,
        }
    }

    /// Which deliberate fault to make.
    pub fn mutate(&mut self, fault: Fault) {
        self.order.fault = fault;
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = &Stream<R>> {
        self.peers.iter().filter_map(|it| it.stream.as_ref())
    }

    /// The place of a board among the peers.
    pub(super) fn place(&self, board: BoardId) -> Option<usize> {
        self.peers.iter().position(|it| it.board == Some(board))
    }

    /// The boards with a stream whose replicas are that far.
    pub(super) fn those(&self, is_so: fn(Progress) -> bool) -> BoardSet {
        let streams = self.streams().filter(|it| is_so(it.progress));
        streams.map(|it| it.board).collect()
    }

    /// The other replicas that have everything that this one has, and get everything that is written.
    #[must_use]
    pub fn in_step(&self) -> BoardSet {
        self.those(|it| it == Progress::InStep)
    }

    /// Whether the guest may read, and write a piece, now. Who asks before the volumes are open wants them to be.
    pub fn has_room(&mut self) -> bool {
        self.standing.is_wanted = true;
        // While replicas are compared, a part of the memory is for that.
        let compares = self.streams().any(|it| self.compared_next(it).is_some());
        let (most, least) = match compares || self.wants_room {
            true => (RING / 2, ENTRIES / 4),
            false => (RING, 1),
        };
        let has_part = self.order.used() < most && self.order.room() > least;
        let is_open = self.standing.is_open && !self.standing.is_short && !self.is_closed;
        is_open && has_part && self.order.has_room(PIECE)
    }

    /// Takes a write of at most a [`PIECE`]; `fill` puts its bytes in their place. [`next_done`](Self::next_done) answers it by `token`.
    ///
    /// # Panics
    /// If there is no [room](Self::has_room).
    pub fn write(
        &mut self,
        board: &mut impl Board,
        run: Run,
        token: u32,
        fill: impl FnOnce(&mut [u8]),
    ) {
        let mended = false;
        let item = self.item(Part::Write { token, mended });
        let entry = self.order.push(run, run.bytes(), item);
        let entry = entry.expect("who writes has asked for room");
        fill(board.memory(entry.at, run.bytes()));
        board.changes().note(&run);
        if let Some(intents) = board.intents() {
            intents.expect_write(&run);
        }
        self.position = Position {
            epoch: self.setup.epoch,
            number: entry.number,
        };
    }

    /// Takes a wish that all writes which were answered be durable.
    ///
    /// # Panics
    /// If there is no [room](Self::has_room).
    pub fn flush(&mut self, token: u32) {
        let pushed = self.push_flush(Some(token));
        assert!(pushed.is_some(), "who flushes has asked for room");
    }

    /// An entry for all replicas that get what is written.
    fn item(&self, part: Part) -> Item {
        Item {
            part,
            answered: false,
            owed: self.those(|it| it != Progress::None),
            had: BoardSet(0),
        }
    }

    pub(super) fn push_flush(&mut self, token: Option<u32>) -> Option<u64> {
        let position = self.position;
        let item = self.item(Part::Flush { token, position });
        Some(self.order.push(Run::NONE, 0, item)?.number)
    }

    /// Adds an entry for one board, for which nobody waits; whether there was room.
    pub(super) fn push_for(&mut self, board: BoardId, run: Run, part: Part) -> bool {
        let item = Item {
            part,
            answered: true,
            owed: BoardSet::of(board),
            had: BoardSet(0),
        };
        let Some(entry) = self.order.push(run, run.bytes(), item) else {
            return false;
        };
        if let Part::Mark(_) = part {
            entry.disk = OnDisk::Done;
        }
        true
    }

    /// Whether these sectors are being written: whoever reads them waits, or could see what another replica never gets.
    #[must_use]
    pub fn is_written(&self, run: &Run) -> bool {
        let is_write = |entry: &Entry<Item>| {
            matches!(entry.part.part, Part::Write { .. }) && !entry.part.answered
        };
        self.order.overlaps(run, is_write)
    }

    /// The next write or flush that has ended, and whether it went well. What ends while there are too few copies is told when there are enough again: the new one has it then.
    pub fn next_done(&mut self) -> Option<(u32, bool)> {
        let is_short = self.standing.is_short;
        if is_short && !self.is_closed {
            return None;
        }
        let (token, well) = self.done.pop_front()?;
        Some((token, well && !is_short))
    }

    /// The disk is done with a request.
    pub fn complete(&mut self, tag: Tag, well: bool) {
        if tag == Tag::OWN {
            if let Some((mark, true)) = self.marking.take() {
                if well {
                    self.mark = mark;
                } else {
                    self.standing.unfit = Some(Unfit::DiskFailed);
                }
            }
            return;
        }
        let Some(entry) = self.order.complete(tag, well).filter(|_| !well) else {
            return;
        };
        match &mut entry.part.part {
            // The block is repaired, or lost.
            Part::Compare { .. } | Part::Read { .. } => {}
            // The guest goes on elsewhere, where all of it is.
            _ if self.standing.may_leave => self.standing.unfit = Some(Unfit::DiskFailed),
            // It hears of the failure. What differs now may have been compared already, and this replica has not what it stands for.
            _ => {
                self.standing.given_up = self.those(|_| true);
                self.position = Position::UNKNOWN;
            }
        }
    }

    /// The disk does nothing any more: what it had has failed.
    pub fn lose_disk(&mut self) {
        self.order.fail();
        self.marking = None;
        self.standing.unfit = Some(Unfit::DiskFailed);
    }

    /// The place of a board to which a stream is wanted, and to which life of it.
    fn wanted_link(&self, to: BoardId) -> Option<(usize, Incarnation)> {
        let at = self.place(to).filter(|_| !self.is_closed)?;
        let peer = &self.peers[at];
        Some((at, peer.connects.filter(|_| peer.stream.is_none())?))
    }

    /// Whether a stream to that board is wanted.
    #[must_use]
    pub fn wants_link(&self, to: BoardId) -> bool {
        self.wanted_link(to).is_some()
    }

    /// A stream begins to a board for which it was [wanted](Self::wants_link). No other has its key. `name` is random.
    pub fn connect(&mut self, to: BoardId, (key, ring): (StreamKey, R), now: Micros, name: u32) {
        if let Some((at, life)) = self.wanted_link(to) {
            let link = Link::new(ring, now, life, &self.sizes);
            self.peers[at].stream = Some(Stream::new(to, link, key, name, now));
        }
    }

    /// Whether the way to that board seems to have lost something.
    #[must_use]
    pub fn has_lost(&self, to: BoardId, now: Micros) -> bool {
        let mut streams = self.streams();
        streams.any(|it| it.board == to && it.link.has_lost(now))
    }

    /// A frame has come that claims to be an answer in the stream of that name.
    pub fn receive(&mut self, now: Micros, name: StreamId, frame: &[u8]) {
        let stream = self.streams().find(|it| it.key.name() == name);
        if let Some((from, body)) = stream.and_then(|it| Some((it.board, it.key.read(frame)?))) {
            self.hear(now, from, &body);
        }
    }

    /// Something authentic has come from a board.
    pub fn hear(&mut self, now: Micros, from: BoardId, body: &Body<'_>) {
        let Some(at) = self.place(from) else { return };
        match body {
            Body::Seen(seen) => {
                let Some(stream) = &mut self.peers[at].stream else {
                    return;
                };
                stream.link.hear(now, seen);
                while let Some(thing) = stream.link.next_seen() {
                    stream.stepped = now;
                    note_seen(&mut self.order, from, thing);
                }
            }
            Body::Word(bytes) => match (Word::from_extended(bytes), &mut self.fetch) {
                (Ok((word, extension)), _) => self.hear_word(now, at, word, extension),
                (Err(_), Some(fetch)) => fetch.hear(from, Slice::from_bytes(bytes)),
                (Err(_), None) => {}
            },
            Body::Chunk { .. } | Body::Part { .. } => {}
        }
    }

    /// Words may overtake one another.
    fn hear_word(&mut self, now: Micros, at: usize, word: Word, extension: Option<Extension>) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        if word.marked > stream.marked {
            (stream.marked, stream.stepped) = (word.marked, now);
        }
        if word.flushed > stream.flushed {
            (stream.flushed, stream.stepped) = (word.flushed, now);
            for entry in self.order.iter_mut() {
                if entry.number <= word.flushed && matches!(entry.part.part, Part::Flush { .. }) {
                    entry.part.had.set(stream.board, true);
                }
            }
        }
        if extension.map(|it| it.saved) > stream.extension.map(|it| it.saved) {
            stream.extension = extension;
        }
        let compared = word.compared;
        if stream.word.replace(word).is_none() {
            let stream = self.peers[at].stream.as_ref();
            let recent = stream.filter(|it| self.shows_recent_replica(at, it));
            let peer_in = recent.map(|it| it.link.to);
            self.peers[at].recent_in = peer_in.or(self.peers[at].recent_in);
        }
        for compared in compared.iter().filter(|it| it.number != 0) {
            self.hear_compared(now, at, compared);
        }
    }

    /// The stream to the peer in that place ends. What its replica has not got it does not get by this one.
    pub(super) fn disconnect(&mut self, at: usize) {
        let peer = &mut self.peers[at];
        let Some(board) = peer.stream.as_ref().map(|it| it.board) else {
            return;
        };
        (peer.stream, self.standing.whole_in) = (None, None);
        self.break_comparing(board);
        self.leave_turn(board);
        for entry in self.order.iter_mut() {
            entry.part.owed.set(board, false);
            if let Part::Compare { with, over, .. } = &mut entry.part.part {
                *over |= *with == board;
            }
        }
    }

    /// Goes on with everything. `known` is what the cluster state says now. When it has to be called again if nothing happens.
    pub fn turn(
        &mut self,
        now: Micros,
        known: &Known<'_>,
        board: &mut impl Board,
        send: &mut Send<'_>,
    ) -> Micros {
        (self.looks_on, self.wants_room) = (false, false);
        self.note_start(board);
        self.decide(now, known, board);
        if let Some((mark, begun)) = &mut self.marking
            && !*begun
        {
            *begun = board.write_mark(Tag::OWN, mark);
        }
        self.go_on_mending(board);
        self.inspect(board);
        for at in 0..PEERS {
            self.go_on_comparing(at, board);
        }
        self.go_on_turning(now, board);
        self.give_to_disk(board);
        for at in 0..PEERS {
            self.give_to_peer(at, now, board, send);
        }
        self.answer();
        self.order.release(|entry| {
            let is_over = match entry.part.part {
                Part::Compare { over, .. } => over && entry.disk != OnDisk::Underway,
                Part::Read { .. } => entry.part.answered && entry.disk != OnDisk::Underway,
                _ => entry.part.answered,
            };
            is_over && entry.part.owed.is_empty()
        });
        self.deadline(now)
    }

    /// Whether the board at the end of a stream has yet to answer something.
    pub(super) fn awaits(&self, stream: &Stream<R>) -> bool {
        let is_compared = |it: &Entry<Item>| it.part.compares_with(stream.board);
        let entries = self.order.iter();
        stream.owes()
            || (self.fetch.as_ref()).is_some_and(|it| it.awaits(stream.board))
            || entries
                .take_while(|it| it.number <= stream.compare_sent)
                .any(is_compared)
    }

    fn deadline(&self, now: Micros) -> Micros {
        if self.looks_on {
            return now;
        }
        let mut next = self.standing.deadline(now);
        for peer in &self.peers {
            if let Some(stream) = &peer.stream {
                // Writing checksums may take long, so it is asked about but does not count as a step that is owed.
                let asks = self.awaits(stream) || !stream.has_saved(stream.turn_sent);
                next = next.min(stream.link.deadline(asks));
            } else if peer.rest_until > now {
                next = next.min(peer.rest_until);
            }
        }
        next
    }

    /// The guest is gone: what it has under way is answered as soon as this board's disk is done with it, and nothing more is taken.
    pub fn close(&mut self) {
        if self.is_closed {
            return;
        }
        for entry in self.order.iter_mut() {
            let is_write = matches!(entry.part.part, Part::Write { .. });
            let lacks = !entry.part.had.covers(self.standing.waits);
            if is_write && entry.disk == OnDisk::Waits && lacks {
                // Another replica may never have it, and this disk has not.
                entry.disk = OnDisk::Failed;
                self.position = Position::UNKNOWN;
            }
            // Nobody is left to take the answer.
            entry.part.answered |= matches!(entry.part.part, Part::Read { .. });
        }
        (self.is_closed, self.reads) = (true, 0);
        (0..PEERS).for_each(|at| self.disconnect(at));
    }

    /// Whether the disk has nothing more to do for it.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.order.is_empty() && self.marking.is_none()
    }

    /// Which write it has last.
    #[must_use]
    pub fn stands(&self) -> Position {
        self.position
    }

    /// The change of the in-sync set for which it asks, if it does.
    #[must_use]
    pub fn question(&self) -> Option<&SetChange> {
        self.standing.asked.as_ref()
    }

    /// Whether the disk says that this replica is the only one of that generation.
    #[must_use]
    pub fn is_alone(&self, generation: u32) -> bool {
        let alone = BoardSet::of(self.setup.board);
        (self.mark.generation, self.mark.members) == (generation, alone) && self.marking.is_none()
    }

    /// How many writes and other things are under way, and how many bytes of memory they have.
    #[must_use]
    pub fn in_flight(&self) -> (usize, usize) {
        (ENTRIES - self.order.room(), self.order.used())
    }

    /// Why the guest cannot go on here, if that is so.
    #[must_use]
    pub fn unfit(&self) -> Option<Unfit> {
        self.standing.unfit
    }

    pub(super) fn own_replica(&self) -> Replica {
        Replica {
            board: self.setup.board,
            incarnation: self.setup.incarnation,
            name: self.mark.name,
        }
    }
}

/// All of a record has reached a board.
fn note_seen(order: &mut Order<Item>, board: BoardId, thing: Thing) {
    let is_early = order.fault.is(Mutation::FlushAnsweredEarly);
    let (Thing::Entry(number) | Thing::Repair(number, true)) = thing else {
        return;
    };
    let Some(Entry { part: item, .. }) = order.get_mut(number) else {
        return;
    };
    match (&mut item.part, thing) {
        (Part::Compare { over, .. }, Thing::Repair(..)) => *over = true,
        (Part::Write { .. }, _) => item.had.set(board, true),
        (Part::Flush { .. }, _) if is_early => item.had.set(board, true),
        _ => {}
    }
}
