//! Keeps a follower's copy as a snapshot before its resync, unless it is provably an [ancestor](ancestry) of the
//! owner's.
//!
//! The resync begins only when the follower has answered a question that was queued behind the snapshot. A follower
//! without space for the snapshot therefore keeps its copy as it is.

mod ancestry;
mod flush_limit;

use core::fmt::Write as _;

use super::Board;
use super::fault::Mutation;
use super::lineage::volume_history_id;
use super::owner::Owner;
use super::pool::{DIVERGED_PREFIX, Dataset, SnapshotInfo, WHOLE_VOLUME};
use super::pool_messages::{PoolRecord, Reply};
use crate::bulk::Chunk;
use crate::ids::BoardId;
pub(super) use ancestry::reach_in;
use ancestry::{VolumeCopy, accounts_for};
pub(super) use flush_limit::FlushedWrites;

/// How far the check of a follower's copy has come.
#[derive(Clone, Copy)]
pub(super) enum DivergenceCheck {
    /// The earlier volumes are ancestors. `flush_limit` is that of the first volume's newest history, with its
    /// identity.
    Examining {
        volume: u8,
        flush_limit: Option<(u64, u32)>,
    },
    /// The follower has been told to take the snapshot.
    Keeping,
    Done,
}

impl DivergenceCheck {
    pub const START: Self = Self::Examining {
        volume: 0,
        flush_limit: None,
    };
}

/// An identity for the state of a copy. It is the same if the check starts over, so the snapshot is taken only once.
fn snapshot_id(state: [u64; 4]) -> u64 {
    /// Spreads a difference in the low bits over all higher ones.
    const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |id: u64, word: u64| (id.rotate_left(32) ^ word).wrapping_mul(MIXER);
    state.into_iter().fold(0, mix) | 1
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has peer `at` take a snapshot if it may have diverged. Returns true once its copy may be overwritten.
    #[cold]
    #[inline(never)]
    pub(super) fn keep_diverged_copy(&mut self, at: usize, board: &mut impl Board) -> bool {
        self.step_divergence_check(at, board).is_some()
    }

    /// Returns `None` while the check has to wait.
    fn step_divergence_check(&mut self, at: usize, board: &mut impl Board) -> Option<()> {
        self.has_space_for_records().then_some(())?;
        let stream = self.peers[at].stream.as_mut()?;
        let metadata = stream.status.as_ref()?.mark;
        let Some(resync) = stream
            .pool_resync
            .as_mut()
            .filter(|_| !metadata.is_disposable())
        else {
            return Some(());
        };
        (!resync.awaits_answer).then_some(())?;
        let (mut volume, mut flush_limit) = match resync.check {
            DivergenceCheck::Examining {
                volume,
                flush_limit,
            } => (volume, flush_limit),
            DivergenceCheck::Keeping => {
                (resync.check, resync.reply) = (DivergenceCheck::Done, None);
                self.diverged = Some(stream.board);
                return Some(());
            }
            DivergenceCheck::Done => return Some(()),
        };
        if let Some(Reply::Description { stamp, lineage, .. }) = resync.reply.take() {
            let newest = lineage.histories(stamp).next().unwrap_or_default();
            let (id, limit) = *flush_limit.get_or_insert((newest.id, newest.flush_limit));
            // A volume that lacks a history although the first has one was never resynced with it.
            let is_added = id != 0 && newest.id == 0;
            let copy = VolumeCopy {
                lineage,
                stamp,
                was_alone: metadata.was_alone(stream.board) || is_added,
                flush_limit: Some((volume_history_id(id, volume), limit)),
            };
            let pool = board.pool();
            let is_ancestor = copy.is_ancestor(|id, write| accounts_for(pool, volume, id, write));
            if !is_ancestor && !self.queue.fault.is(Mutation::DivergedCopyOverwritten) {
                resync.check = DivergenceCheck::Keeping;
                let state = [
                    metadata.name.into(),
                    metadata.generation.into(),
                    newest.id,
                    stamp,
                ];
                self.push_diverged_snapshot(at, snapshot_id(state), board);
                self.describe(at, Dataset::live(0), board);
                return None;
            }
            volume += 1;
        }
        if usize::from(volume) >= self.sizes.len() {
            resync.check = DivergenceCheck::Done;
            return Some(());
        }
        resync.check = DivergenceCheck::Examining {
            volume,
            flush_limit,
        };
        self.describe(at, Dataset::live(volume), board);
        None
    }

    fn push_diverged_snapshot(&mut self, at: usize, id: u64, board: &mut impl Board) {
        let mut name = heapless::String::new();
        let fits = write!(name, "{DIVERGED_PREFIX}{:x}", id >> 40);
        debug_assert!(fits.is_ok(), "the name is short");
        let record = PoolRecord::Snapshot {
            info: SnapshotInfo { id, time: 0, name },
            sizes: self.sizes.iter().map(|_| WHOLE_VOLUME).collect(),
        };
        self.push_record_for(at, &record, board);
    }

    /// A board that has kept its diverged copy as a snapshot. It is returned once.
    #[inline]
    pub fn take_diverged_copy(&mut self) -> Option<BoardId> {
        self.diverged.take()
    }
}
