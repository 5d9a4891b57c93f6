//! The resync between two pools, as a series of *passes*. Each makes one of the follower's volumes equal to a dataset
//! of the owner, by comparing the segments of their [difference](super::difference).
//!
//! The snapshots that the follower lacks come first, oldest first, and the follower takes each at the end of its pass.
//! Only then does it get the guest's writes, and a pass for each volume itself.

use core::ops::ControlFlow::{self, Break, Continue};

use super::difference::{Blocked, Difference};
use super::fault::Mutation;
use super::owner::Owner;
use super::peer::{PassStep, PoolResync, Progress};
use super::pool::Dataset;
use super::pool_messages::{PoolRecord, Reply, ResumePoint};
use super::queue::{Action, SectorRange};
use super::{Board, MAX_COMPARISONS, SEGMENT_SECTORS};
use crate::bulk::Chunk;
use crate::ids::{BoardSet, Micros, Span};

/// How often a pass records its progress on the disks.
const RESUME_POINT_EVERY: Span = Span::millis(5_000);
/// For this long after a request of the guest, all resyncs together take no more of the ring than one does.
const YIELD_FOR: Span = Span::millis(20);
/// The most steps of one poll. Each may descend a tree twice.
const STEP_BUDGET: usize = 32;

/// Whether another step can follow at once. `None` means that the pool or the stream is gone.
type Stepped = Option<ControlFlow<()>>;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Advances the resync of peer `at`.
    #[cold]
    pub(super) fn poll_pool_resync(&mut self, at: usize, now: Micros, board: &mut impl Board) {
        if core::mem::take(&mut self.has_guest_request) {
            self.yields_until = now.after(YIELD_FOR);
        }
        if self.has_lost_snapshot(at, board) {
            self.poll_again = true;
            return self.disconnect(at);
        }
        for _ in 0..STEP_BUDGET {
            if !self.has_space_for_records() {
                return;
            }
            match self.step_pool_resync(at, now, board) {
                Some(Continue(())) => {}
                Some(Break(())) => return,
                None => {
                    self.disconnect(at);
                    break;
                }
            }
        }
        self.poll_again = true;
    }

    /// Whether this board's pool has deleted a snapshot by itself since the resync began. The resync then has to start
    /// again: it counts snapshots by index, and would take the failed reads of that one for lost blocks.
    fn has_lost_snapshot(&mut self, at: usize, board: &mut impl Board) -> bool {
        let volumes = self.sizes.len() as u8;
        let Some(resync) = self.pool_resync(at) else {
            return false;
        };
        let mut deletions = [0; _];
        for (volume, last) in (0..volumes).zip(&mut deletions) {
            let state = board.pool().state(Dataset::live(volume));
            *last = state.map_or(0, |it| it.tombstones.newest());
        }
        *resync.last_deletions.get_or_insert(deletions) != deletions
    }

    fn pool_resync(&mut self, at: usize) -> Option<&mut PoolResync> {
        self.peers[at].stream.as_mut()?.pool_resync.as_mut()
    }

    fn step_pool_resync(&mut self, at: usize, now: Micros, board: &mut impl Board) -> Stepped {
        let fault = self.queue.fault;
        let stream = self.peers[at].stream.as_mut()?;
        let is_pruned = stream.is_pruned();
        let resync = stream.pool_resync.as_mut()?;
        if resync.awaits_answer || !is_pruned {
            return Some(Break(()));
        }
        match (&mut resync.step, resync.reply.take()) {
            (PassStep::Select, _) => return self.select_source(at, board),
            (
                PassStep::Describe,
                Some(Reply::Description {
                    wants_source,
                    stamp,
                    lineage,
                }),
            ) => {
                if resync.snapshot_index == 0 {
                    resync.had_data = stamp > 0;
                }
                if wants_source || resync.source.snapshot.is_none() {
                    let shared = resync.shared[usize::from(resync.source.volume)];
                    let histories = &mut lineage.histories(stamp);
                    let difference =
                        Difference::new(board.pool(), resync.source, histories, shared, fault);
                    (resync.step, resync.recorded_at) = (PassStep::Compare(difference), now);
                    if resync.source.snapshot.is_some() {
                        // Its volume is about to hold older data, which must not repair this board's.
                        self.peers[at].recent_in = None;
                    }
                } else {
                    resync.end_pass();
                }
            }
            (PassStep::Compare(difference), Some(Reply::Stretches { stretches })) => {
                difference.on_stretches(resync.surveyed, stretches);
            }
            (PassStep::Compare(_), None) => return self.continue_pass(at, now, board),
            _ => return None,
        }
        Some(Continue(()))
    }

    /// Chooses the dataset of the next pass and asks the follower about it, or ends the resync.
    fn select_source(&mut self, at: usize, board: &mut impl Board) -> Stepped {
        let (next, fault) = (self.queue.next_number(), self.queue.fault);
        let resync = self.peers[at].stream.as_mut()?.pool_resync.as_mut()?;
        let volume = resync.source.volume;
        if usize::from(volume) >= self.sizes.len() {
            if resync.live_from.is_some() {
                return self.end_pool_resync(at, board).map(Break);
            }
            (resync.live_from, resync.source) = (Some(next), Dataset::live(0));
            return Some(Continue(()));
        }
        if let Some(live_from) = resync.live_from {
            // The follower does not get earlier writes from the stream, so the walk has to see them.
            let mut earlier = self.queue.iter().take_while(|it| it.number < live_from);
            if earlier.any(|it| it.action != Action::None && !it.is_settled()) {
                return Some(Break(()));
            }
        } else {
            let snapshot = board.pool().snapshot(volume, resync.snapshot_index);
            let Some(snapshot) = snapshot.filter(|_| !fault.is(Mutation::SnapshotsNotResynced))
            else {
                (resync.source, resync.snapshot_index) = (Dataset::live(volume + 1), 0);
                return Some(Continue(()));
            };
            resync.source.snapshot = Some(snapshot.id);
        }
        resync.step = PassStep::Describe;
        let source = resync.source;
        self.advance(at, Progress::Resyncing { volume, next: 0 });
        self.describe(at, source, board).map(Break)
    }

    /// Asks peer `at` for the state of the volume that `source` belongs to.
    pub(super) fn describe(
        &mut self,
        at: usize,
        source: Dataset,
        board: &mut impl Board,
    ) -> Option<()> {
        let record = PoolRecord::Describe {
            number: self.pool_resync(at)?.next_question(),
            source,
            sectors: *self.sizes.get(usize::from(source.volume))?,
        };
        self.push_record_for(at, &record, board);
        Some(())
    }

    /// The follower equals this board. It gets its identity only once that is durable on all members, with no write in
    /// between, so that any of them can prove that it has not diverged after a power cut.
    fn end_pool_resync(&mut self, at: usize, board: &mut impl Board) -> Option<()> {
        let last_flush = self.pool_resync(at)?.last_flush;
        match last_flush {
            None => {
                self.begin_history(
                    BoardSet::of(self.peers[at].board?),
                    Some(ResumePoint::END),
                    board,
                );
                self.pool_resync(at)?.last_flush = Some(self.push_flush(None)?);
            }
            Some(flush) if self.confirmed >= flush => {
                self.flush_repairs(at);
                self.end_resync(at);
                self.begin_history(BoardSet(0), None, board);
            }
            Some(_) => {}
        }
        Some(())
    }

    /// Whether the guest has to wait for the flush that [ends a resync](Self::end_pool_resync).
    pub(super) fn is_ending_resync(&self) -> bool {
        self.streams().any(|it| {
            matches!(it.progress, Progress::Resyncing { .. })
                && it
                    .pool_resync
                    .as_ref()
                    .is_some_and(|it| it.last_flush.is_some())
        })
    }

    /// Skips or compares the next stretch.
    fn continue_pass(&mut self, at: usize, now: Micros, board: &mut impl Board) -> Stepped {
        let resyncs = self
            .peers_where(|it| matches!(it, Progress::Resyncing { .. }))
            .len();
        let stream = self.peers[at].stream.as_mut()?;
        let resync = stream.pool_resync.as_mut()?;
        let (
            Progress::Resyncing {
                volume,
                next: sector,
            },
            PassStep::Compare(difference),
        ) = (stream.progress, &mut resync.step)
        else {
            return None;
        };
        let (size, from) = (
            *self.sizes.get(usize::from(volume))?,
            ResumePoint { volume, sector },
        );
        let in_flight = self
            .queue
            .iter()
            .filter(|it| it.part.compares_with(stream.board))
            .count();
        if sector >= size || sector > 0 && now.since(resync.recorded_at) >= RESUME_POINT_EVERY {
            if in_flight > 0 {
                return Some(Break(()));
            }
            resync.recorded_at = now;
            match sector >= size {
                true => self.end_pass(at, board)?,
                false => self.record_resume_point(at, from, board)?,
            }
            return Some(Continue(()));
        }
        let next = match difference.next(board.pool(), sector) {
            Err(Blocked::Pool) => return Some(Break(())),
            Err(Blocked::Follower(filter)) => {
                resync.surveyed = filter;
                let number = resync.next_question();
                self.push_record_for(
                    at,
                    &PoolRecord::Survey {
                        number,
                        from,
                        filter,
                    },
                    board,
                );
                return Some(Break(()));
            }
            Ok(next) if next > sector => next.min(size),
            Ok(_) => {
                let run = SectorRange {
                    volume,
                    first: sector,
                    sectors: (size - sector).min(SEGMENT_SECTORS) as u32,
                };
                let (snapshot, entry) = (resync.source.snapshot, self.queue.next_number());
                let reads_twice = snapshot.is_some() && resync.had_data;
                let weight = match now < self.yields_until {
                    true => resyncs << u8::from(reads_twice),
                    false => 1,
                };
                if in_flight * weight >= MAX_COMPARISONS || !self.pacer.admits(now, entry) {
                    return Some(Break(()));
                }
                // The snapshot's data may replace the only good copy of a block of the volume itself. So that is
                // verified here first, and the comparison waits for any repair.
                if reads_twice {
                    if !self.has_space_to_compare(2) {
                        return Some(Break(()));
                    }
                    self.push_read(run, None, None);
                }
                if !self.push_compare(at, run) {
                    return Some(Break(()));
                }
                self.queue.newest_mut()?.snapshot = snapshot;
                self.count_segment(now, entry);
                sector + u64::from(run.sectors)
            }
        };
        self.advance(at, Progress::Resyncing { volume, next });
        Some(Continue(()))
    }

    /// Makes it durable that the follower equals the source below `point`. No comparison is in flight.
    fn record_resume_point(
        &mut self,
        at: usize,
        point: ResumePoint,
        board: &mut impl Board,
    ) -> Option<()> {
        let stream = self.peers[at].stream.as_ref()?;
        let (to, metadata) = (stream.board, stream.metadata);
        if let Some(snapshot) = self.pool_resync(at)?.source.snapshot {
            self.push_record_for(at, &PoolRecord::Reached { snapshot, point }, board);
            // Writing the metadata flushes the follower's disk alone.
            self.push_metadata(at, metadata);
        } else {
            self.begin_history(BoardSet::of(to), Some(point), board);
            self.push_flush(None);
        }
        Some(())
    }

    /// The follower's volume equals the source. If that is a snapshot, the follower takes it.
    fn end_pass(&mut self, at: usize, board: &mut impl Board) -> Option<()> {
        let resync = self.pool_resync(at)?;
        let (source, index) = (resync.source, resync.snapshot_index);
        resync.end_pass();
        if let Dataset {
            volume,
            snapshot: Some(snapshot),
        } = source
        {
            let pool = board.pool();
            let info = pool
                .snapshot(volume, index)
                .filter(|it| it.id == snapshot)?;
            let sectors = pool.state(source)?.sectors;
            let sizes = (0..=volume)
                .map(|it| if it == volume { sectors } else { 0 })
                .collect();
            let point = ResumePoint {
                volume,
                sector: u64::MAX,
            };
            self.push_record_for(at, &PoolRecord::Reached { snapshot, point }, board);
            self.push_record_for(at, &PoolRecord::Snapshot { info, sizes }, board);
        }
        Some(())
    }
}
