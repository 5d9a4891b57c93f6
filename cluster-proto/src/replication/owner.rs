//! The board that runs the guest: its writes reach its own disk and the other replica in one order, and are answered when all have them that must.

use heapless::{Deque, Vec};

use super::comparison::Comparing;
use super::fault::Fault;
use super::link::{Link, Thing};
use super::mend::Fetch;
use super::order::{ENTRIES, Entry, OnDisk, Order, Run};
use super::standing::Standing;
use super::word::{Slice, Word};
use super::{Board, Mark, PIECE, Position, RING, Tag, Verified};
use crate::bulk::Chunk;
use crate::bulk::frame::{Body, Key};
use crate::ids::{BoardId, BoardSet, Epoch, Incarnation, Micros};
use crate::ledger::types::{Replica, SetChange};
use crate::manifest::MAX_DISKS;

pub use super::standing::{Known, Other, Unfit};

/// What an entry of the order is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    /// Sectors that the guest writes.
    Write { token: u32 },
    /// What the guest, or this end, wants durable.
    Flush {
        token: Option<u32>,
        position: Position,
    },
    /// Sectors that are compared with the other replica's; which blocks are still to be sent, once it is known which differ.
    Compare {
        differing: Option<u16>,
        over: bool,
        own: Verified,
    },
    /// What the other board's disk is to say.
    Mark(Mark),
}

/// An entry, as this end has it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    pub part: Part,
    /// Nobody waits for it any more.
    pub answered: bool,
    /// The other replica is to have it, and
    pub owed: bool,
    /// has it.
    pub seen: bool,
}

