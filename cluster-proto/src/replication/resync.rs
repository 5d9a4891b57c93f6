//! The owner's work beside the guest's writes: it brings other replicas up to date, and has all disks flushed now and
//! then.

use super::link::RecordOrigin;
use super::owner::{Owner, OwnerError};
use super::pacing::Pacer;
use super::peer::{Progress, Stream};
use super::queue::{Action, ENTRIES, RequestQueue, SectorRange};
use super::record::Record;
use super::request::{Request, RequestKind};
use super::verification::Inspection;
use super::{BLOCK, Board, MAX_COMPARISONS, RING, ReplicaMetadata, SECTOR, SEGMENT};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Micros, Span};

/// How often a [barrier](super::barriers) begins while the guest writes.
const BARRIER_EVERY: Span = Span::millis(5_000);
/// How soon another barrier follows once the guest has stopped writing.
const CLEARING_BARRIER_AFTER: Span = Span::millis(1_000);
/// Barriers of a stream that follow one another at once, so that both disks have the same number.
const FIRST_BARRIERS: u32 = 2;

/// A barrier that is under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Barrier {
    /// The number of its flush.
    pub flush: u64,
    /// The number that it leaves on the disks.
    pub barrier_number: u32,
    /// The boards that take part.
    pub with: BoardSet,
    /// Who had flushed when this board's disk and all members had.
    pub ended_by: Option<BoardSet>,
}

