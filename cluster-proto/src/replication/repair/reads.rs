//! Reads that are queued to be verified and repaired, for the guest or for a scrub.

use crate::bulk::Chunk;
use crate::ids::BoardSet;
use crate::replication::owner::Owner;
use crate::replication::queue::SectorRange;
use crate::replication::request::{Request, RequestKind};
use crate::replication::verification::Inspection;
use crate::replication::{BLOCK, Board};

/// The answer to a [verified read](Owner::read_verified).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOutcome<'a> {
    /// The block's bytes.
    Verified(&'a [u8]),
    /// No replica has the bytes that were written.
    Lost,
    /// The block was written meanwhile, or the volumes are closing. The reader is to ask again.
    Retry,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Reads one aligned block, verifies it, and repairs it if need be. [`finish_reads`](Self::finish_reads) answers.
    ///
    /// # Panics
    /// If its queue is full, or `block` is not a block.
    pub fn read_verified(&mut self, block: SectorRange, token: u32) {
        assert!(block.is_aligned() && (1..=BLOCK).contains(&block.bytes()));
        self.push_read(block, None, Some(token));
        self.reads += 1;
    }

    /// Repairs a damaged block of a volume or of its `snapshot` from another replica. Returns false if none can be
    /// asked now.
    ///
    /// # Panics
    /// If `block` is not a block.
    pub fn repair_block(&mut self, block: SectorRange, snapshot: Option<u64>) -> bool {
        assert!(block.is_aligned() && (1..=BLOCK).contains(&block.bytes()));
        let can_ask =
            self.repair.is_none() && !self.write_recipients().is_empty() && self.can_accept();
        if can_ask {
            self.push_read(block, snapshot, None);
        }
        can_ask
    }

    /// Queues a read that repairs what is damaged. Without a `token` it ends by itself.
    pub(in crate::replication) fn push_read(
        &mut self,
        run: SectorRange,
        snapshot: Option<u64>,
        token: Option<u32>,
    ) {
        let own = Inspection::default();
        let item = Request {
            kind: RequestKind::Read { token, own },
            is_completed: false,
            unsent_to: BoardSet(0),
            acked_by: BoardSet(0),
        };
        let entry = self.queue.push(run, run.bytes(), item);
        entry.expect("the caller has checked for space").snapshot = snapshot;
        self.needs_inspection = true;
    }

    /// Calls `answer` with the token and the outcome of each verified read that has ended.
    pub fn finish_reads(
        &mut self,
        board: &mut impl Board,
        mut answer: impl FnMut(u32, ReadOutcome<'_>),
    ) {
        while self.reads > 0 {
            let is_stopped = self.is_closed || self.membership.error.is_some();
            let ended = self.queue.iter().find_map(|entry| match entry.part.kind {
                RequestKind::Read {
                    token: Some(token),
                    own,
                } if !entry.part.is_completed && own.is_done => {
                    Some((entry.number, token, own.lost != 0, entry.run))
                }
                _ => None,
            });
            let Some((number, token, is_lost, run)) = ended else {
                return;
            };
            let is_superseded = self.is_written_after(number, &run);
            let Some(entry) = self.queue.get_mut(number) else {
                return;
            };
            entry.part.is_completed = true;
            self.reads -= 1;
            let outcome = match is_lost {
                false => ReadOutcome::Verified(board.memory(entry.at, run.bytes())),
                true if is_superseded || is_stopped => ReadOutcome::Retry,
                true => ReadOutcome::Lost,
            };
            answer(token, outcome);
        }
    }
}
