//! How a request queue feeds a pool: strictly in order, so that a power cut leaves a prefix of the stream, and with the
//! stamps that the volumes' [lineages](super::lineage) rely on.
//!
//! An update that finds the pool full stays in the queue and is submitted again, since it may have been acknowledged.
//! Only an owner can [take it back](super::full_pool).

use core::task::Poll;

use super::fault::Mutation;
use super::lineage::{History, NO_FLUSH_LIMIT, volume_history_id};
use super::pool::{Dataset, PoolVolumes, Update};
use super::pool_messages::{POOL_RECORD_BYTES, PoolRecord, ResumePoint};
use super::queue::{Action, DiskState, Entry, RequestQueue, Stamps};
use super::{Board, NO_CHECKSUM, Tag};
use crate::manifest::MAX_GUEST_VOLUMES;

impl<T> RequestQueue<T> {
    /// Submits updates up to the first that is not ready or is blocked by a read. `keeps` is as for
    /// [`submit`](Self::submit).
    pub(super) fn submit_updates(
        &mut self,
        board: &mut impl Board,
        is_ready: impl Fn(&Entry<T>) -> bool,
        keeps: impl Fn(&Entry<T>) -> bool,
    ) {
        self.updates.next = self.updates.next.max(self.oldest());
        while let Some(entry) = self.get(self.updates.next) {
            if entry.action != Action::None && entry.disk == DiskState::Waits {
                let blocks = |it: &Entry<T>| {
                    it.action == Action::None
                        && it.number < entry.number
                        && (!it.is_settled() || keeps(it))
                };
                let must_wait =
                    !is_ready(entry) || self.has_reads() && self.overlaps(&entry.run, blocks);
                if must_wait || self.start_update(board).is_none() {
                    return;
                }
            }
            self.updates.next += 1;
        }
    }

    /// Starts the next update. Returns `None` if it has to wait.
    fn start_update(&mut self, board: &mut impl Board) -> Option<()> {
        let is_idle = self.updates.in_flight == 0;
        if self.updates.is_stopped {
            let pool = is_idle.then_some(board.pool())?;
            (!self.updates.is_full || pool.has_gained_space()).then_some(())?;
            pool.resume();
            self.updates.is_stopped = false;
        }
        let entry = self.get(self.updates.next)?;
        let (tag, run, at, action) = (entry.tag(), entry.run, entry.at, entry.action);
        let stamps = self.updates.stamps.as_ref();
        let stamp = stamps.and_then(|it| it.of(run.volume, entry.sequence));
        // An outside stamp is derived from the catalog, which has to show all earlier stamps and bases by then.
        let may_start = is_idle || stamp.is_some() || !self.updates.raises_stamps;
        self.updates.raises_stamps &= !is_idle;
        let mut state = DiskState::Underway;
        let has_started = match action {
            Action::Write => {
                may_start && board.pool().update(tag, Update::Write { run, at, stamp })
            }
            // An earlier update may be about to change the block.
            Action::Rewrite => is_idle && board.pool().rewrite(tag, run, at),
            Action::Discard => {
                may_start && board.pool().update(tag, Update::Discard { run, stamp })
            }
            Action::Lose { checksum } if is_idle => match board.checksum(run) {
                Poll::Pending => false,
                // This copy is either right, or known to be damaged already.
                Poll::Ready(own) if own == checksum || checksum == NO_CHECKSUM => {
                    // No completion follows that would end a wait for space.
                    (state, self.updates.is_full) = (DiskState::Done, false);
                    true
                }
                Poll::Ready(_) => board.pool().update(tag, Update::Lose(run)),
            },
            Action::Record {
                is_resyncing,
                is_unchanged,
            } => {
                let record = PoolRecord::read(board.memory(at, POOL_RECORD_BYTES))?;
                self.start_record(board.pool(), tag, &record, is_resyncing, is_unchanged)
            }
            Action::Lose { .. } | Action::None => false,
        };
        has_started.then_some(())?;
        self.updates.in_flight += u32::from(state == DiskState::Underway);
        self.updates.raises_stamps |= stamp.is_some();
        self.get_mut(self.updates.next)?.disk = state;
        Some(())
    }

