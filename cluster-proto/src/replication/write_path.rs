//! The three stages of a queued write on the owner: [`Owner::send_to_peer`] replicates it, [`Owner::submit_to_disk`]
//! writes it locally once the in-sync followers have it, and [`Owner::complete_requests`] reports it to the guest.
//!
//! The *owner* is the replica on the guest's board, and the *followers* are the others, whatever their roles in Raft. A
//! *comparison* sends a follower the digests of some blocks, to find those that differ. A *barrier* is a periodic flush
//! of all replicas.
//!
//! In a queue [`Entry`], `run` is the sectors, `at` the offset of the data in the ring buffer, and `part` the request.
//!
//! Tests for a [`Mutation`] select deliberate faults for the simulator. They are always false on a board.

use core::fmt::Write as _;
use core::task::Poll;

use super::fault::{Fault, Mutation};
use super::link::RecordOrigin;
use super::owner::{Owner, Send};
use super::peer::{Progress, Stream};
use super::pool::{Dataset, PoolVolumes, SnapshotInfo, UNPROVEN_PREFIX, WHOLE_VOLUME};
use super::pool_messages::PoolRecord;
use super::queue::{Action, DiskState, Entry, RequestQueue, SectorRange};
use super::record::{DIGEST, HEAD, Record};
use super::request::{Request, RequestKind};
use super::resync::{Barrier, next_repair};
use super::tombstones::Tombstones;
use super::verification::{VOID_CHECKSUM, each_block};
use super::{BLOCK, BLOCKS, Board, NO_CHECKSUM, Operation, Position, ReplicaMetadata};
use crate::bulk::Chunk;
use crate::bulk::frame::Body;
use crate::ids::{BoardSet, Epoch, Micros};
use crate::manifest::MAX_GUEST_VOLUMES;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    fn submit_flushes(&mut self, board: &mut impl Board) {
        // A flush is submitted only when all earlier writes have finished, since it has to cover them.
        for entry in self.queue.iter_mut() {
            match entry.part.kind {
                RequestKind::Write { .. } | RequestKind::Pool if !entry.is_settled() => break,
                RequestKind::Flush { .. }
                    if entry.disk == DiskState::Waits && board.flush(entry.tag()) =>
                {
                    entry.disk = DiskState::Underway;
                }
                _ => {}
            }
        }
    }

    pub(super) fn submit_to_disk(&mut self, board: &mut impl Board) {
        if self.queue.has_flushes() {
            self.submit_flushes(board);
        }
        // The owner writes to its disk only after every in-sync follower has the data.
        let fault = self.queue.fault;
        let is_early = fault.is(Mutation::WriteAnsweredEarly);
        let required = self.membership.required;
        let is_ready =
            |entry: &Entry<Request>| is_early || is_replicated(&entry.part, required, fault);
        // A comparison or a read. Later writes to its sectors wait until it has ended.
        let operation =
            |entry: &Entry<Request>| entry.part.holds_sectors().then_some(Operation::Read);
        let holds = !fault.is(Mutation::ComparisonHoldsNothing);
        let still_blocks = |entry: &Entry<Request>| holds && entry.part.holds_sectors();
        self.queue.submit_updates(board, is_ready, still_blocks);
        if self.queue.has_reads() {
            let is_background = !self.are_reads_urgent();
            if is_background {
                board.pool().set_background(true);
            }
            self.queue.submit(board, operation, still_blocks);
            if is_background {
                board.pool().set_background(false);
            }
        }
    }

    /// Sends one batch to peer `at`: retransmissions, then control records, then blocks that a comparison found to
    /// differ, then queued requests.
    pub(super) fn send_to_peer(
        &mut self,
        at: usize,
        now: Micros,
        board: &mut impl Board,
        send: &mut Send<'_>,
    ) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        let to = stream.board;
        let mut budget = (stream.link).retransmit(now, &mut |body| send(to, &stream.key, body));
        loop {
            let mut send = |body: &Body<'_>| send(to, &stream.key, body);
            budget = stream.link.send(now, board, budget, &mut send);
            if !stream.link.is_free() {
                return;
            }
            if let Some(entry) = stream.copying.take().and_then(|it| self.queue.get_mut(it)) {
                entry.part.unsent_to.set(to, false);
            }
            if budget == 0 || !stream.link.keep_lap(&mut stream.key, self.lap_chunks) {
                return;
            }
            if stream.is_prune_due && stream.status.is_some() {
                stream.begin_prune(self.sizes.len() as u8, self.queue.fault, board.pool());
                // A resync or a deletion may have been waiting for a record that was not needed.
                self.poll_again = true;
            } else if core::mem::take(&mut stream.is_metadata_due) {
                stream.begin_metadata(stream.metadata);
            } else if core::mem::take(&mut stream.is_keeping_due) {
                stream.begin_keeping(self.sizes.len());
            } else if let Some(fetch) = &mut self.fetch
                && let Some(record) = fetch.next_request(to, now)
            {
                let version = fetch.version.unwrap_or_default().to_bytes();
                let payload = &version[..record.payload()];
                stream.link.begin(&record, payload, 0, RecordOrigin::Other);
            } else if self.queue.has_reads()
                && let Some((record, at, origin)) = next_repair(&mut self.queue, to, board)
            {
                if stream.progress == Progress::InSync && !matches!(record, Record::Heal { .. }) {
                    // The next barrier flushes it on the follower.
                    board.barriers().note_change();
                }
                stream.resync_sent += (HEAD + record.payload()) as u64;
                stream.link.begin(&record, &[], at, origin);
            } else {
                let barrier = self.barrier.filter(|it| it.with.has(to));
                if !stream.begin_next(&mut self.queue, self.setup.epoch, barrier, board) {
                    return;
                }
            }
        }
    }

    /// Completes the writes and flushes that this disk has finished and all required followers have acknowledged.
    pub(super) fn complete_requests(&mut self) {
        let (required, fault) = (self.membership.required, self.queue.fault);
        self.may_complete = false;
        for entry in self.queue.iter_mut() {
            if entry.part.is_completed || !entry.is_settled() {
                continue;
            }
            let is_acked = is_replicated(&entry.part, required, fault);
            let token = match entry.part.kind {
                RequestKind::Write { token, .. } if fault.is(Mutation::WriteAnsweredEarly) => {
                    Some(token)
                }
                _ if !is_acked && !self.is_closed => {
                    self.may_complete = true;
                    continue;
                }
                RequestKind::Pool => None,
                RequestKind::Write { token, .. } => Some(token),
                RequestKind::Flush { token, .. } => {
                    self.confirmed = self.confirmed.max(entry.number);
                    let barrier = self.barrier.as_mut().filter(|it| it.flush == entry.number);
                    match barrier {
                        Some(barrier) if is_acked && entry.disk == DiskState::Done => {
                            barrier.ended_by = Some(entry.part.acked_by);
                        }
                        // The disk has failed, which closes all streams.
                        Some(_) => self.barrier = None,
                        None => {}
                    }
                    token
                }
                RequestKind::Compare { .. } | RequestKind::Read { .. } | RequestKind::Mark(_) => {
                    continue;
                }
            };
            entry.part.is_completed = true;
            let succeeded = entry.disk == DiskState::Done && !self.is_closed;
            if let Some(token) = token {
                let room = self.done.push_back((token, succeeded)).is_ok();
                assert!(room, "there are no more answers than entries");
            }
        }
    }
}

