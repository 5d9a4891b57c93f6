//! What a follower with a pool does outside its request queue: it answers the questions of a resync, and deletes
//! snapshots.

use core::task::{Poll, ready};

use heapless::Vec;

use crate::manifest::MAX_GUEST_VOLUMES;
use crate::replication::SEGMENT_SECTORS;
use crate::replication::pool::{Dataset, Filter, MAX_SNAPSHOTS, PoolVolumes, Stretch};
use crate::replication::pool_messages::{Answer, MAX_STRETCHES, PoolRecord, Reply, ResumePoint};
use crate::replication::tombstones::Tombstones;

/// The most steps of a walk for one answer, which bounds the work of a poll.
const SURVEY_STEPS: u32 = 128;

/// The tasks of the current stream.
#[derive(Default)]
pub(super) struct PoolTasks {
    /// The unanswered question. It waits for the queue entries before number `after`.
    question: Option<PoolRecord>,
    after: u64,
    /// What the current survey has found, and in how many steps.
    stretches: Vec<Stretch, MAX_STRETCHES>,
    steps: u32,
    pub answer: Option<Answer>,
    pub is_answer_due: bool,
    /// The tombstones that have yet to be applied, by volume.
    tombstones: Vec<Tombstones, MAX_GUEST_VOLUMES>,
    /// The number of `Prune` records received.
    prunes: u32,
}

/// How the deletion of snapshots has ended.
pub(super) enum Pruned {
    /// So many `Prune` records of this stream are durable.
    Durable(u32),
    Failed,
}

impl PoolTasks {
    pub fn is_idle(&self) -> bool {
        self.question.is_none() && self.tombstones.is_empty()
    }

    pub fn ask(&mut self, question: PoolRecord, after: u64) {
        (self.question, self.after, self.answer, self.steps) = (Some(question), after, None, 0);
        self.stretches.clear();
    }

    /// Takes the payload of a `Prune` record, which supersedes earlier ones.
    pub fn prune(&mut self, payload: &[u8]) {
        self.tombstones = payload
            .chunks(Tombstones::BYTES)
            .map(Tombstones::read)
            .collect();
        self.prunes = self.prunes.saturating_add(1);
    }

    /// Continues the tasks. `oldest` is the number of the first entry that is still queued. Returns the outcome of the
    /// `Prune` records when the last has just ended.
    #[cold]
    pub fn poll(&mut self, pool: &mut dyn PoolVolumes, oldest: u64) -> Option<Pruned> {
        if oldest >= self.after
            && let Poll::Ready(answer) = self.poll_question(pool)
        {
            (self.question, self.answer, self.is_answer_due) = (None, Some(answer), true);
        }
        loop {
            let (last, others) = self.tombstones.split_last()?;
            let Poll::Ready(succeeded) = pool.prune(others.len() as u8, last) else {
                return None;
            };
            if !succeeded {
                self.tombstones.clear();
                return Some(Pruned::Failed);
            }
            self.tombstones.pop();
            if self.tombstones.is_empty() {
                return Some(Pruned::Durable(self.prunes));
            }
        }
    }

    fn poll_question(&mut self, pool: &mut dyn PoolVolumes) -> Poll<Answer> {
        let (number, reply) = match self.question {
            Some(PoolRecord::Describe { number, source, .. }) => (number, describe(pool, source)),
            Some(PoolRecord::Survey {
                number,
                from,
                filter,
            }) => {
                ready!(self.survey(pool, from, filter));
                let stretches = core::mem::take(&mut self.stretches);
                (number, Reply::Stretches { stretches })
            }
            _ => return Poll::Pending,
        };
        Poll::Ready(Answer { number, reply })
    }

    fn survey(
        &mut self,
        pool: &mut dyn PoolVolumes,
        from: ResumePoint,
        filter: Filter,
    ) -> Poll<()> {
        let volume = Dataset::live(from.volume);
        let size = pool.state(volume).map_or(0, |it| it.sectors);
        while self.steps < SURVEY_STEPS && !self.stretches.is_full() {
            let sector = self.stretches.last().map_or(from.sector, |it| it.end);
            if sector >= size {
                break;
            }
            let next = ready!(pool.walk(volume, filter, sector - sector % SEGMENT_SECTORS));
            self.steps += 1;
            match self.stretches.last_mut() {
                Some(last) if last.is_selected == next.is_selected => *last = next,
                _ => self.stretches.extend([next]),
            }
        }
        Poll::Ready(())
    }
}

fn describe(pool: &mut dyn PoolVolumes, source: Dataset) -> Reply {
    let state = pool.state(Dataset::live(source.volume)).unwrap_or_default();
    let wants_source = source.snapshot.is_none_or(|id| {
        let has_place = pool.snapshot(source.volume, MAX_SNAPSHOTS - 1).is_none();
        has_place && pool.state(source).is_none() && !state.tombstones.contains(id)
    });
    Reply::Description {
        wants_source,
        stamp: state.stamp,
        lineage: state.lineage,
    }
}