/// How far the other replica is brought up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Not at all.
    None,
    /// So far it was compared: a volume, and the next sector of it.
    Sweeps { volume: u8, next: u64 },
    /// It has everything, when it has flushed that.
    Ends { flush: u64 },
    /// It has everything that this board has.
    InStep,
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
    /// The next entry that the other replica is to get, and the one that is being copied to the stream.
    pub(super) cursor: u64,
    pub(super) copying: Option<u64>,
    pub(super) link: Option<Link<R>>,
    /// The random name that the other replica gets.
    pub(super) other_name: u32,
    /// The newest flush that the other replica has done.
    pub(super) flushed: u64,
    pub(super) progress: Progress,
    pub(super) position: Position,
    pub(super) mark: Mark,
    /// A mark that the disk is to have: it has not begun, or has.
    pub(super) marking: Option<(Mark, bool)>,
    pub(super) standing: Standing,
    /// When the last stream began.
    pub(super) connected: Micros,
    /// When the other replica took its last step, or owed none.
    pub(super) stepped: Micros,
    /// The flush of the [turn](super::changes) that is under way, and whether both disks are done with it.
    pub(super) turning: Option<(u64, bool)>,
    /// When the last turn began, and how many have in this stream.
    pub(super) turned: (Micros, u32),
    /// Whether all of the volumes are compared, or only what may differ.
    pub(super) sweeps_all: bool,
    /// There may be more to compare at once.
    pub(super) looks_on: bool,
    /// Bytes that were compared since the stream began, and that had to be sent for that.
    pub(super) swept: (u64, u64),
    pub(super) done: Deque<(u32, bool), ENTRIES>,
    pub(super) is_closed: bool,
    pub(super) comparing: Option<Comparing>,
    /// What is fetched from the other replica, and how often something was.
    pub(super) fetch: Option<Fetch>,
    pub(super) fetches: u64,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// The volumes, of so many sectors each.
    #[must_use]
    pub fn new(setup: Setup, sizes: &[u64], now: Micros) -> Self {
        Self {
            setup,
            sizes: sizes.iter().take(MAX_DISKS).copied().collect(),
            order: Order::new(),
            cursor: 0,
            copying: None,
            link: None,
            other_name: 0,
            flushed: 0,
            progress: Progress::None,
            position: setup.position,
            mark: setup.mark,
            marking: None,
            standing: Standing::new(now, setup.has_failed),
            connected: now,
            stepped: now,
            turning: None,
            turned: (now, 0),
            sweeps_all: true,
            looks_on: false,
            swept: (0, 0),
            done: Deque::new(),
            is_closed: false,
            comparing: None,
            fetch: None,
            fetches: 0,
        }
    }

    /// Which deliberate fault to make.
    pub fn mutate(&mut self, fault: Fault) {
        self.order.fault = fault;
    }

    /// Whether the guest may read, and write a piece, now. Who asks before the volumes are open wants them to be.
    pub fn has_room(&mut self) -> bool {
        self.standing.is_wanted = true;
        // While the two replicas are compared, a part of the memory is for that.
        let (most, least) = match self.compared_next() {
            Some(_) => (RING / 2, ENTRIES / 4),
            None => (RING, 1),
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
        let item = self.item(Part::Write { token });
        let entry = self.order.push(run, run.bytes(), item);
        let entry = entry.expect("who writes has asked for room");
        fill(board.memory(entry.at, run.bytes()));
        board.changes().note(&run);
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

    pub(super) fn item(&self, part: Part) -> Item {
        Item {
            part,
            answered: false,
            owed: self.link.as_ref().is_some_and(|link| link.word.is_some())
                && self.progress != Progress::None,
            seen: false,
        }
    }

    pub(super) fn push_flush(&mut self, token: Option<u32>) -> Option<u64> {
        let position = self.position;
        let item = self.item(Part::Flush { token, position });
        Some(self.order.push(Run::NONE, 0, item)?.number)
    }

    /// Whether these sectors are being written: whoever reads them waits, or could see what the other replica never gets.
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
            Part::Compare { over, .. } => {
                *over = true;
                // What cannot be read cannot be brought to the other one.
                self.standing.unreadable |= !self.note_unreadable();
            }
            // The guest goes on there, where all of it is.
            _ if self.standing.may_leave => self.standing.unfit = Some(Unfit::DiskFailed),
            // It hears of the failure. What differs now may have been compared already, and this replica has not what it stands for.
            _ => {
                self.standing.unreadable |= self.link.is_some();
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

    /// The life of the other board to which a stream is wanted.
    #[must_use]
    pub fn wants_link(&self) -> Option<Incarnation> {
        let connects = self.standing.connects;
        connects.filter(|_| self.link.is_none() && !self.is_closed)
    }

    /// A stream begins to the board for which it was [wanted](Self::wants_link). `name` is random.
    pub fn connect(&mut self, ring: R, now: Micros, name: u32) {
        if let Some(to) = self.wants_link() {
            self.link = Some(Link::new(ring, now, to, &self.sizes));
            (self.other_name, self.flushed, self.stepped) = (name, 0, now);
            (self.connected, self.turned, self.swept) = (now, (now, 0), (0, 0));
            self.progress = Progress::None;
        }
    }

    /// Whether the way to the other board seems to have lost something.
    #[must_use]
    pub fn has_lost(&self, now: Micros) -> bool {
        self.link.as_ref().is_some_and(|link| link.has_lost(now))
    }

    /// Something has come from the other board.
    pub fn hear(&mut self, now: Micros, body: &Body<'_>) {
        let Some(link) = &mut self.link else { return };
        match body {
            Body::Seen(seen) => link.hear(now, seen),
            Body::Word(bytes) => {
                let Ok(word) = Word::from_bytes(bytes) else {
                    if let Some((fetch, slice)) = self.fetch.as_mut().zip(Slice::from_bytes(bytes))
                    {
                        fetch.hear(&slice);
                    }
                    return;
                };
                if word.flushed > self.flushed {
                    (self.flushed, self.stepped) = (word.flushed, now);
                }
                let compared = word.compared;
                link.word = Some(word);
                for compared in compared.iter().filter(|it| it.number != 0) {
                    self.hear_compared(now, compared);
                }
            }
            Body::Chunk { .. } | Body::Part { .. } => {}
        }
        while let Some(thing) = self.link.as_mut().and_then(Link::next_seen) {
            self.stepped = now;
            match thing {
                Thing::Entry(number) => {
                    if let Some(entry) = self.order.get_mut(number) {
                        entry.part.seen = true;
                    }
                }
                Thing::Repair(number, true) => self.end_comparison(number),
                Thing::Repair(_, false) | Thing::Other => {}
            }
        }
    }

    fn end_comparison(&mut self, number: u64) {
        if let Some(entry) = self.order.get_mut(number)
            && let Part::Compare { over, .. } = &mut entry.part.part
        {
            *over = true;
        }
    }

    /// The stream ends. What the other replica has not got it does not get by this one.
    pub(super) fn disconnect(&mut self) {
        (self.link, self.copying, self.progress) = (None, None, Progress::None);
        self.break_comparing();
        self.turning = None;
        for entry in self.order.iter_mut() {
            entry.part.owed = false;
            if let Part::Compare { over, .. } = &mut entry.part.part {
                *over = true;
            }
        }
    }

    /// Goes on with everything. `key` is the stream's, and `known` what the ledger says now. When it has to be called again if nothing happens.
    pub fn turn(
        &mut self,
        now: Micros,
        (known, key): (&Known<'_>, &Key),
        board: &mut impl Board,
        send: &mut dyn FnMut(&Body<'_>),
    ) -> Micros {
        self.looks_on = false;
        self.decide(now, known, board);
        if let Some((mark, begun)) = &mut self.marking
            && !*begun
        {
            *begun = board.write_mark(Tag::OWN, mark);
        }
        self.go_on_mending(board);
        self.go_on_comparing(board);
        self.go_on_turning(now, board);
        self.give_to_disk(board);
        self.give_to_other(now, key, board, send);
        self.answer();
        let copying = self.copying;
        let keeps_link = |entry: &Entry<Item>| entry.part.owed && entry.number >= self.cursor;
        let is_over = |entry: &Entry<Item>| {
            let is_copied = copying != Some(entry.number) && !keeps_link(entry);
            let is_over = match entry.part.part {
                Part::Compare { over, .. } => over && entry.disk != OnDisk::Underway,
                _ => entry.part.answered,
            };
            is_over && is_copied
        };
        self.order.release(is_over);
        self.deadline(now)
    }

    fn deadline(&self, now: Micros) -> Micros {
        let asks =
            !self.order.is_empty() || self.progress != Progress::InStep || self.fetch.is_some();
        let link = self.link.as_ref().map(|link| link.deadline(asks));
        let next = link.unwrap_or(Micros(u64::MAX));
        match self.looks_on {
            true => now,
            false => next.min(self.standing.deadline(now)),
        }
    }

    /// The other replica turned out to have every write: what is under way is there, but for flushes.
    pub(super) fn owe_flushes(&mut self) {
        self.cursor = 0;
        for entry in self.order.iter_mut() {
            let is_flush = matches!(entry.part.part, Part::Flush { .. });
            entry.part.owed = is_flush && !entry.part.answered;
            entry.part.seen = !is_flush;
        }
    }

    /// Has the other board's disk say that of its replica.
    pub(super) fn push_mark(&mut self, mark: Mark) {
        let item = Item {
            answered: true,
            ..self.item(Part::Mark(mark))
        };
        if let Some(entry) = self.order.push(Run::NONE, 0, item) {
            entry.disk = OnDisk::Done;
        }
    }

    /// The guest is gone: what it has under way is answered as soon as this board's disk is done with it, and nothing more is taken.
    pub fn close(&mut self) {
        if !self.is_closed && self.standing.waits {
            for entry in self.order.iter_mut() {
                let is_write = matches!(entry.part.part, Part::Write { .. });
                if is_write && entry.disk == OnDisk::Waits && !entry.part.seen {
                    // The other replica may never have it, and this disk has not.
                    entry.disk = OnDisk::Failed;
                    self.position = Position::UNKNOWN;
                }
            }
        }
        self.is_closed = true;
        self.disconnect();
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

    /// Whether the other replica has everything that this one has, and gets everything that is written.
    #[must_use]
    pub fn has_both_in_step(&self) -> bool {
        self.progress == Progress::InStep
    }

    /// Whether the disk says that this replica is the only one of that generation.
    #[must_use]
    pub fn is_alone(&self, generation: u32) -> bool {
        let alone = BoardSet(self.setup.board.bit());
        (self.mark.generation, self.mark.members) == (generation, alone) && self.marking.is_none()
    }

    /// How many writes and other things are under way, and how many bytes of memory they have.
    #[must_use]
    pub fn under_way(&self) -> (usize, usize) {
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
