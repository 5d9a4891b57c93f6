//! Decides which replica's bytes may replace a damaged block, and what becomes of the block if none may.

use core::task::Poll;

use super::{Repair, Step};
use crate::bulk::Chunk;
use crate::ids::BoardId;
use crate::replication::fault::Mutation;
use crate::replication::owner::Owner;
use crate::replication::peer::Progress;
use crate::replication::queue::SectorRange;
use crate::replication::read_repair::Fetch;
use crate::replication::status::FollowerHealth;
use crate::replication::verification::{is_settled, is_void, verify};
use crate::replication::{Board, Damage, NO_CHECKSUM};

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Asks one replica after another, and judges what each has.
    pub(super) fn poll_fetch(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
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
        let is_superseded = self.has_later_write(from, repair.number, &block);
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
            // Beside a forced copy any other may be old, since a standalone board's writes leave no trace.
            let may_be_newer =
                self.membership.was_forced && repair.block.is_readable && !is_in_sync;
            is_settled || is_recent && !may_be_newer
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

    /// Whether a replica may have been sent a write to `block` that follows the entry of that number. A comparison
    /// holds such writes back, so its replica still has the bytes that the entry needs.
    fn has_later_write(&self, board: BoardId, number: u64, block: &SectorRange) -> bool {
        let entry = self.queue.get(number);
        let is_held_back = entry.is_some_and(|it| it.part.compares_with(board))
            && !self.queue.fault.is(Mutation::HeldWriteBlocksRepair);
        !is_held_back && self.is_written_after(number, block)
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
        let is_readable =
            state.is_readable || fault.is(Mutation::LoneCopyTrusted) && board.pool().is_some();
        if is_readable && (is_agreed || may_be_stale) {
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
