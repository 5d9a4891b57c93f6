//! The owner verifies what it reads before anybody gets it, and repairs what fails from another replica.
//!
//! Comparisons and [verified reads](Owner::read_verified) are entries of the order that keep later writes away from
//! their sectors. A block of such an entry that cannot be read, or fails its checksum, is fetched from one replica
//! after another. The owner's checksum decides which bytes are right ([`intents`](super::intents) says when it can).
//! A block for which no replica has them is *lost*: its reader gets an error, and it is never sent to a replica.

use core::task::Poll;

use super::fault::Mutation;
use super::owner::{Owner, OwnerError};
use super::peer::Progress;
use super::queue::{DiskState, Entry, SectorRange};
use super::read_repair::Fetch;
use super::request::{Request, RequestKind};
use super::status::FollowerHealth;
use super::verification::{Inspection, is_settled, is_void, verify, verify_read};
use super::{BLOCK, Board, Damage, NO_CHECKSUM, Operation, Verified};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet};

pub use super::verification::VOID_CHECKSUM;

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

/// What happens next to the block that is being repaired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// It is read by itself, since the read of the whole entry has failed.
    Read,
    Verify,
    /// Other replicas are asked for it.
    Fetch,
    /// The bytes of another replica are written.
    Write,
    /// They are read back, since the disk could not read the block before.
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
    /// How each block begins.
    first_step: Step,
    found: Inspection,
    block: BlockRepair,
}

#[derive(Clone, Copy)]
struct BlockRepair {
    step: Step,
    /// The disk has been given this step's request.
    is_submitted: bool,
    is_readable: bool,
    asked: BoardSet,
    /// Replicas in sync that have the same bytes as this board, and those that have others.
    agreeing: BoardSet,
    dissenting: BoardSet,
}

