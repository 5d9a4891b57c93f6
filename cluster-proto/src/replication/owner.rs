//! The owner: the replication engine on the board that runs the guest.
//!
//! It puts the guest's writes and flushes into one queue, so that all replicas apply them in the same order. This file
//! has its state and takes disk completions; `guest_io` and `replies` take the other inputs. [`Owner::poll`] acts on
//! them, mostly through `write_path`.

use heapless::{Deque, Vec};

use super::comparison::{Comparing, ComparisonRequest};
use super::divergence::FlushedWrites;
use super::fault::Fault;
use super::fetch::Fetch;
use super::full_pool::FullPool;
use super::link::Link;
use super::membership::SetMembership;
use super::pacing::Pacer;
use super::peer::{Peer, Progress, Stream};
use super::queue::{Action, DiskState, ENTRIES, Entry, RequestQueue};
use super::repair::Repair;
use super::request::{Request, RequestKind};
use super::resync::Barrier;
use super::summary::ReplicaSummary;
use super::volume_change::ChangeStep;
use super::{Board, PEERS, Position, ReplicaMetadata, Tag};
use crate::bulk::frame::{Body, StreamKey};
use crate::bulk::{Chunk, LAP_CHUNKS};
use crate::ids::{BoardId, BoardSet, Epoch, Incarnation, Micros};
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::state::types::{Replica, SetChange};

pub use super::members::{ClusterView, PeerBoard, PeerBoards};
pub use super::membership::OwnerError;

/// Sends a frame to a board, under the key of the stream to that board.
pub type Send<'a> = dyn FnMut(BoardId, &StreamKey, &Body<'_>) + 'a;

/// The initial state of an owner.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// This board.
    pub board: BoardId,
    /// This board's incarnation.
    pub incarnation: Incarnation,
    /// The ownership epoch.
    pub epoch: Epoch,
    /// The replica metadata on this board's disk.
    pub mark: ReplicaMetadata,
    /// The highest generation that its [joining](crate::state::types::Volume::is_joining) volumes have had. The set's
    /// must pass that, or an old copy of one would seem newer than the cluster state, and never be resynced.
    pub joining_generation: u32,
    /// The last write that this board's replica has received.
    pub position: Position,
    /// A random identity for the replica, in case it has none.
    pub name: u32,
    /// Whether this board's disk has already failed a write to the replica.
    pub has_failed: bool,
}

