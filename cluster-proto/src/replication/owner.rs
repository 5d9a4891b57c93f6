//! The board that runs the guest: its writes reach its own disk and the other replicas in one order, and are answered
//! when all have them that must.

use heapless::{Deque, Vec};

use super::comparison::Comparing;
use super::fault::{Fault, Mutation};
use super::link::{Link, RecordOrigin};
use super::membership::SetMembership;
use super::peer::{Peer, Progress, Stream};
use super::queue::{DiskState, ENTRIES, Entry, RequestQueue, SectorRange};
use super::read_repair::Fetch;
use super::repair::{Inspection, Repair};
use super::resync::Barrier;
use super::status::{Extension, FollowerStatus, Slice};
use super::{Board, PEERS, Position, RING, ReplicaMetadata, SEGMENT, Tag};
use crate::bulk::Chunk;
use crate::bulk::frame::{Body, StreamId, StreamKey};
use crate::ids::{BoardId, BoardSet, Epoch, Incarnation, Micros};
use crate::manifest::MAX_DISKS;
use crate::state::types::{Replica, SetChange};

pub use super::membership::{ClusterView, OwnerError, PeerBoard, PeerBoards};

/// How frames leave: to which board, under which key.
pub type Send<'a> = dyn FnMut(BoardId, &StreamKey, &Body<'_>) + 'a;

/// What an entry of the order is.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestKind {
    /// Sectors that the guest writes, or that are `is_repair` with what they should have had.
    Write { token: u32, is_repair: bool },
    /// What the guest, or this end, wants durable.
    Flush {
        token: Option<u32>,
        position: Position,
    },
    /// Sectors that are compared `with` a replica's; which blocks are still to be sent, once it is known which differ.
    Compare {
        with: BoardId,
        differing: Option<u16>,
        is_finished: bool,
        own: Inspection,
        /// Lost blocks of which the replica has been told.
        lost_reported: u16,
    },
    /// A block that is read, verified and repaired for the guest.
    Read { token: u32, own: Inspection },
    /// What another board's disk is to say.
    Mark(ReplicaMetadata),
}

/// An entry, as this end has it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub kind: RequestKind,
    /// Nobody waits for it any more.
    pub is_completed: bool,
    /// The boards to whose streams it is yet to be copied.
    pub unsent_to: BoardSet,
    /// Those that have it: a write in their memory, a flush done.
    pub acked_by: BoardSet,
}

impl Request {
    /// Whether it is a comparison that has not ended.
    pub fn is_comparing(&self) -> bool {
        matches!(
            self.kind,
            RequestKind::Compare {
                is_finished: false,
                ..
            }
        )
    }

    /// Whether it reads sectors, and keeps later writes away from them for now.
    pub fn holds_sectors(&self) -> bool {
        self.is_comparing() || matches!(self.kind, RequestKind::Read { .. }) && !self.is_completed
    }