impl BlockRepair {
    fn new(step: Step) -> Self {
        Self {
            step,
            is_submitted: false,
            is_readable: true,
            asked: BoardSet(0),
            agreeing: BoardSet(0),
            dissenting: BoardSet(0),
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
        self.block = BlockRepair::new(self.first_step);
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
    /// Reads one aligned block, verifies it, and repairs it if need be. [`finish_reads`](Self::finish_reads) answers.
    ///
    /// # Panics
    /// If there is no [room](Self::has_room), or `block` is not a block.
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
    pub(super) fn push_read(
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

    /// Whether a write to `run` follows the entry of that number. Other replicas may have it already.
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
            let (suspects, first_step) = match entry.disk {
                _ if self.repair.is_some_and(|it| it.number == number) => continue,
                DiskState::Waits | DiskState::Underway => continue,
                DiskState::Failed => (run.all_blocks(), Step::Read),
                DiskState::Done if trusts_all && is_compare => (0, Step::Verify),
                DiskState::Done => {
                    let Some(verified) = verify_read(board, run, at) else {
                        continue;
                    };
                    own.right = verified.right;
                    (verified.wrong, Step::Verify)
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
                    first_step,
                    found: *own,
                    block: BlockRepair::new(first_step),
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
        self.fetch.take_if(|it| it.is_for_repair());
    }

    /// Takes the next step with the current block.
    fn step(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
        let (block, at) = repair.current();
        match repair.block.step {
            Step::Read => match core::task::ready!(self.transfer(repair, Operation::Read, board)) {
                true => repair.block.advance(Step::Verify),
                false if self.queue.fault.is(Mutation::UnreadableIsSent) => {
                    repair.finish_block();
                }
                false => {
                    repair.block.is_readable = false;
                    repair.block.advance(Step::Fetch);
                }
            },
            Step::Verify => match verify_read(board, block, at) {
                None => return Poll::Pending,
                Some(Verified { wrong: 0, right }) => {
                    repair.found.right |= right * repair.finish_block();
                }
                Some(_) => repair.block.advance(Step::Fetch),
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
                match is_written && !repair.block.is_readable {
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
        if let Some(mut fetch) = self.fetch.take_if(|it| it.is_for_repair()) {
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
        board.changes().note(&block);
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

    /// Asks one replica after another, and judges what each has.
    fn poll_fetch(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
        let Some(fetch) = &self.fetch else {
            let unasked = self
                .streams()
                .filter(|it| !repair.block.asked.has(it.board));
            let next = unasked.max_by_key(|it| it.progress == Progress::InSync);
            let Some(from) = next.map(|it| it.board) else {
                return self.give_up_block(repair, board);
            };
            repair.block.asked.set(from, true);
            self.fetches += 1;
            let fetch = Fetch::for_repair(repair.current().0, from, self.fetches);
            self.fetch.insert(fetch).snapshot = repair.snapshot;
            return Poll::Pending;
        };
        if !fetch.is_for_repair() {
            return Poll::Pending;
        }
        let (from, has_come) = fetch.progress();
        let stream = self.streams().find(|it| it.board == from);
        // Its first word tells whether the replica is recent enough.
        let standing = stream.map(|it| it.status.as_ref().map(|status| status.standing));
        let is_right = match (standing, has_come) {
            (Some(None), _) | (Some(Some(FollowerHealth::Ready)), Poll::Pending) => {
                return Poll::Pending;
            }
            (Some(Some(FollowerHealth::Ready)), Poll::Ready(true)) => {
                core::task::ready!(self.judge(repair, from, board))
            }
            _ => false,
        };
        match is_right {
            true => repair.block.advance(Step::Write),
            false => self.fetch = None,
        }
        Poll::Ready(())
    }

    /// Decides whether the bytes that came from a replica are the right ones. If so, the entry has them.
    fn judge(&mut self, repair: &mut Repair, from: BoardId, board: &mut impl Board) -> Poll<bool> {
        let (block, at) = repair.current();
        let is_superseded = self.is_written_after(repair.number, &block);
        let is_in_sync = self.in_sync().has(from);
        // Such a replica has every write that was flushed before this board started.
        let is_recent = is_in_sync
            || self.was_in_sync_at_start(from)
            || self.queue.fault.is(Mutation::RepairFromAnyCopy);
        let place = self.peer_index(from);
        let is_untouched = place.is_some_and(|it| !board.changes().may_differ(it, &block));
        let is_settled = is_settled(board, &block);
        let is_void = is_void(board, &block);
        let Some(theirs) = self.fetch.as_mut().map(Fetch::bytes) else {
            return Poll::Ready(false);
        };
        board.memory(at, block.bytes()).swap_with_slice(theirs);
        if repair.snapshot.is_some() {
            // The pool checks them when it heals the block.
            theirs.copy_from_slice(board.memory(at, block.bytes()));
            return Poll::Ready(true);
        }
        let verified = verify(board, block, at);
        let own = board.memory(at, block.bytes());
        own.swap_with_slice(theirs);
        let Some(verified) = verified else {
            return Poll::Pending;
        };
        let is_right = if verified.right != 0 || self.queue.fault.is(Mutation::RepairUnverified) {
            // A stale checksum is that of bytes which were overwritten since, and an old replica still has those.
            is_settled || is_recent
        } else {
            let is_refuted = verified.wrong != 0 && is_settled && !is_void;
            let is_current = is_in_sync || is_recent && is_untouched;
            (is_void || !repair.block.is_readable) && !is_refuted && is_current && !is_superseded
        };
        if is_right {
            own.copy_from_slice(theirs);
        } else if is_in_sync {
            repair.block.agreeing.set(from, own == theirs);
            repair.block.dissenting.set(from, own != theirs);
        }
        Poll::Ready(is_right)
    }

    /// No replica has bytes that pass the checksum: either that is stale, or the block is lost.
    fn give_up_block(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
        let (block, at) = repair.current();
        let state = repair.block;
        let is_agreed = !state.agreeing.is_empty() && state.dissenting.is_empty();
        let fault = self.queue.fault;
        let may_be_stale = match is_settled(board, &block) {
            true => fault.is(Mutation::LoneCopyTrusted),
            false => !fault.is(Mutation::StaleChecksumFails),
        };
        if state.is_readable && (is_agreed || may_be_stale) {
            // Without its old checksum the block cannot be rolled back after the guest has seen it.
            let is_noted = match is_agreed {
                true => board.accept(block, at),
                false => board.set_checksum(block, NO_CHECKSUM),
            };
            if !is_noted {
                return Poll::Pending;
            }
            repair.finish_block();
        } else {
            // The comparison settles this checksum, which may describe what an old replica still holds.
            let is_compared = self
                .queue
                .get_mut(repair.number)
                .is_some_and(|it| it.part.is_comparing());
            if is_compared && !is_settled(board, &block) && !board.set_checksum(block, NO_CHECKSUM)
            {
                return Poll::Pending;
            }
            if repair.snapshot.is_none() && !self.is_written_after(repair.number, &block) {
                board.report(block, Damage::Found);
            }
            repair.found.is_unreadable |= !state.is_readable;
            repair.found.lost |= repair.finish_block();
        }
        Poll::Ready(())
    }
}