/// Replicates the volumes of a guest that runs on this board. `R` is the retransmission ring of a stream.
pub struct Owner<R> {
    pub(super) setup: Setup,
    pub(super) sizes: Vec<u64, MAX_GUEST_VOLUMES>,
    pub(super) queue: RequestQueue<Request>,
    /// A follower keeps its index for as long as it is assigned a replica.
    pub(super) peers: [Peer<R>; PEERS],
    pub(super) position: Position,
    pub(super) metadata: ReplicaMetadata,
    /// Metadata that has to be written to this board's disk, and whether that write has been submitted.
    pub(super) pending_metadata: Option<(ReplicaMetadata, bool)>,
    pub(super) membership: SetMembership,
    /// The number of the newest flush that all required replicas have completed.
    pub(super) confirmed: u64,
    pub(super) writes: FlushedWrites,
    /// The queue number of the record that has started this owner's newest [history](super::lineage).
    pub(super) history_start: Option<u64>,
    /// A follower whose [divergence](super::divergence) has yet to be reported.
    pub(super) diverged: Option<BoardId>,
    /// The [barrier](super::barriers) in flight.
    pub(super) barrier: Option<Barrier>,
    pub(super) barrier_started_at: Micros,
    /// True if a comparison has used up its budget for one poll, and can continue at once.
    pub(super) poll_again: bool,
    /// True if the last poll found no space in the queue for the owner's own requests.
    pub(super) needs_queue_space: bool,
    pub(super) done: Deque<(u32, bool), ENTRIES>,
    pub(super) is_closed: bool,
    pub(super) comparing: Option<Comparing>,
    /// The one before, whose result may not have been fetched yet.
    pub(super) previous_comparison: Option<Comparing>,
    pub(super) next_comparison: Option<ComparisonRequest>,
    /// The block that is being fetched from a follower for a repair. `fetches` numbers these requests.
    pub(super) fetch: Option<Fetch>,
    pub(super) fetches: u64,
    pub(super) repair: Option<Repair>,
    /// There may be entries that have yet to be verified.
    pub(super) needs_inspection: bool,
    /// The number of verified reads in flight.
    pub(super) reads: u32,
    /// The disk's [barrier number](super::barriers) at this owner's first poll.
    pub(super) barrier_number_at_start: Option<u32>,
    /// An in-sync replica with a higher barrier number than this has newer data than this board.
    pub(super) tolerated_barrier_number: u32,
    /// This replica at the owner's first poll, if it is in a pool.
    pub(super) summary_at_start: ReplicaSummary,
    /// False if the guest has been left to a pool with later writes too often.
    pub(super) may_defer: bool,
    pub(super) change: Option<ChangeStep>,
    pub(super) full: FullPool,
    /// True if the guest has made a request since a resync last looked. The resync then `yields_until` a later time.
    pub(super) has_guest_request: bool,
    pub(super) yields_until: Micros,
    pub(super) pacer: Pacer,
    /// True if the disk has finished a request that has not been completed yet.
    pub(super) may_complete: bool,
    pub(super) lap_chunks: u32,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Creates the owner of volumes with these `sizes`, in sectors.
    #[must_use]
    pub fn new(setup: Setup, sizes: &[u64], now: Micros) -> Self {
        Self {
            setup,
            sizes: sizes.iter().take(MAX_GUEST_VOLUMES).copied().collect(),
            queue: RequestQueue::new(),
            peers: [const { Peer::VACANT }; PEERS],
            // A resync passes this position on, so copies that the guest never writes still match at its next start.
            position: match setup.position {
                Position::UNKNOWN => Position {
                    epoch: setup.epoch,
                    number: 0,
                },
                known => known,
            },
            metadata: setup.mark,
            pending_metadata: None,
            membership: SetMembership::new(now, setup.has_failed),
            confirmed: 0,
            writes: FlushedWrites::default(),
            history_start: None,
            diverged: None,
            barrier: None,
            barrier_started_at: now,
            poll_again: false,
            needs_queue_space: false,
            done: Deque::new(),
            is_closed: false,
            comparing: None,
            previous_comparison: None,
            next_comparison: None,
            fetch: None,
            fetches: 0,
            repair: None,
            needs_inspection: false,
            reads: 0,
            barrier_number_at_start: None,
            tolerated_barrier_number: 0,
            summary_at_start: ReplicaSummary::default(),
            may_defer: true,
            change: None,
            full: FullPool::default(),
            has_guest_request: false,
            yields_until: now,
            pacer: Pacer::default(),
            may_complete: false,
            lap_chunks: LAP_CHUNKS,
        }
    }

    /// Selects a deliberate fault, for the simulator.
    pub fn mutate(&mut self, fault: Fault) {
        self.queue.fault = fault;
    }

    /// Shortens the streams' laps, so that a test reaches their end.
    pub fn set_lap_chunks(&mut self, chunks: u32) {
        self.lap_chunks = chunks;
    }

    #[inline]
    pub(super) fn streams(&self) -> impl Iterator<Item = &Stream<R>> {
        self.peers.iter().filter_map(|it| it.stream.as_ref())
    }

    /// The index of `board` in `peers`.
    #[inline]
    pub(super) fn peer_index(&self, board: BoardId) -> Option<usize> {
        self.peers.iter().position(|it| it.board == Some(board))
    }

    /// The connected followers whose resync progress satisfies `predicate`.
    pub(super) fn peers_where(&self, predicate: fn(Progress) -> bool) -> BoardSet {
        let streams = self.streams().filter(|it| predicate(it.progress));
        streams.map(|it| it.board).collect()
    }