    #[cold]
    fn start_record(
        &mut self,
        pool: &mut dyn PoolVolumes,
        tag: Tag,
        record: &PoolRecord,
        is_resyncing: bool,
        is_unchanged: bool,
    ) -> bool {
        match *record {
            PoolRecord::Snapshot {
                ref info,
                ref sizes,
            } => pool.update(tag, Update::Snapshot { info, sizes }),
            PoolRecord::Grow { volume, sectors } => {
                pool.update(tag, Update::Grow { volume, sectors })
            }
            PoolRecord::Flushed { write } => {
                let stamps = self.updates.stamps.as_ref();
                let number = stamps.and_then(|it| write.saturating_sub(it.start).try_into().ok());
                pool.update(tag, Update::FlushLimit(number.unwrap_or(NO_FLUSH_LIMIT)))
            }
            // A new base has to exceed the stamps of all earlier updates.
            _ if self.updates.in_flight > 0 => false,
            _ => {
                let Some(stamps) = begin_history(pool, tag, record, is_resyncing, is_unchanged)
                else {
                    return false;
                };
                self.updates.stamps = Some(stamps);
                self.updates.raises_stamps = true;
                true
            }
        }
    }

    /// Records that the pool had no space for an update.
    pub(super) fn complete_full(&mut self, tag: Tag) {
        let is_dropped = self.fault.is(Mutation::FullWriteDropped);
        let Some(entry) = self.complete(tag, true) else {
            return;
        };
        if !is_dropped {
            entry.disk = DiskState::Waits;
        }
        let number = entry.number;
        self.updates.next = self.updates.next.min(number);
        (self.updates.is_stopped, self.updates.is_full) = (true, true);
    }

    /// Whether an update waits for space in the pool.
    pub(super) fn is_full(&self) -> bool {
        self.updates.is_full
    }

    /// The record that waits for space, if that update is one.
    pub(super) fn refused_record(&self, board: &mut impl Board) -> Option<PoolRecord> {
        let entry = self.get(self.updates.next).filter(|_| self.is_full())?;
        matches!(entry.action, Action::Record { .. }).then_some(())?;
        PoolRecord::read(board.memory(entry.at, POOL_RECORD_BYTES))
    }

    /// Fails the updates that have not been submitted.
    pub(super) fn drop_updates(&mut self) {
        self.leave_history();
        for entry in self.iter_mut() {
            if entry.action != Action::None && entry.disk == DiskState::Waits {
                entry.disk = DiskState::Failed;
            }
        }
    }
}

/// Starts adding the history of a `History` or `Reached` record to the lineages. Returns `None` if the pool is busy.
#[inline(never)]
fn begin_history(
    pool: &mut dyn PoolVolumes,
    tag: Tag,
    record: &PoolRecord,
    is_resyncing: bool,
    is_unchanged: bool,
) -> Option<Stamps> {
    let mut lineages = [None; MAX_GUEST_VOLUMES];
    let mut stamps = Stamps {
        start: u64::MAX,
        bases: [0; MAX_GUEST_VOLUMES],
    };
    for (volume, (lineage, base)) in (0_u8..).zip(lineages.iter_mut().zip(&mut stamps.bases)) {
        let Some(state) = pool.state(Dataset::live(volume)) else {
            break;
        };
        let mut new = state.lineage;
        match *record {
            PoolRecord::History {
                id,
                number,
                resume_point,
                participants,
                finalizes_previous,
                receipt,
                is_owner_alone,
            } => {
                stamps.start = number;
                let unfinished = resume_point.filter(|it| is_resyncing && *it != ResumePoint::END);
                let limit = match unfinished {
                    Some(point) if volume > point.volume => break,
                    Some(point) if volume == point.volume => point.sector,
                    _ => u64::MAX,
                };
                if finalizes_previous && !is_resyncing {
                    new.finalize();
                }
                let mut history = History::new(volume_history_id(id, volume), limit);
                history.is_resume_point = resume_point.is_some();
                history.participants = unfinished.map_or(participants, |_| 0);
                // A returning copy may have been alone, whatever its new owner is.
                let was_alone = is_owner_alone || is_resyncing;
                history.continues = (!is_resyncing || is_unchanged)
                    && !new.may_have_outside_writes(state.stamp, was_alone);
                if volume == 0 && !is_resyncing && participants.count_ones() > 1 {
                    history.flush_limit = 0;
                }
                *base = new.begin(history, state.stamp);
                if let Some(receipt) = receipt.filter(|_| is_resyncing) {
                    let mut history = History::new(volume_history_id(receipt.id, volume), u64::MAX);
                    (history.reach, history.is_final) = (receipt.reach, receipt.is_final);
                    history.participants = receipt.participants;
                    new.add_receipt(history.to_receipt());
                }
            }
            PoolRecord::Reached { snapshot, point } if volume == point.volume => {
                let mut history = History::new(snapshot, point.sector);
                history.is_resume_point = true;
                *base = new.begin(history, state.stamp);
            }
            _ => continue,
        }
        *lineage = Some(new);
    }
    pool.update(tag, Update::Lineages(&lineages))
        .then_some(stamps)
}
