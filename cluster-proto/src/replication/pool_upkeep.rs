//! What an owner does for pools beside writes and resyncs: it starts [histories](super::lineage), and sends a
//! follower the blocks that its scrub has found damaged.

use super::owner::Owner;
use super::peer::{Progress, Stream};
use super::pool_messages::{POOL_RECORD_BYTES, POOL_RECORD_SPACE, PoolRecord, ResumePoint};
use super::queue::{Action, DiskState, Entry, SectorRange};
use super::record::HEAD;
use super::request::{Request, RequestKind};
use super::{BLOCK, Board, MAX_COMPARISONS, SEGMENT_SECTORS};
use crate::bulk::Chunk;
use crate::ids::{BoardSet, Micros};

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// The part of a poll that only an owner with a pool needs.
    pub(super) fn poll_pool(&mut self, now: Micros, board: &mut impl Board) {
        if self.is_closed && self.queue.is_full() {
            self.queue.drop_updates();
            self.position = super::Position::UNKNOWN;
        }
        let is_new =
            |it: &Stream<R>| !it.is_in_history && it.progress == Progress::InSync && it.has_pool();
        if self.streams().any(is_new)
            && self.membership.error.is_none()
            && self.has_space_for_records()
        {
            self.begin_history(BoardSet(0), None, board);
        }
        if self.writes.is_record_due(now) {
            self.record_flushed_write(now, board);
        }
    }

    /// Whether the queue takes a few records and a block. If not, the guest is held back until it does.
    pub(super) fn has_space_for_records(&mut self) -> bool {
        let has_space =
            self.queue.free_entries() > MAX_COMPARISONS && self.queue.has_space(2 * BLOCK);
        self.needs_queue_space |= !has_space;
        has_space
    }

    /// Starts a history on this board, the in-sync followers with pools, and the `resyncing` one.
    #[cold]
    pub(super) fn begin_history(
        &mut self,
        resyncing: BoardSet,
        resume_point: Option<ResumePoint>,
        board: &mut impl Board,
    ) {
        let (number, mut to, mut id) = (self.queue.next_number(), resyncing, 0);
        for stream in self.peers.iter_mut().filter_map(|it| it.stream.as_mut()) {
            stream.is_in_history = stream.progress == Progress::InSync && stream.has_pool();
            if stream.is_in_history {
                to.set(stream.board, true);
            }
            let random = u64::from(self.setup.name) << 32 | u64::from(stream.name);
            let seed = [random, self.setup.incarnation.0, self.setup.epoch.0, number];
            id = stream.key.digest(seed.map(u64::to_le_bytes).as_flattened())
                ^ random.wrapping_add(number);
        }
        self.push_record(
            to,
            &PoolRecord::History {
                id,
                number,
                resume_point,
            },
            board,
        );
    }

    /// Queues a record for this board's pool and these followers.
    ///
    /// # Panics
    /// Unless there [is space](Self::has_space_for_records).
    #[inline(never)]
    pub(super) fn push_record(
        &mut self,
        to: BoardSet,
        record: &PoolRecord,
        board: &mut impl Board,
    ) -> &mut Entry<Request> {
        let request = Request {
            kind: RequestKind::Pool,
            is_completed: false,
            unsent_to: to,
            acked_by: BoardSet::ALL - to,
        };
        let action = Action::Record {
            is_resyncing: false,
        };
        let entry = self
            .queue
            .push_action(SectorRange::NONE, POOL_RECORD_SPACE, action, request);
        let entry = entry.expect("the caller has checked for space");
        board
            .memory(entry.at, POOL_RECORD_BYTES)
            .copy_from_slice(&record.to_bytes());
        entry
    }

    /// Like [`push_record`](Self::push_record), for peer `at` alone.
    pub(super) fn push_record_for(
        &mut self,
        at: usize,
        record: &PoolRecord,
        board: &mut impl Board,
    ) {
        if let Some(stream) = &mut self.peers[at].stream {
            stream.resync_sent += (HEAD + POOL_RECORD_BYTES) as u64;
            let to = BoardSet::of(stream.board);
            let entry = self.push_record(to, record, board);
            (entry.disk, entry.part.is_completed) = (DiskState::Done, true);
        }
    }

    /// Takes up the damaged block that peer `at` has reported. It is verified here like a compared one, and then sent.
    #[cold]
    pub(super) fn serve_damaged_block(&mut self, at: usize, board: &mut impl Board) -> Option<()> {
        self.has_space_for_records().then_some(())?;
        let stream = self.peers[at].stream.as_ref();
        let damaged = stream
            .filter(|it| it.progress == Progress::InSync)?
            .damaged?;
        let (dataset, number) = (damaged.dataset, damaged.number);
        let size = self.sizes.get(usize::from(dataset.volume)).copied();
        let rest = SectorRange {
            volume: dataset.volume,
            first: damaged.sector,
            sectors: size
                .unwrap_or(0)
                .saturating_sub(damaged.sector)
                .min(SEGMENT_SECTORS) as u32,
        };
        let exists = dataset.snapshot.is_none()
            || board.pool().is_some_and(|it| it.state(dataset).is_some());
        if exists && rest.sectors > 0 && rest.is_aligned() {
            self.push_compare(at, rest.block(0)).then_some(())?;
            let entry = self.queue.newest_mut()?;
            entry.snapshot = dataset.snapshot;
            if let RequestKind::Compare { is_rewrite, .. } = &mut entry.part.kind {
                *is_rewrite = true;
            }
        }
        self.push_record_for(at, &PoolRecord::DamageNoted { number }, board);
        self.peers[at].stream.as_mut()?.damaged = None;
        Some(())
    }
}