/// What it took to bring a replica up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncStats {
    /// Whose.
    pub board: BoardId,
    /// Bytes that were compared.
    pub compared: u64,
    /// Bytes that were sent, digests included.
    pub sent: u64,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has everything flushed on all disks that are in sync now and then, if something was written.
    pub(super) fn poll_barrier(&mut self, now: Micros, board: &mut impl Board) {
        // After a write that has failed a flush says nothing of it.
        if self.membership.error.is_some() {
            return;
        }
        if self
            .barrier
            .is_some_and(|barrier| !self.end_barrier(barrier, board))
        {
            return;
        }
        let since = now.since(self.barrier_started_at);
        let is_time = match board.barriers().has_changes() {
            true => since >= BARRIER_EVERY,
            false => since >= CLEARING_BARRIER_AFTER && board.barriers().wants_another(),
        };
        let is_first =
            |it: &Stream<R>| it.progress == Progress::InSync && it.barriers < FIRST_BARRIERS;
        // Before the volumes are open, a new barrier number would hide that this disk is behind another one.
        let is_due =
            is_time && self.membership.is_open && !self.is_closed || self.streams().any(is_first);
        if !is_due || self.queue.free_entries() < ENTRIES / 4 {
            return;
        }
        let Some(flush) = self.push_binding_flush(None) else {
            return;
        };
        let barriers = board.barriers();
        barriers.begin();
        let barrier_number = barriers.number().saturating_add(1);
        self.membership.count_barrier(barriers.take_changes());
        let with = self.in_sync();
        self.barrier_started_at = now;
        self.barrier = Some(Barrier {
            flush,
            barrier_number,
            with,
            ended_by: None,
        });
        for peer in &mut self.peers {
            if let Some(stream) = peer.stream.as_mut().filter(|it| with.has(it.board)) {
                stream.barriers += 1;
            }
        }
    }

    /// Ends the barrier if all who take part have flushed it and stored its number. Returns whether it has ended.
    fn end_barrier(&mut self, barrier: Barrier, board: &mut impl Board) -> bool {
        let Some(flushed) = barrier.ended_by else {
            return false;
        };
        board.barriers().flushed(barrier.barrier_number);
        if board.barriers().has_failed() {
            // The same follows as from a flush that has failed.
            match self.membership.can_fail_over {
                true => self.membership.error = Some(OwnerError::DiskFailed),
                false => self.membership.given_up = self.peers_where(|_| true),
            }
            self.barrier = None;
            return false;
        }
        let has_ended = |it: &&Stream<R>| barrier.with.has(it.board) && flushed.has(it.board);
        let is_saved = (self.streams().filter(has_ended)).all(|it| it.has_saved(barrier.flush));
        if !board.barriers().is_done() || !is_saved {
            return false;
        }
        self.barrier = None;
        true
    }

    /// The stream to a board has ended. The barrier goes on without it.
    pub(super) fn leave_barrier(&mut self, board: BoardId) {
        if let Some(barrier) = &mut self.barrier {
            barrier.with.set(board, false);
        }
    }

    /// A comparison with the peer in that place has ended. Barriers follow at once, and make its repairs durable.
    pub(super) fn flush_repairs(&mut self, at: usize) {
        if let Some(stream) = &mut self.peers[at].stream {
            stream.barriers = 0;
        }
    }

    /// The replica of the peer in that place loses its name, and is compared. Its disk has said that `generation`.
    pub(super) fn begin_resync(&mut self, at: usize, generation: u32) {
        let metadata = ReplicaMetadata {
            generation,
            ..ReplicaMetadata::NONE
        };
        if self.push_metadata(at, metadata) {
            self.pacer = Pacer::default();
            self.advance(at, Progress::Resyncing { volume: 0, next: 0 });
        }
    }

    /// It has everything. From now on all waits for it, and when it has flushed what it has it may be let in.
    pub(super) fn end_resync(&mut self, at: usize) {
        let Some(stream) = &self.peers[at].stream else {
            return;
        };
        let board = stream.board;
        // It is no member before the cluster state says so.
        let metadata = ReplicaMetadata {
            name: stream.name,
            generation: self.metadata.generation,
            members: self.metadata.members.without(board),
        };
        self.membership.required.set(board, true);
        // A write that waits for a third board may be older than this stream. What this disk has was compared, or comes
        // before the flush.
        for entry in self.queue.iter_mut() {
            if entry.action != Action::None && entry.is_settled() {
                entry.part.acked_by.set(board, true);
            }
        }
        if self.queue.free_entries() > 2
            && self.push_metadata(at, metadata)
            && let Some(flush) = self.push_flush(None)
        {
            self.advance(at, Progress::Flushing { flush });
        } else {
            self.needs_queue_space = true;
        }
    }

    /// Has the disk of the peer in that place say that, behind all that is under way; whether there was room.
    pub(super) fn push_metadata(&mut self, at: usize, metadata: ReplicaMetadata) -> bool {
        let Some(stream) = &mut self.peers[at].stream else {
            return false;
        };
        (stream.metadata, stream.is_metadata_due) = (metadata, false);
        let board = stream.board;
        self.push_for(board, SectorRange::NONE, RequestKind::Mark(metadata))
    }

    pub(super) fn advance(&mut self, at: usize, progress: Progress) {
        if let Some(stream) = &mut self.peers[at].stream {
            stream.progress = progress;
        }
    }

    /// Has more of the volumes compared with the replica of the peer in that place, while that is due.
    pub(super) fn poll_comparison(&mut self, at: usize, now: Micros, board: &mut impl Board) {
        let stream = self.peers[at].stream.as_ref();
        let Some((stream, mut place)) = stream.and_then(|it| Some((it, self.compared_next(it)?)))
        else {
            return;
        };
        self.pacer.set_time(now);
        // Repairs are cut short then, so a comparison would pass over blocks.
        if self.membership.error.is_some() {
            return;
        }
        if stream.progress != Progress::InSync {
            return self.poll_pool_resync(at, now, board);
        }
        let with = stream.board;
        let entries = self.queue.iter();
        let mut in_flight = entries.filter(|it| it.part.compares_with(with)).count();
        while let Some(&sectors) = self.sizes.get(usize::from(place.0)) {
            let (volume, first) = place;
            let run = SectorRange {
                volume,
                first,
                sectors: (sectors - first).min((SEGMENT / SECTOR) as u64) as u32,
            };
            let entry = self.queue.next_number();
            if in_flight == MAX_COMPARISONS
                || !self.pacer.admits(now, entry)
                || !self.push_compare(at, run)
            {
                return;
            }
            self.count_segment(now, entry);
            in_flight += 1;
            let next = first + u64::from(run.sectors);
            place = match next < sectors {
                true => (volume, next),
                false => (volume + 1, 0),
            };
            self.compare_from(at, place.0, place.1);
        }
        if in_flight == 0 {
            self.flush_repairs(at);
            self.finish_comparison(with);
        }
    }

    /// Tells the pacer of the segment that has just been queued, from the entry with the number `first` on.
    pub(super) fn count_segment(&mut self, now: Micros, first: u64) {
        let is_contended = self.is_guest_writing();
        self.pacer
            .count(now, first..self.queue.next_number(), is_contended);
    }

    /// Whether that many more segments may be read, and still leave a part of the queue to the guest.
    pub(super) fn has_space_to_compare(&self, segments: usize) -> bool {
        self.queue.free_entries() >= MAX_COMPARISONS + segments
            && self.queue.used() + (segments - 1) * SEGMENT < RING / 4 * 3
            && self.queue.has_space(segments * SEGMENT)
    }

    /// Has sectors compared with the replica of the peer in that place; whether there was room.
    pub(super) fn push_compare(&mut self, at: usize, run: SectorRange) -> bool {
        let Some(with) = self.peers[at]
            .board
            .filter(|_| self.has_space_to_compare(1))
        else {
            return false;
        };
        let part = RequestKind::Compare {
            with,
            differing: None,
            is_finished: false,
            own: Inspection::default(),
            lost_reported: 0,
            is_rewrite: false,
        };
        self.needs_inspection = true;
        let is_pushed = self.push_for(with, run, part);
        let stream = self.peers[at].stream.as_mut();
        if let Some(stream) = stream.filter(|it| is_pushed && it.progress != Progress::InSync) {
            stream.resync_compared += run.bytes() as u64;
        }
        is_pushed
    }

    /// How far the replica that is furthest behind is brought up to date, in thousandths, and how long the rest takes
    /// at that pace; none if nothing is under way for that.
    #[must_use]
    pub fn resync_progress(&self, now: Micros) -> Option<(u16, Span)> {
        let all = self.streams().filter_map(|stream| {
            let done = match stream.progress {
                Progress::None | Progress::InSync => return None,
                Progress::Flushing { .. } => 1000,
                Progress::Resyncing { volume, next } => self.permille_before(volume, next),
            };
            let (took, part) = (now.since(stream.began).0, u64::from(done));
            Some((done, Span(took * (1000 - part) / part.max(1))))
        });
        all.min_by_key(|it| it.0)
    }

    /// The statistics of a completed resync. Each is returned once.
    pub fn take_resync_stats(&mut self) -> Option<ResyncStats> {
        let mut streams = self.peers.iter_mut().filter_map(|it| it.stream.as_mut());
        let stream = streams.find(|it| {
            it.progress == Progress::InSync && (it.resync_compared > 0 || it.pool_resync.is_some())
        })?;
        stream.pool_resync = None;
        Some(ResyncStats {
            board: stream.board,
            compared: core::mem::take(&mut stream.resync_compared),
            sent: core::mem::take(&mut stream.resync_sent),
        })
    }
}