    /// The followers that have all of the owner's data, and receive every write.
    #[must_use]
    pub fn in_sync(&self) -> BoardSet {
        self.peers_where(|it| it == Progress::InSync)
    }

    /// Handles the completion of a request to this board's disk.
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
        self.may_complete = true;
        let Some(entry) = self.queue.complete(tag, succeeded).filter(|_| !succeeded) else {
            return;
        };
        match &mut entry.part.kind {
            // `repair` handles failed reads.
            RequestKind::Compare { .. } | RequestKind::Read { .. } => {}
            // The guest fails over to a board with a complete replica.
            _ if self.membership.can_fail_over => {
                self.membership.error = Some(OwnerError::DiskFailed)
            }
            // The guest gets the error. Resyncs start over, since they may have passed these sectors already, and this
            // replica no longer matches its position.
            _ => {
                self.membership.given_up = self.peers_where(|_| true);
                self.position = Position::UNKNOWN;
                self.queue.leave_history();
                self.fail_change();
            }
        }
    }

    /// Handles an update for which this board's pool had no space. It waits, and is submitted again.
    pub fn complete_full(&mut self, tag: Tag) {
        self.may_complete = true;
        self.queue.complete_full(tag);
    }

    /// Handles the loss of this board's disk: all its requests fail.
    pub fn lose_disk(&mut self) {
        self.queue.fail();
        self.may_complete = true;
        self.pending_metadata = None;
        self.membership.error = Some(OwnerError::DiskFailed);
    }

    /// Has a new owner start as after a restart of its board, because its disk has failed and recovered.
    pub fn assume_restart(&mut self) {
        self.membership.assumes_restart = true;
    }

    /// Makes a new owner a [keeper](crate::state::ClusterState::keeper). It waits for no guest, and always gives way
    /// to a copy that has come further.
    pub fn become_keeper(&mut self) {
        (self.membership.is_keeper, self.membership.is_wanted) = (true, true);
    }

    /// Whether this owner is a keeper.
    #[must_use]
    pub fn is_keeper(&self) -> bool {
        self.membership.is_keeper
    }

    /// Whether [that](Self::assume_restart) still holds, because the cluster has not yet agreed on a set that this
    /// owner has asked for.
    #[must_use]
    pub fn assumes_restart(&self) -> bool {
        self.membership.assumes_restart
    }

    /// The peer index and the incarnation of `to`, if a stream to it has to be opened.
    #[inline]
    fn wanted_link(&self, to: BoardId) -> Option<(usize, Incarnation)> {
        let at = self.peer_index(to).filter(|_| !self.is_closed)?;
        let peer = &self.peers[at];
        Some((at, peer.connect_to.filter(|_| peer.stream.is_none())?))
    }

    /// Whether the caller should [`connect`](Self::connect) to this board.
    #[must_use]
    #[inline]
    pub fn wants_link(&self, to: BoardId) -> bool {
        self.wanted_link(to).is_some()
    }

    /// Opens a stream to a board, if one is [wanted](Self::wants_link). `key` must be unique to this stream. `name` is
    /// a random identity that the follower's replica gets after a resync.
    pub fn connect(&mut self, to: BoardId, (key, ring): (StreamKey, R), now: Micros, name: u32) {
        if let Some((at, incarnation)) = self.wanted_link(to) {
            let link = Link::new(ring, now, incarnation, &self.sizes);
            self.peers[at].stream = Some(Stream::new(to, link, key, name, now));
        }
    }

    /// Whether the network path to this board seems to have lost a chunk.
    #[must_use]
    pub fn has_lost(&self, to: BoardId, now: Micros) -> bool {
        let mut streams = self.streams();
        streams.any(|it| it.board == to && it.link.has_lost(now))
    }

    /// Closes the stream to peer `at`, and forgets what was still to be sent on it.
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

    /// Does all pending work, given the current `view` of the cluster state. Returns when to poll again if nothing else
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
        if self.needs_inspection {
            self.inspect(board);
        }
        if self.next_comparison.is_some() {
            self.begin_next_comparison();
        }
        self.poll_pool(board);
        for at in 0..PEERS {
            let Some(stream) = &self.peers[at].stream else {
                continue;
            };
            let compares = self.compared_next(stream).is_some();
            if stream.damaged.is_some() {
                self.serve_damaged_block(at, board);
            }
            if compares {
                self.poll_comparison(at, now, board);
            }
        }
        self.poll_barrier(now, board);
        if self.writes.is_record_due(now) {
            self.record_flush_limit(now, board);
        }
        self.submit_to_disk(board);
        for at in 0..PEERS {
            self.send_to_peer(at, now, board, send);
        }
        if self.may_complete || self.is_closed {
            let confirmed = self.confirmed;
            self.complete_requests();
            self.poll_again |= self.confirmed != confirmed && self.is_ending_resync();
        }
        if self.change.is_some() {
            self.poll_change(board);
        }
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

    /// Whether the owner is waiting for any answer from this follower.
    pub(super) fn awaits(&self, stream: &Stream<R>) -> bool {
        let is_compared = |it: &Entry<Request>| it.part.compares_with(stream.board);
        let entries = self.queue.iter();
        stream.has_unacked()
            || stream.awaits_answer()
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
        if self.pacer.paused_until > now {
            next = next.min(self.pacer.paused_until);
        }
        for peer in &self.peers {
            if let Some(stream) = &peer.stream {
                // Storing a barrier number can be slow, so the follower is polled for it, but cannot time out over it.
                let asks = self.awaits(stream) || !stream.has_saved(stream.barrier_sent);
                next = next.min(stream.link.deadline(asks));
            } else if peer.retry_at > now {
                next = next.min(peer.retry_at);
            }
        }
        next
    }

    /// Shuts down after the guest has stopped. No new requests are accepted, and pending ones complete as soon as this
    /// board's disk has finished with them.
    pub fn close(&mut self) {
        if self.is_closed {
            return;
        }
        let mut has_gap = false;
        for entry in self.queue.iter_mut() {
            let is_write = entry.action != Action::None;
            let is_unreplicated = !entry.part.acked_by.covers(self.membership.required);
            if is_write && entry.disk == DiskState::Waits && is_unreplicated {
                // A follower may never get this write, so it must not reach this disk either.
                entry.disk = DiskState::Failed;
                has_gap = true;
                if entry.sequence != 0 {
                    self.position = Position::UNKNOWN;
                }
            }
            // The guest no longer waits for its reads.
            entry.part.is_completed |= matches!(entry.part.kind, RequestKind::Read { .. });
        }
        if has_gap {
            self.queue.leave_history();
        }
        self.full.release();
        self.fail_change();
        (self.is_closed, self.reads) = (true, 0);
        (0..PEERS).for_each(|at| self.disconnect(at));
    }

    /// Whether no request is pending, so that the owner can be dropped.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.queue.is_empty() && self.pending_metadata.is_none()
    }

    /// The last write that this replica has received.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// The change to the in-sync set that the caller should propose to the cluster, if any.
    #[must_use]
    pub fn proposed_change(&self) -> Option<&SetChange> {
        self.membership.proposed.as_ref()
    }

    /// Whether the metadata on disk names this replica as the only member in `generation`.
    #[must_use]
    pub fn is_alone(&self, generation: u32) -> bool {
        let alone = BoardSet::of(self.setup.board);
        (self.metadata.generation, self.metadata.members) == (generation, alone)
            && self.pending_metadata.is_none()
    }

    /// The number of queued requests, and the bytes that they occupy in the ring buffer.
    #[must_use]
    pub fn in_flight(&self) -> (usize, usize) {
        (ENTRIES - self.queue.free_entries(), self.queue.used())
    }

    /// The reason why the guest cannot continue on this board, if there is one.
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
