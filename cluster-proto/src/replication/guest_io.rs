//! How the guest's writes, discards and flushes enter the owner's queue, and how their completions leave it.

use super::owner::Owner;
use super::queue::{Action, DiskState, ENTRIES, Entry, SectorRange};
use super::request::{Request, RequestKind};
use super::{Board, Position, RING, SEGMENT};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet};

/// The guest fills no more entries than this while segments are compared, since each waits behind all earlier writes.
/// The rest of its share still bridges a stall of the follower's disk.
const ENTRIES_IN_TURN: usize = 18;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Whether the guest may now read, flush, or write up to a [`SEGMENT`]. The first call asks for the volumes to be
    /// opened.
    pub fn can_accept(&mut self) -> bool {
        (self.membership.is_wanted, self.has_guest_request) = (true, true);
        // During a comparison, part of the queue is reserved for it.
        let compares = self.streams().any(|it| self.compared_next(it).is_some());
        if compares && self.is_ending_resync() {
            return false;
        }
        let (most, least) = match compares || self.needs_queue_space {
            true if self.queue.has_reads() && !self.pacer.is_stalled => {
                (RING / 2, ENTRIES - ENTRIES_IN_TURN)
            }
            true => (RING / 2, ENTRIES / 4),
            false => (RING, 1),
        };
        let is_within_share = self.queue.used() < most && self.queue.free_entries() > least;
        let is_open = self.membership.is_open && !self.membership.lacks_copies && !self.is_closed;
        is_open && is_within_share && self.queue.has_space(SEGMENT)
    }

    /// Queues a write of at most a [`SEGMENT`]. `fill` copies its data into the ring buffer.
    /// [`next_done`](Self::next_done) returns `token` when it has completed.
    ///
    /// # Panics
    /// If the queue is full; see [`can_accept`](Self::can_accept).
    pub fn write(
        &mut self,
        board: &mut impl Board,
        run: SectorRange,
        token: u32,
        fill: impl FnOnce(&mut [u8]),
    ) {
        let at = self.push_write(board, run, run.bytes(), Action::Write, token);
        fill(board.memory(at, run.bytes()));
    }

    /// Like [`write`](Self::write), for zeros. It takes any number of sectors.
    ///
    /// # Panics
    /// If the queue is full; see [`can_accept`](Self::can_accept).
    pub fn discard(&mut self, board: &mut impl Board, run: SectorRange, token: u32) {
        self.push_write(board, run, 0, Action::Discard, token);
    }

    /// Queues a write or a discard, and returns the offset of its `bytes` in the ring buffer.
    fn push_write(
        &mut self,
        board: &mut impl Board,
        run: SectorRange,
        bytes: usize,
        action: Action,
        token: u32,
    ) -> usize {
        let request = self.new_request(RequestKind::Write { token });
        let entry = self.queue.push_action(run, bytes, action, request);
        let entry = entry.expect("the caller has checked for space");
        (entry.sequence, self.writes.queued) = (entry.number, entry.number);
        board.barriers().note_write();
        self.position = Position {
            epoch: self.setup.epoch,
            number: entry.number,
        };
        entry.at
    }

    /// Queues a flush, which makes all completed writes durable on all in-sync replicas.
    ///
    /// # Panics
    /// If the queue is full; see [`can_accept`](Self::can_accept).
    pub fn flush(&mut self, token: u32) {
        let pushed = self.push_binding_flush(Some(token));
        assert!(pushed.is_some(), "who flushes has asked for room");
    }

    /// Whether the guest is writing, so that its next writes would queue up behind a comparison.
    pub(super) fn is_guest_writing(&self) -> bool {
        self.queue.is_recent(self.writes.queued)
    }

    /// Whether the guest would have to wait if the queue's reads did.
    pub(super) fn are_reads_urgent(&self) -> bool {
        let set = &self.membership;
        let is_paused = set.is_wanted && (!set.is_open || set.lacks_copies);
        is_paused || self.reads > 0 || self.is_guest_writing()
    }

    /// The followers that get the guest's writes.
    #[inline]
    pub(super) fn write_recipients(&self) -> BoardSet {
        let streams = self.streams().filter(|it| it.gets_writes());
        streams.map(|it| it.board).collect()
    }

    /// A request for all followers that are in sync or being resynced.
    #[inline]
    fn new_request(&self, part: RequestKind) -> Request {
        Request {
            kind: part,
            is_completed: false,
            unsent_to: self.write_recipients(),
            acked_by: BoardSet(0),
        }
    }

    pub(super) fn push_flush(&mut self, token: Option<u32>) -> Option<u64> {
        let position = self.position;
        let item = self.new_request(RequestKind::Flush { token, position });
        Some(self.queue.push(SectorRange::NONE, 0, item)?.number)
    }

    /// Queues a request for one follower, without a completion. Returns false if the queue is full.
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

    /// Whether a pending write overlaps these sectors. A read of them has to wait, or the guest could see data that
    /// another replica never gets.
    #[must_use]
    pub fn overlaps_pending_write(&self, run: &SectorRange) -> bool {
        let is_write = |entry: &Entry<Request>| {
            matches!(entry.part.kind, RequestKind::Write { .. }) && !entry.part.is_completed
        };
        self.queue.overlaps(run, is_write)
    }

    /// Returns the token of the next completed write or flush, and whether it succeeded.
    ///
    /// Completions are held back while there are fewer replicas than the configured minimum. By the time there are
    /// enough again, the new replica has the data.
    #[inline]
    pub fn next_done(&mut self) -> Option<(u32, bool)> {
        let is_short = self.membership.lacks_copies;
        if is_short && !self.is_closed {
            return None;
        }
        let (token, succeeded) = self.done.pop_front()?;
        Some((token, succeeded && !is_short))
    }
}