    /// Whether it is one with that board.
    pub fn compares_with(&self, board: BoardId) -> bool {
        matches!(self.kind, RequestKind::Compare { with, is_finished: false, .. } if with == board)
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
    pub mark: ReplicaMetadata,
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
    pub(super) queue: RequestQueue<Request>,
    /// A board keeps its place for as long as it is to have a replica.
    pub(super) peers: [Peer<R>; PEERS],
    pub(super) position: Position,
    pub(super) metadata: ReplicaMetadata,
    /// A mark that the disk is to have: it has not begun, or has.
    pub(super) pending_metadata: Option<(ReplicaMetadata, bool)>,
    pub(super) membership: SetMembership,
    /// The newest flush that all have done who were waited for.
    pub(super) confirmed: u64,
    /// The [turn](super::changes) that is under way, and when the last one began.
    pub(super) barrier: Option<Barrier>,
    pub(super) barrier_started_at: Micros,
    /// There may be more to compare at once.
    pub(super) poll_again: bool,
    /// The last turn has found no room for entries of its own.
    pub(super) needs_queue_space: bool,
    pub(super) done: Deque<(u32, bool), ENTRIES>,
    pub(super) is_closed: bool,
    pub(super) comparing: Option<Comparing>,
    /// What is fetched from another replica, and how often something was.
    pub(super) fetch: Option<Fetch>,
    pub(super) fetches: u64,
    pub(super) repair: Option<Repair>,
    /// There may be entries that have yet to be verified.
    pub(super) needs_inspection: bool,
    /// Verified reads that have not been answered.
    pub(super) reads: u32,
    /// The disk's [turn number](super::intents) when this owner took its first step.
    pub(super) barrier_number_at_start: Option<u32>,
    /// A member with a later turn number than this has more than this board.
    pub(super) tolerated_barrier_number: u32,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// The volumes, of so many sectors each.
    #[must_use]
    pub fn new(setup: Setup, sizes: &[u64], now: Micros) -> Self {
        Self {
            setup,
            sizes: sizes.iter().take(MAX_DISKS).copied().collect(),
            queue: RequestQueue::new(),
            peers: [const { Peer::VACANT }; PEERS],
            position: setup.position,
            metadata: setup.mark,
            pending_metadata: None,
            membership: SetMembership::new(now, setup.has_failed),
            confirmed: 0,
            barrier: None,
            barrier_started_at: now,
            poll_again: false,
            needs_queue_space: false,
            done: Deque::new(),
            is_closed: false,
            comparing: None,
            fetch: None,
            fetches: 0,
            repair: None,
            needs_inspection: false,
            reads: 0,
            barrier_number_at_start: None,
            tolerated_barrier_number: 0,
        }
    }

    /// Which deliberate fault to make.
    pub fn mutate(&mut self, fault: Fault) {
        self.queue.fault = fault;
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = &Stream<R>> {
        self.peers.iter().filter_map(|it| it.stream.as_ref())
    }

    /// The place of a board among the peers.
    pub(super) fn peer_index(&self, board: BoardId) -> Option<usize> {
        self.peers.iter().position(|it| it.board == Some(board))
    }

    /// The boards with a stream whose replicas are that far.
    pub(super) fn peers_where(&self, predicate: fn(Progress) -> bool) -> BoardSet {
        let streams = self.streams().filter(|it| predicate(it.progress));
        streams.map(|it| it.board).collect()
    }

    /// The other replicas that have everything that this one has, and get everything that is written.
    #[must_use]
    pub fn in_sync(&self) -> BoardSet {
        self.peers_where(|it| it == Progress::InSync)
    }

    /// Whether the guest may read, and write a piece, now. Who asks before the volumes are open wants them to be.
    pub fn can_accept(&mut self) -> bool {
        self.membership.is_wanted = true;
        // While replicas are compared, a part of the memory is for that.
        let compares = self.streams().any(|it| self.compared_next(it).is_some());
        let (most, least) = match compares || self.needs_queue_space {
            true => (RING / 2, ENTRIES / 4),
            false => (RING, 1),
        };
        let is_within_share = self.queue.used() < most && self.queue.free_entries() > least;
        let is_open = self.membership.is_open && !self.membership.lacks_copies && !self.is_closed;
        is_open && is_within_share && self.queue.has_space(SEGMENT)
    }

    /// Takes a write of at most a [`SEGMENT`]; `fill` puts its bytes in their place. [`next_done`](Self::next_done)
    /// answers it by `token`.
    ///
    /// # Panics
    /// If there is no [room](Self::has_room).
    pub fn write(
        &mut self,
        board: &mut impl Board,
        run: SectorRange,
        token: u32,
        fill: impl FnOnce(&mut [u8]),
    ) {
        let is_repair = false;
        let item = self.new_request(RequestKind::Write { token, is_repair });
        let entry = self.queue.push(run, run.bytes(), item);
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
    fn new_request(&self, part: RequestKind) -> Request {
        Request {
            kind: part,
            is_completed: false,
            unsent_to: self.peers_where(|it| it != Progress::None),
            acked_by: BoardSet(0),
        }
    }

    pub(super) fn push_flush(&mut self, token: Option<u32>) -> Option<u64> {
        let position = self.position;
        let item = self.new_request(RequestKind::Flush { token, position });
        Some(self.queue.push(SectorRange::NONE, 0, item)?.number)
    }

    /// Adds an entry for one board, for which nobody waits; whether there was room.
    pub(super) fn push_for(&mut self, board: BoardId, run: SectorRange, part: RequestKind) -> bool {
        let item = Request {
            kind: part,
            is_completed: true,
            unsent_to: BoardSet::of(board),
            acked_by: BoardSet(0),
        };
        let Some(entry) = self.queue.push(run, run.bytes(), item) else {
            return false;
        };
        if let RequestKind::Mark(_) = part {
            entry.disk = DiskState::Done;
        }
        true
    }

    /// Whether these sectors are being written: whoever reads them waits, or could see what another replica never gets.
    #[must_use]
    pub fn overlaps_pending_write(&self, run: &SectorRange) -> bool {
        let is_write = |entry: &Entry<Request>| {
            matches!(entry.part.kind, RequestKind::Write { .. }) && !entry.part.is_completed
        };
        self.queue.overlaps(run, is_write)
    }

    /// The next write or flush that has ended, and whether it went well. What ends while there are too few copies is
    /// told when there are enough again: the new one has it then.
    pub fn next_done(&mut self) -> Option<(u32, bool)> {
        let is_short = self.membership.lacks_copies;
        if is_short && !self.is_closed {
            return None;
        }
        let (token, succeeded) = self.done.pop_front()?;
        Some((token, succeeded && !is_short))
    }

    /// The disk is done with a request.
    pub fn complete(&mut self, tag: Tag, succeeded: bool) {
        if tag == Tag::OWN {
            if let Some((metadata, true)) = self.pending_metadata.take() {
                if succeeded {
                    self.metadata = metadata;
                } else {
                    self.membership.error = Some(OwnerError::DiskFailed);
                }
            }
            return;
        }
        let Some(entry) = self.queue.complete(tag, succeeded).filter(|_| !succeeded) else {
            return;
        };
        match &mut entry.part.kind {
            // The block is repaired, or lost.
            RequestKind::Compare { .. } | RequestKind::Read { .. } => {}
            // The guest goes on elsewhere, where all of it is.
            _ if self.membership.can_fail_over => {
                self.membership.error = Some(OwnerError::DiskFailed)
            }
            // It hears of the failure. What differs now may have been compared already, and this replica has not what
            // it stands for.
            _ => {
                self.membership.given_up = self.peers_where(|_| true);
                self.position = Position::UNKNOWN;
            }
        }
    }

    /// The disk does nothing any more: what it had has failed.
    pub fn lose_disk(&mut self) {
        self.queue.fail();
        self.pending_metadata = None;
        self.membership.error = Some(OwnerError::DiskFailed);
    }

    /// The place of a board to which a stream is wanted, and to which life of it.
    fn wanted_link(&self, to: BoardId) -> Option<(usize, Incarnation)> {
        let at = self.peer_index(to).filter(|_| !self.is_closed)?;
        let peer = &self.peers[at];
        Some((at, peer.connect_to.filter(|_| peer.stream.is_none())?))
    }

    /// Whether a stream to that board is wanted.
    #[must_use]
    pub fn wants_link(&self, to: BoardId) -> bool {
        self.wanted_link(to).is_some()
    }

    /// A stream begins to a board for which it was [wanted](Self::wants_link). No other has its key. `name` is random.
    pub fn connect(&mut self, to: BoardId, (key, ring): (StreamKey, R), now: Micros, name: u32) {
        if let Some((at, incarnation)) = self.wanted_link(to) {
            let link = Link::new(ring, now, incarnation, &self.sizes);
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
            self.on_frame(now, from, &body);
        }
    }

    /// Something authentic has come from a board.
    pub fn on_frame(&mut self, now: Micros, from: BoardId, body: &Body<'_>) {
        let Some(at) = self.peer_index(from) else {
            return;
        };
        match body {
            Body::Seen(ack) => {
                let Some(stream) = &mut self.peers[at].stream else {
                    return;
                };
                stream.link.on_ack(now, ack);
                while let Some(origin) = stream.link.next_acked() {
                    stream.progress_at = now;
                    note_acked(&mut self.queue, from, origin);
                }
            }
            Body::Word(bytes) => match (FollowerStatus::from_extended(bytes), &mut self.fetch) {
                (Ok((status, extension)), _) => self.on_status(now, at, status, extension),
                (Err(_), Some(fetch)) => fetch.on_slice(from, Slice::from_bytes(bytes)),
                (Err(_), None) => {}
            },
            Body::Chunk { .. } | Body::Part { .. } => {}
        }
    }

    /// Words may overtake one another.
    fn on_status(
        &mut self,
        now: Micros,
        at: usize,
        status: FollowerStatus,
        extension: Option<Extension>,
    ) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        if status.marked > stream.metadata_written {
            (stream.metadata_written, stream.progress_at) = (status.marked, now);
        }
        if status.flushed > stream.flushed {
            (stream.flushed, stream.progress_at) = (status.flushed, now);
            for entry in self.queue.iter_mut() {
                if entry.number <= status.flushed
                    && matches!(entry.part.kind, RequestKind::Flush { .. })
                {
                    entry.part.acked_by.set(stream.board, true);
                }
            }
        }
        if extension.map(|it| it.saved) > stream.extension.map(|it| it.saved) {
            stream.extension = extension;
        }
        let compared = status.compared;
        if stream.status.replace(status).is_none() {
            let stream = self.peers[at].stream.as_ref();
            let recent = stream.filter(|it| self.shows_recent_replica(at, it));
            let peer_in = recent.map(|it| it.link.to);
            self.peers[at].recent_in = peer_in.or(self.peers[at].recent_in);
        }
        for compared in compared.iter().filter(|it| it.number != 0) {
            self.on_compared(now, at, compared);
        }
    }

    /// The stream to the peer in that place ends. What its replica has not got it does not get by this one.
    pub(super) fn disconnect(&mut self, at: usize) {
        let peer = &mut self.peers[at];
        let Some(board) = peer.stream.as_ref().map(|it| it.board) else {
            return;
        };
        (peer.stream, self.membership.stable_in) = (None, None);
        self.abort_comparison(board);
        self.leave_barrier(board);
        for entry in self.queue.iter_mut() {
            entry.part.unsent_to.set(board, false);
            if let RequestKind::Compare {
                with, is_finished, ..
            } = &mut entry.part.kind
            {
                *is_finished |= *with == board;
            }
        }
    }

    /// Goes on with everything. `view` is what the cluster state says now. When it has to be called again if nothing
    /// happens.
    pub fn poll(
        &mut self,
        now: Micros,
        view: &ClusterView<'_>,
        board: &mut impl Board,
        send: &mut Send<'_>,
    ) -> Micros {
        (self.poll_again, self.needs_queue_space) = (false, false);
        self.note_start(board);
        self.decide(now, view, board);
        if let Some((metadata, begun)) = &mut self.pending_metadata
            && !*begun
        {
            *begun = board.write_mark(Tag::OWN, metadata);
        }
        self.poll_read_repair(board);
        self.inspect(board);
        for at in 0..PEERS {
            self.poll_comparison(at, board);
        }
        self.poll_barrier(now, board);
        self.submit_to_disk(board);
        for at in 0..PEERS {
            self.send_to_peer(at, now, board, send);
        }
        self.complete_requests();
        self.queue.release(|entry| {
            let is_over = match entry.part.kind {
                RequestKind::Compare { is_finished, .. } => {
                    is_finished && entry.disk != DiskState::Underway
                }
                RequestKind::Read { .. } => {
                    entry.part.is_completed && entry.disk != DiskState::Underway
                }
                _ => entry.part.is_completed,
            };
            is_over && entry.part.unsent_to.is_empty()
        });
        self.deadline(now)
    }

    /// Whether the board at the end of a stream has yet to answer something.
    pub(super) fn awaits(&self, stream: &Stream<R>) -> bool {
        let is_compared = |it: &Entry<Request>| it.part.compares_with(stream.board);
        let entries = self.queue.iter();
        stream.has_unacked()
            || (self.fetch.as_ref()).is_some_and(|it| it.awaits(stream.board))
            || entries
                .take_while(|it| it.number <= stream.compare_sent)
                .any(is_compared)
    }

    fn deadline(&self, now: Micros) -> Micros {
        if self.poll_again {
            return now;
        }
        let mut next = self.membership.deadline(now);
        for peer in &self.peers {
            if let Some(stream) = &peer.stream {
                // Writing checksums may take long, so it is asked about but does not count as a step that is owed.
                let asks = self.awaits(stream) || !stream.has_saved(stream.barrier_sent);
                next = next.min(stream.link.deadline(asks));
            } else if peer.retry_at > now {
                next = next.min(peer.retry_at);
            }
        }
        next
    }

    /// The guest is gone: what it has under way is answered as soon as this board's disk is done with it, and nothing
    /// more is taken.
    pub fn close(&mut self) {
        if self.is_closed {
            return;
        }
        for entry in self.queue.iter_mut() {
            let is_write = matches!(entry.part.kind, RequestKind::Write { .. });
            let is_unreplicated = !entry.part.acked_by.covers(self.membership.required);
            if is_write && entry.disk == DiskState::Waits && is_unreplicated {
                // Another replica may never have it, and this disk has not.
                entry.disk = DiskState::Failed;
                self.position = Position::UNKNOWN;
            }
            // Nobody is left to take the answer.
            entry.part.is_completed |= matches!(entry.part.kind, RequestKind::Read { .. });
        }
        (self.is_closed, self.reads) = (true, 0);
        (0..PEERS).for_each(|at| self.disconnect(at));
    }

    /// Whether the disk has nothing more to do for it.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.queue.is_empty() && self.pending_metadata.is_none()
    }

    /// Which write it has last.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// The change of the in-sync set for which it asks, if it does.
    #[must_use]
    pub fn proposed_change(&self) -> Option<&SetChange> {
        self.membership.proposed.as_ref()
    }

    /// Whether the disk says that this replica is the only one of that generation.
    #[must_use]
    pub fn is_alone(&self, generation: u32) -> bool {
        let alone = BoardSet::of(self.setup.board);
        (self.metadata.generation, self.metadata.members) == (generation, alone)
            && self.pending_metadata.is_none()
    }

    /// How many writes and other things are under way, and how many bytes of memory they have.
    #[must_use]
    pub fn in_flight(&self) -> (usize, usize) {
        (ENTRIES - self.queue.free_entries(), self.queue.used())
    }

    /// Why the guest cannot go on here, if that is so.
    #[must_use]
    pub fn error(&self) -> Option<OwnerError> {
        self.membership.error
    }

    pub(super) fn own_replica(&self) -> Replica {
        Replica {
            board: self.setup.board,
            incarnation: self.setup.incarnation,
            name: self.metadata.name,
        }
    }
}

/// All of a record has reached a board.
fn note_acked(queue: &mut RequestQueue<Request>, board: BoardId, origin: RecordOrigin) {
    let is_early = queue.fault.is(Mutation::FlushAnsweredEarly);
    let (RecordOrigin::Entry(number) | RecordOrigin::Repair(number, true)) = origin else {
        return;
    };
    let Some(Entry { part: item, .. }) = queue.get_mut(number) else {
        return;
    };
    match (&mut item.kind, origin) {
        (RequestKind::Compare { is_finished, .. }, RecordOrigin::Repair(..)) => *is_finished = true,
        (RequestKind::Write { .. }, _) => item.acked_by.set(board, true),
        (RequestKind::Flush { .. }, _) if is_early => item.acked_by.set(board, true),
        _ => {}
    }
}
