//! The follower: the replication engine on a board that holds a replica and does not run the guest.
//!
//! It decodes the owner's [records](super::record) into a request queue, and applies them to its disk in the owner's
//! order. A write is acknowledged as soon as it is in memory. The queue therefore outlives the stream that filled it,
//! and has to drain before the volumes are used for anything else.

mod apply;
mod decode;
mod marks;
mod pool_tasks;
mod rereads;
mod state;

use super::fault::Fault;
use super::pool::{DIVERGED_PREFIX, Dataset};
use super::pool_messages::{DamagedBlock, PoolRecord};
use super::queue::{RequestQueue, SectorRange};
use super::status::{DiskProgress, FollowerHealth, FollowerStatus, SLICE, Slice};
use super::{Board, MAX_COMPARISONS, Position, ReplicaMetadata, SEGMENT, Tag};
use crate::bulk::credit::Credit;
use crate::bulk::frame::{Body, MAX_REPLY, StreamId, StreamKey};
use crate::bulk::{Ack, CHUNK, Chunk, MAX_RING, MIN_WINDOW, ReceiveWindow, ReceiverStatus};
use crate::ids::{BoardId, Incarnation};
use crate::manifest::MAX_GUEST_VOLUMES;
use decode::MAX_USED;
use pool_tasks::PoolTasks;
use state::ReplicaState;

/// Whether board `own` may switch from the stream `newest` to the stream `name`. The new stream has to be addressed to
/// this board, and must not be a replay of an older one.
#[must_use]
pub fn may_follow(own: BoardId, name: StreamId, newest: Option<StreamId>) -> bool {
    name.id.is_addressed_to(own)
        && newest.is_none_or(|it| (name.epoch, name.id) > (it.epoch, it.id))
}

/// Within a long record, an ack is sent after this many frames.
const ACK_EVERY: u8 = 8;
/// The chunks for which a stream always has credit: its `Hello` and its first `Prune`.
const OPENING_CHUNKS: u32 = 2;