/// Whether all required followers have acknowledged the request.
fn is_replicated(item: &Request, required: BoardSet, fault: Fault) -> bool {
    item.acked_by.covers(required)
        || fault.is(Mutation::AnyCopySuffices) && !item.acked_by.is_empty()
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Stream<R> {
    /// Starts a [`Record::Mark`], which carries a replica's metadata.
    fn begin_metadata(&mut self, metadata: ReplicaMetadata) {
        self.metadata_sent += 1;
        (self.link).begin(&Record::Mark, &metadata.to_bytes(), 0, RecordOrigin::Other);
    }

    /// Starts the record for a snapshot that keeps the follower's unproven blocks.
    #[cold]
    fn begin_keeping(&mut self, volumes: usize) {
        let id = (self.key.digest(UNPROVEN_PREFIX.as_bytes()) ^ (u64::from(self.name) << 32)) | 1;
        let mut name = heapless::String::new();
        let fits = write!(name, "{UNPROVEN_PREFIX}{:x}", id >> 40);
        debug_assert!(fits.is_ok(), "the name is short");
        let snapshot = PoolRecord::Snapshot {
            info: SnapshotInfo { id, time: 0, name },
            sizes: core::iter::repeat_n(WHOLE_VOLUME, volumes).collect(),
        };
        let record = Record::Pool { position: None };
        (self.link).begin(&record, &snapshot.to_bytes(), 0, RecordOrigin::Other);
    }

    /// Starts a [`Record::Prune`], if any of the volumes has a tombstone.
    #[cold]
    fn begin_prune(&mut self, volumes: u8, fault: Fault, pool: &mut dyn PoolVolumes) {
        self.is_prune_due = false;
        if fault.is(Mutation::TombstonesUntold) {
            return;
        }
        let mut all = [[0; Tombstones::BYTES]; MAX_GUEST_VOLUMES];
        for (volume, to) in (0..volumes).zip(&mut all) {
            *to = pool
                .state(Dataset::live(volume))
                .unwrap_or_default()
                .tombstones
                .to_bytes();
        }
        let payload = all[..volumes.into()].as_flattened();
        if payload.iter().any(|it| *it != 0) {
            self.prunes_sent += 1;
            self.link
                .begin(&Record::Prune { volumes }, payload, 0, RecordOrigin::Other);
        }
    }

    /// Starts a record that reports an unrecoverable block. Returns false if its checksum is not in memory yet.
    fn begin_lost(
        &mut self,
        run: SectorRange,
        is_refuted: bool,
        fault: Fault,
        board: &mut impl Board,
    ) -> bool {
        // A pool keeps a block that has the checksum which it is sent. Unless it is in sync, that may be another
        // version.
        let may_have_other_version =
            self.progress != Progress::InSync && !fault.is(Mutation::LostBlockKept);
        let checksum = match board.checksum(run) {
            _ if may_have_other_version => VOID_CHECKSUM,
            Poll::Pending => return false,
            Poll::Ready(NO_CHECKSUM) if is_refuted => VOID_CHECKSUM,
            Poll::Ready(checksum) if is_refuted || checksum == VOID_CHECKSUM => checksum,
            // It may only have failed one read, and a converted pool has another checksum for the same bytes.
            Poll::Ready(_) => NO_CHECKSUM,
        };
        // The next barrier makes the loss durable on the follower.
        board.barriers().note_change();
        (self.link).begin(&Record::Lost { run, checksum }, &[], 0, RecordOrigin::Other);
        true
    }

    /// Starts the record for the next request that this follower has not been sent. `barrier` is the one in flight, if
    /// the follower takes part in it. Returns false if there is no such request, or it has to wait.
    fn begin_next(
        &mut self,
        queue: &mut RequestQueue<Request>,
        epoch: Epoch,
        barrier: Option<Barrier>,
        board: &mut impl Board,
    ) -> bool {
        let to = self.board;
        let Some(entry) = queue.from(self.cursor).find(|it| it.part.unsent_to.has(to)) else {
            return false;
        };
        let (number, run, at) = (entry.number, entry.run, entry.at);
        let origin = RecordOrigin::Entry(number);
        let position = (entry.sequence != 0).then_some(Position { epoch, number });
        match entry.part.kind {
            RequestKind::Pool => self.link.begin(&Record::Pool { position }, &[], at, origin),
            RequestKind::Write { .. } => {
                // An earlier comparison may still send older data for these sectors, which would overwrite this write.
                // An earlier comparison or read may also need a repair, for which the follower has to keep this
                // version.
                let holds = |it: &Entry<Request>| it.number < number && it.part.holds_sectors();
                if queue.has_reads()
                    && !queue.fault.is(Mutation::ComparisonHoldsNothing)
                    && queue.overlaps(&run, holds)
                {
                    return false;
                }
                let record = match entry.action == Action::Discard {
                    true => Record::Discard { run, position },
                    false => Record::Write { run, position },
                };
                self.link.begin(&record, &[], at, origin);
            }
            RequestKind::Flush { position, .. } => {
                let barrier = barrier.filter(|it| it.flush == number);
                let record = Record::Flush {
                    number,
                    position,
                    // Whether this flush starts a barrier.
                    turns: barrier.is_some(),
                };
                self.flush_sent = number;
                self.link.begin(&record, &[], 0, origin);
                if let Some(Barrier { barrier_number, .. }) = barrier {
                    self.barrier_sent = number;
                    self.link.extend(barrier_number);
                }
            }
            RequestKind::Mark(metadata) => self.begin_metadata(metadata),
            RequestKind::Compare {
                is_finished: true, ..
            }
            | RequestKind::Read { .. } => {}
            RequestKind::Compare { own, .. } if !own.is_done => return false,
            RequestKind::Compare {
                own,
                is_rewrite: true,
                ..
            } => {
                let kind = queue.get_mut(number).map(|it| &mut it.part.kind);
                if let Some(RequestKind::Compare {
                    differing,
                    is_finished,
                    ..
                }) = kind
                {
                    (*differing, *is_finished) = (Some(run.all_blocks()), own.lost != 0);
                }
            }
            RequestKind::Compare {
                own, lost_reported, ..
            } if own.lost != lost_reported && !queue.fault.is(Mutation::LostBlockUntold) => {
                let index = (own.lost & !lost_reported).trailing_zeros() as usize;
                let is_refuted = own.refuted >> index & 1 != 0;
                if !self.begin_lost(run.block(index), is_refuted, queue.fault, board) {
                    return false;
                }
                let part = queue.get_mut(number).map(|it| &mut it.part.kind);
                if let Some(RequestKind::Compare { lost_reported, .. }) = part {
                    *lost_reported |= 1 << index;
                }
                return true;
            }
            RequestKind::Compare { own, .. } => {
                let mut digests = [[0; DIGEST]; BLOCKS];
                let blocks = board.memory(at, run.bytes()).chunks(BLOCK);
                let count = blocks.len();
                for (to, block) in digests.iter_mut().zip(blocks) {
                    *to = self.key.digest(block).to_le_bytes();
                }
                // The replica must not take a lost block for one on which both agree.
                each_block(own.lost).for_each(|index| digests[index] = [0; DIGEST]);
                let record = Record::Compare { number, run };
                self.compare_sent = number;
                self.resync_sent += (HEAD + record.payload()) as u64;
                (self.link).begin(&record, digests[..count].as_flattened(), 0, origin);
            }
        }
        (self.cursor, self.copying) = (number + 1, Some(number));
        true
    }
}
