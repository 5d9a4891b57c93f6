//! What an owner does for pools beside writes and resyncs: it starts [histories](super::lineage), and sends a
//! follower the blocks that its scrub has found damaged.

use super::divergence::reach_in;
use super::lineage::participants;
use super::owner::Owner;
use super::peer::{Progress, Stream};
use super::pool::{Dataset, PoolVolumes};
use super::pool_messages::{
    POOL_RECORD_BYTES, POOL_RECORD_SPACE, PoolRecord, Receipt, ResumePoint,
};
use super::queue::{Action, DiskState, Entry, SectorRange};
use super::record::HEAD;
use super::request::{Request, RequestKind};
use super::{BLOCK, Board, MAX_COMPARISONS, SEGMENT_SECTORS};
use crate::bulk::Chunk;
use crate::ids::BoardSet;

/// A history ends after this many queue entries, long before its 32-bit numbers of writes run out.
const MAX_HISTORY_ENTRIES: u64 = 1 << 31;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Starts a history when one is due.
    pub(super) fn poll_pool(&mut self, board: &mut impl Board) {
        if self.is_closed && self.queue.is_full() {
            self.queue.drop_updates();
            self.position = super::Position::UNKNOWN;
        }
        let is_new = |it: &Stream<R>| !it.is_in_history && it.progress == Progress::InSync;
        let is_due = match self.history_start {
            // An owner that may lack acknowledged writes starts its own history before it becomes a member. Otherwise
            // the next owner on this board would take the previous history for complete.
            None if !self.membership.is_intact => self.membership.proposed.is_some(),
            None => self.membership.is_open,
            Some(start) => self.queue.next_number() - start > MAX_HISTORY_ENTRIES,
        };
        if (is_due && !self.is_closed || self.streams().any(is_new))
            && self.membership.error.is_none()
            && self.has_space_for_records()
        {
            self.begin_history(BoardSet(0), None, board);
        }
    }

    /// Whether the queue takes a few records and a block. If not, the guest is held back until it does.
    pub(super) fn has_space_for_records(&mut self) -> bool {
        let has_space =
            self.queue.free_entries() > MAX_COMPARISONS && self.queue.has_space(2 * BLOCK);
        self.needs_queue_space |= !has_space;
        has_space
    }

    /// Starts a history on this board, the in-sync followers, and the `resyncing` one.
    #[cold]
    pub(super) fn begin_history(
        &mut self,
        resyncing: BoardSet,
        resume_point: Option<ResumePoint>,
        board: &mut impl Board,
    ) {
        /// Spreads a difference in the low bits over all higher ones.
        const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
        let (number, mut to) = (self.queue.next_number(), resyncing);
        // An owner without followers has no stream's key to draw from.
        let own = [
            self.setup.name.into(),
            self.setup.incarnation.0,
            self.setup.epoch.0,
            number,
        ];
        let mut id = (own.into_iter()).fold(0, |id: u64, it| {
            (id.rotate_left(32) ^ it).wrapping_mul(MIXER)
        });
        for stream in self.peers.iter_mut().filter_map(|it| it.stream.as_mut()) {
            let is_complete = matches!(
                stream.progress,
                Progress::InSync | Progress::Flushing { .. }
            );
            stream.is_in_history = is_complete;
            if stream.is_in_history {
                to.set(stream.board, true);
            }
            let random = u64::from(self.setup.name) << 32 | u64::from(stream.name);
            let seed = [random, self.setup.incarnation.0, self.setup.epoch.0, number];
            id = stream.key.digest(seed.map(u64::to_le_bytes).as_flattened())
                ^ random.wrapping_add(number);
        }
        let is_end = resume_point == Some(ResumePoint::END);
        let followers = if is_end { to } else { to - resyncing };
        let participants = participants(followers | BoardSet::of(self.setup.board));
        let receipt = is_end
            .then_some(board.pool())
            .and_then(|it| self.receipt_for(resyncing, it));
        let record = PoolRecord::History {
            id,
            number,
            resume_point,
            participants,
            finalizes_previous: self.membership.is_intact,
            receipt,
            is_owner_alone: self.metadata.members == BoardSet::of(self.setup.board),
        };
        self.history_start = Some(number);
        self.writes
            .begin_history(number, participants.count_ones() > 1);
        self.push_record(to, &record, board);
    }

    /// What the `resynced` follower needs to recognise the third board's copy, should it become the owner.
    fn receipt_for(&self, resynced: BoardSet, pool: &mut dyn PoolVolumes) -> Option<Receipt> {
        let peers: BoardSet = self.peers.iter().filter_map(|it| it.board).collect();
        let third = participants(peers - resynced);
        let mut first = pool.state(Dataset::live(0))?;
        first.lineage.finalize();
        let last = (first.lineage.entries(first.stamp)).find(|it| it.participants & third != 0)?;
        Some(Receipt {
            id: last.id,
            reach: reach_in(pool, last.id),
            is_final: last.is_final,
            participants: last.participants,
        })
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
        let entry = self.reserve_record(to);
        board
            .memory(entry.at, POOL_RECORD_BYTES)
            .copy_from_slice(&record.to_bytes());
        entry
    }

    /// Like [`push_record`](Self::push_record), for a caller that writes the record to the ring buffer later.
    #[cold]
    pub(super) fn reserve_record(&mut self, to: BoardSet) -> &mut Entry<Request> {
        let request = Request {
            kind: RequestKind::Pool,
            is_completed: false,
            unsent_to: to,
            acked_by: BoardSet::ALL - to,
        };
        let action = Action::Record {
            is_resyncing: false,
            is_unchanged: false,
        };
        let entry = self
            .queue
            .push_action(SectorRange::NONE, POOL_RECORD_SPACE, action, request);
        entry.expect("the caller has checked for space")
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
        let exists = dataset.snapshot.is_none() || board.pool().state(dataset).is_some();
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