/// Maintains the replica of a guest that runs on another board. `R` is the ring for chunks that arrive out of order.
pub struct Follower<R> {
    incoming: Option<ReceiveWindow<R>>,
    /// The number of frames received since the last ack.
    unacked_frames: u8,
    /// The last credit that was sent.
    credit: Credit,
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
            credit: Credit::UNLIMITED,
            replica: ReplicaState {
                queue: RequestQueue::new(),
                incarnation: own,
                sizes: sizes.iter().take(MAX_GUEST_VOLUMES).copied().collect(),
                has_hello: false,
                takes_only_prunes: false,
                is_partial: false,
                next_position: None,
                position,
                has_failed: false,
                was_resynced: false,
                is_resyncing: false,
                deferred_mark: None,
                last_boundary: 0,
                last_urgent: 0,
                metadata,
                status: FollowerStatus::new(FollowerHealth::Ready, position, metadata),
                extension: None,
                saving: None,
                is_status_due: true,
                fetched: None,
                is_in_history: false,
                tasks: PoolTasks::default(),
                damaged: None,
                damage_reports: 0,
            },
        }
    }

    /// Selects a deliberate fault, for the simulator.
    pub fn mutate(&mut self, fault: Fault) {
        self.replica.queue.fault = fault;
    }

    /// Switches to a new stream. Complete writes from the previous stream still reach the disk.
    pub fn begin(&mut self, ring: R) {
        self.credit = Credit::UNLIMITED;
        self.incoming = Some(ReceiveWindow::new(ring));
        self.replica.begin();
    }

    /// See [`Receiver::opens_lap`](crate::bulk::Receiver::opens_lap).
    #[must_use]
    #[inline]
    pub fn opens_lap(&self, number: u32) -> bool {
        (self.incoming.as_ref()).is_some_and(|it| it.opens_lap(number))
    }

    /// Follows the owner into its stream's next lap.
    pub fn begin_lap(&mut self) {
        if let Some(incoming) = &mut self.incoming {
            self.credit.rewind(incoming.begin_lap());
        }
    }

    /// Closes the stream. Complete writes still reach the disk.
    pub fn end(&mut self) {
        self.incoming = None;
        self.replica.begin();
    }

    /// Whether [`receive`](Self::receive) may be called. It always may: credits hold the owner back, and a chunk that
    /// exceeds them is ignored.
    #[must_use]
    pub fn can_accept(&self) -> bool {
        true
    }

    /// Handles an authenticated frame from the owner.
    pub fn receive(&mut self, board: &mut impl Board, body: &Body<'_>) {
        self.enqueue(board, body);
        self.poll(board);
    }

    /// Like [`receive`](Self::receive), for a caller that [polls](Self::poll) once after several.
    pub fn enqueue(&mut self, board: &mut impl Board, body: &Body<'_>) {
        let (replica, Some(incoming)) = (&mut self.replica, &mut self.incoming) else {
            return;
        };
        let before = incoming.ack(ReceiverStatus::Going);
        // An answer would make the owner think that the chunk is too long for the network.
        if !replica.has_space_for(body, &before) {
            return;
        }
        let taken = incoming.receive(body, |chunk| replica.receive(board, chunk));
        if taken.is_err() {
            (replica.status.standing, replica.is_status_due) = (FollowerHealth::Malformed, true);
        }
        // The owner asks for the status by sending a duplicate.
        if incoming.ack(ReceiverStatus::Going) == before {
            (replica.is_status_due, replica.tasks.is_answer_due) = (true, true);
        }
        self.unacked_frames = self.unacked_frames.saturating_add(1);
    }

    /// Whether to answer now: the status is due, a record is complete, a chunk is missing, the credit is used
    /// up, or enough frames have arrived.
    #[must_use]
    pub fn is_ack_due(&self) -> bool {
        let ack = self
            .incoming
            .as_ref()
            .map(|it| it.ack(ReceiverStatus::Going));
        let is_stuck = ack.is_some_and(|ack| ack.beyond != 0 || ack.next >= self.credit.limit);
        let is_due = !self.replica.is_partial || is_stuck || self.unacked_frames >= ACK_EVERY;
        self.replica.is_status_due || self.unacked_frames > 0 && is_due
    }

    /// Returns the ack to send, and the status if that is due.
    pub fn take_ack(&mut self) -> Option<(Ack, Option<&FollowerStatus>)> {
        let ack = self.incoming.as_mut()?.ack(ReceiverStatus::Going);
        self.unacked_frames = 0;
        let is_status_due = core::mem::take(&mut self.replica.is_status_due);
        Some((ack, is_status_due.then_some(&self.replica.status)))
    }

    /// Sends the owner whatever is due: fetched data, an answer, a credit, an ack, and the status.
    pub fn answer(&mut self, send: &mut dyn FnMut(&Body<'_>)) {
        self.send_fetched(send);
        let tasks = &mut self.replica.tasks;
        if core::mem::take(&mut tasks.is_answer_due)
            && let Some(answer) = &tasks.answer
        {
            send(&Body::Word(answer.to_bytes(&mut [0; MAX_REPLY])));
        }
        let is_ack_due = self.is_ack_due();
        self.send_credit(is_ack_due, send);
        if !is_ack_due {
            return;
        }
        let damaged = self.replica.damaged;
        if let Some(pool) = self.replica.pool_status() {
            pool.damaged = damaged;
        }
        if let Some((ack, status)) = self.take_ack() {
            send(&Body::Seen(ack));
            if status.is_some() {
                let ReplicaState {
                    status, extension, ..
                } = &self.replica;
                send(&Body::Word(
                    status.to_extended(*extension, &mut [0; MAX_REPLY]),
                ));
            }
        }
    }

    /// Whether the owner has asked for the status since the last [`answer`](Self::answer).
    #[must_use]
    pub fn is_asked(&self) -> bool {
        self.replica.tasks.is_answer_due
    }

    /// Tells a waiting owner how many `requests` this board's disk has completed, so that it can tell slow from hung.
    pub fn send_disk_progress(&self, requests: u64, send: &mut dyn FnMut(&Body<'_>)) {
        send(&Body::Word(&DiskProgress(requests).to_bytes()));
    }

    /// Tells the owner how many more chunks fit. A follower that keeps up sends no credits.
    fn send_credit(&mut self, is_ack_due: bool, send: &mut dyn FnMut(&Body<'_>)) {
        let (Some(incoming), Some(_)) = (&self.incoming, &self.replica.extension) else {
            return;
        };
        let (next, queue) = (
            incoming.ack(ReceiverStatus::Going).next,
            &self.replica.queue,
        );
        // The first chunk of a write or a comparison takes up to a segment at once.
        let segments = if self.replica.is_resyncing {
            1 + MAX_COMPARISONS
        } else {
            1
        };
        let bytes = MAX_USED.saturating_sub(queue.used() + segments * SEGMENT);
        let limit = match self.replica.free_entries().min(bytes / CHUNK) {
            MAX_RING.. => u32::MAX,
            chunks => next.saturating_add(chunks as u32).max(OPENING_CHUNKS),
        };
        let last = self.credit;
        let is_running_out = last.limit.saturating_sub(next) < MIN_WINDOW;
        let is_due = match limit == last.limit {
            true => last.sequence > 0 && self.replica.is_status_due,
            false => is_ack_due || is_running_out,
        };
        if is_due {
            self.credit = Credit {
                sequence: last.sequence + 1,
                limit,
            };
            send(&Body::Word(&self.credit.to_bytes()));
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

    /// Like [`complete`](Self::complete), for a caller that [polls](Self::poll) once after several.
    pub fn note_completion(
        &mut self,
        board: &mut impl Board,
        key: &StreamKey,
        tag: Tag,
        succeeded: bool,
    ) {
        self.replica.complete(board, key, tag, succeeded);
    }

    /// Handles an update for which the pool had no space. It waits, and the replica leaves the in-sync set meanwhile.
    pub fn complete_full(&mut self, tag: Tag) {
        self.replica.queue.complete_full(tag);
    }

    /// Whether an update waits for space in the pool.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.replica.queue.is_full()
    }

    /// Whether the resync waits because the pool has no space for the snapshot of this diverged copy.
    #[must_use]
    #[cold]
    pub fn cannot_keep_diverged_copy(&self, board: &mut impl Board) -> bool {
        matches!(
            self.replica.queue.refused_record(board),
            Some(PoolRecord::Snapshot { info, .. }) if info.name.starts_with(DIVERGED_PREFIX)
        )
    }

    /// Drops the updates that wait for space, if any, so that the queue drains. The replica has failed then.
    pub fn abandon(&mut self) {
        if self.is_full() {
            self.replica.fail();
        }
    }

    /// Asks the owner for a damaged block of a volume or of its `snapshot`. Returns false if that is not possible now.
    pub fn repair_block(&mut self, block: SectorRange, snapshot: Option<u64>) -> bool {
        let replica = &mut self.replica;
        if replica.damaged.is_some() || replica.pool_status().is_none() {
            return false;
        }
        replica.damage_reports = replica.damage_reports.wrapping_add(1);
        replica.damaged = Some(DamagedBlock {
            number: replica.damage_reports,
            dataset: Dataset {
                volume: block.volume,
                snapshot,
            },
            sector: block.first,
        });
        replica.is_status_due = true;
        true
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
