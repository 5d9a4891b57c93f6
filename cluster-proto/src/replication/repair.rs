//! The owner verifies what it reads before anybody gets it, and repairs what fails from another replica.
//!
//! Comparisons and [verified reads](Owner::read_verified) are entries of the order that keep later writes away from
//! their sectors, on all replicas. A block of such an entry that the pool fails to read is fetched from
//! one replica after another. The right bytes are those of the same [version](super::block_version) that pass the
//! owner's checksum. A block for which no replica has them is *lost*: its reader gets an error, and it is never sent to
//! a replica.
//!
//! This module takes each block through those steps. `reads` queues the verified reads, and `sources` judges what the
//! replicas have.

mod reads;
mod sources;

use core::task::Poll;

use super::fault::Mutation;
use super::owner::{Owner, OwnerError};
use super::queue::{DiskState, Entry, SectorRange};
use super::request::{Request, RequestKind};
use super::verification::Inspection;
use super::{BLOCK, Board, Damage, Operation};
use crate::bulk::Chunk;
use crate::ids::BoardSet;

pub use super::verification::VOID_CHECKSUM;
pub use reads::ReadOutcome;
use sources::Proof;

/// What happens next to the block that is being repaired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// It is read by itself, since the read of the whole entry has failed.
    Read,
    /// Other replicas are asked for it.
    Fetch,
    /// The bytes of another replica are written.
    Write,
    /// They are read back.
    ReadBack,
}

/// The repair of one entry's blocks. There is one at a time.
#[derive(Clone, Copy)]
pub(super) struct Repair {
    /// The entry's number and snapshot, its sectors, and where they are in the ring.
    number: u64,
    snapshot: Option<u64>,
    run: SectorRange,
    at: usize,
    /// The blocks that are left. The lowest is being repaired.
    suspects: u16,
    found: Inspection,
    block: BlockRepair,
}

#[derive(Clone, Copy)]
struct BlockRepair {
    step: Step,
    /// The disk has been given this step's request.
    is_submitted: bool,
    asked: BoardSet,
    /// Why the replica that is being asked has the block's version.
    proof: Proof,
}

impl BlockRepair {
    fn new() -> Self {
        Self {
            step: Step::Read,
            is_submitted: false,
            asked: BoardSet(0),
            proof: Proof::Version,
        }
    }

    fn advance(&mut self, step: Step) {
        (self.step, self.is_submitted) = (step, false);
    }
}

impl Repair {
    /// The sectors of the current block, and where they are in the ring.
    fn current(&self) -> (SectorRange, usize) {
        let index = self.suspects.trailing_zeros() as usize;
        (self.run.block(index), self.at + index * BLOCK)
    }

    /// Turns to the next block. Returns the bit of the one that is done.
    fn finish_block(&mut self) -> u16 {
        let bit = 1 << self.suspects.trailing_zeros();
        self.suspects &= !bit;
        self.block = BlockRepair::new();
        bit
    }
}