/// The next blocks that were found to differ on a board, as a record that writes them, and where their bytes are. The
/// follower discards the blocks of zeros instead, unless they are a part of a whole segment of data.
pub(super) fn next_repair(
    queue: &mut RequestQueue<Request>,
    on: BoardId,
    board: &mut impl Board,
) -> Option<(Record, usize, RecordOrigin)> {
    for entry in queue.iter_mut() {
        let RequestKind::Compare {
            with,
            differing: Some(blocks),
            is_finished: false,
            is_rewrite,
            ..
        } = &mut entry.part.kind
        else {
            continue;
        };
        // None is left when all are on their way.
        if *with != on || *blocks == 0 {
            continue;
        }
        let first = blocks.trailing_zeros();
        let mut zeros = (first..first + (*blocks >> first).trailing_ones()).map(|index| {
            let (at, block) = (
                entry.at + index as usize * BLOCK,
                entry.run.block(index as usize),
            );
            board.memory(at, block.bytes()).iter().all(|it| *it == 0)
        });
        let mut is_zeros = zeros.next() == Some(true);
        let mut count = 1 + zeros.take_while(|it| *it == is_zeros).count() as u32;
        // A pool writes a whole chunk once, and its parts twice.
        if *blocks == u16::MAX && count < u16::BITS {
            (is_zeros, count) = (false, u16::BITS);
        }
        // Sixteen in a row are all that there are.
        let run = ((1_u32 << count) - 1) << first;
        *blocks &= !(run as u16);
        let (start, end) = (first as usize * BLOCK, (first + count) as usize * BLOCK);
        let end = end.min(entry.run.bytes());
        let run = SectorRange {
            volume: entry.run.volume,
            first: entry.run.first + (start / SECTOR) as u64,
            sectors: (end.saturating_sub(start) / SECTOR) as u32,
        };
        let position = None;
        let record = match entry.snapshot.filter(|_| *is_rewrite) {
            Some(snapshot) => Record::Heal { run, snapshot },
            None if is_zeros => Record::Discard { run, position },
            None => Record::Write { run, position },
        };
        let origin = RecordOrigin::Repair(entry.number, *blocks == 0);
        return Some((record, entry.at + start, origin));
    }
    None
}