impl Request {
    /// What is known of the entry's blocks, if it reads any and is still wanted.
    fn inspection(&mut self) -> Option<&mut Inspection> {
        match &mut self.kind {
            RequestKind::Compare {
                is_finished: false,
                own,
                ..
            } => Some(own),
            RequestKind::Read { own, .. } if !self.is_completed => Some(own),
            _ => None,
        }
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Whether a write to `run` follows the entry of that number.
    fn is_written_after(&self, number: u64, run: &SectorRange) -> bool {
        let is_later = |it: &Entry<Request>| {
            it.number > number && matches!(it.part.kind, RequestKind::Write { .. })
        };
        self.queue.overlaps(run, is_later)
    }

    /// Verifies the entries that the disk has read, and advances the repair.
    pub(super) fn inspect(&mut self, board: &mut impl Board) {
        self.poll_repair(board);
        self.needs_inspection = false;
        let trusts_all = self.queue.fault.is(Mutation::ResyncUnverified);
        for entry in self.queue.iter_mut() {
            let (number, snapshot, run, at) = (entry.number, entry.snapshot, entry.run, entry.at);
            let is_compare = matches!(entry.part.kind, RequestKind::Compare { .. });
            let Some(own) = entry.part.inspection().filter(|it| !it.is_done) else {
                continue;
            };
            self.needs_inspection = true;
            let suspects = match entry.disk {
                _ if self.repair.is_some_and(|it| it.number == number) => continue,
                DiskState::Waits | DiskState::Underway => continue,
                _ if trusts_all && is_compare => {
                    entry.disk = DiskState::Done;
                    0
                }
                // A pool fails the read of a damaged block.
                DiskState::Failed => run.all_blocks(),
                DiskState::Done => {
                    own.right = run.all_blocks();
                    0
                }
            };
            own.is_done = suspects == 0;
            if suspects != 0 && self.repair.is_none() {
                self.repair = Some(Repair {
                    number,
                    snapshot,
                    run,
                    at,
                    suspects,
                    found: *own,
                    block: BlockRepair::new(),
                });
                self.poll_again = true;
            }
        }
        for Entry { part, .. } in self.queue.iter_mut() {
            part.is_completed |=
                matches!(part.kind, RequestKind::Read { token: None, own } if own.is_done);
        }
    }

    fn poll_repair(&mut self, board: &mut impl Board) {
        let Some(mut repair) = self.repair.take() else {
            return;
        };
        while let Some(entry) = self.queue.get_mut(repair.number) {
            let is_stopped = self.is_closed || self.membership.error.is_some();
            let is_busy = entry.disk == DiskState::Underway;
            let Some(own) = entry.part.inspection() else {
                break;
            };
            if !is_busy && (repair.suspects == 0 || is_stopped) {
                *own = repair.found;
                (own.is_done, own.lost) = (true, own.lost | repair.suspects);
                // A comparison that was cut short says nothing about its blocks.
                if let RequestKind::Compare {
                    is_finished: over, ..
                } = &mut entry.part.kind
                {
                    *over = is_stopped;
                }
                entry.disk = DiskState::Done;
                break;
            }
            if is_busy || self.step(&mut repair, board).is_pending() {
                self.repair = Some(repair);
                return;
            }
        }
        self.fetch = None;
    }

    /// Takes the next step with the current block.
    fn step(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
        match repair.block.step {
            Step::Read => match core::task::ready!(self.transfer(repair, Operation::Read, board)) {
                true => {
                    let bit = repair.finish_block();
                    repair.found.right |= bit;
                }
                false if self.queue.fault.is(Mutation::UnreadableIsSent) => {
                    repair.finish_block();
                }
                false => repair.block.advance(Step::Fetch),
            },
            Step::Fetch => return self.poll_fetch(repair, board),
            Step::Write => {
                let is_written = core::task::ready!(self.transfer(repair, Operation::Write, board));
                if !is_written && repair.snapshot.is_some() {
                    // The pool has refused these bytes, and another replica may have the right ones.
                    self.fetch = None;
                    repair.block.advance(Step::Fetch);
                    return Poll::Ready(());
                }
                match is_written {
                    true => repair.block.advance(Step::ReadBack),
                    false => self.end_rewrite(repair, is_written, board),
                }
            }
            Step::ReadBack => {
                let is_read = core::task::ready!(self.transfer(repair, Operation::Read, board));
                self.end_rewrite(repair, is_read, board);
            }
        }
        Poll::Ready(())
    }

    /// Has the disk read or write the current block under the entry's tag. Returns whether that succeeded.
    fn transfer(
        &mut self,
        repair: &mut Repair,
        operation: Operation,
        board: &mut impl Board,
    ) -> Poll<bool> {
        let (block, at) = repair.current();
        let Some(entry) = self.queue.get_mut(repair.number) else {
            return Poll::Pending;
        };
        if repair.block.is_submitted {
            return Poll::Ready(entry.disk == DiskState::Done);
        }
        repair.block.is_submitted = entry.transfer(board, operation, block, at);
        Poll::Pending
    }

    /// The right bytes were written, with or without success. The entry has them in any case.
    fn end_rewrite(&mut self, repair: &mut Repair, succeeded: bool, board: &mut impl Board) {
        let (block, at) = repair.current();
        if let Some(mut fetch) = self.fetch.take() {
            board
                .memory(at, block.bytes())
                .copy_from_slice(fetch.bytes());
        }
        let bit = repair.finish_block();
        repair.found.repaired |= bit;
        repair.found.right |= bit;
        if repair.snapshot.is_some() {
            return;
        }
        // The next barrier flushes the block.
        board.barriers().note_change();
        board.report(
            block,
            if succeeded {
                Damage::Repaired
            } else {
                Damage::Found
            },
        );
        if !succeeded && self.membership.can_fail_over {
            self.membership.error = Some(OwnerError::DiskFailed);
        }
    }
}
