//! Decides which replica's bytes may replace a damaged block, and what becomes of the block if none may.

use core::task::{Poll, ready};

use super::{Repair, Step};
use crate::bulk::Chunk;
use crate::ids::BoardId;
use crate::replication::fault::Mutation;
use crate::replication::fetch::Fetch;
use crate::replication::owner::Owner;
use crate::replication::peer::{Progress, Stream};
use crate::replication::pool::Dataset;
use crate::replication::status::FollowerHealth;
use crate::replication::summary::ReplicaSummary;
use crate::replication::verification::{is_void, verify};
use crate::replication::{Board, Damage};

/// How a replica is known to have the version of the block that the owner has lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// It is in sync and has been sent all earlier writes to the block, while the entry holds back all later ones.
    InSync,
    /// It is sent the owner's [version](crate::replication::block_version), and answers only if its own matches.
    Version,
    /// Neither copy has been written since its disk was converted to a pool, so they have no versions yet.
    Unwritten,
    /// There is none. Its bytes repair nothing, but show whether they are worth keeping.
    None,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Asks one replica after another, and judges what each has.
    pub(super) fn poll_fetch(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
        let Some(fetch) = &self.fetch else {
            return self.ask_next_replica(repair, board);
        };
        let (from, has_come) = fetch.progress();
        let stream = self.streams().find(|it| it.board == from);
        let standing = stream.and_then(|it| Some(it.status.as_ref()?.standing));
        let has_left_sync = repair.block.proof == Proof::InSync && !self.in_sync().has(from);
        if has_left_sync || standing.is_none() {
            // The stream has ended. Another one to that board may need another proof.
            repair.block.asked.set(from, false);
            self.fetch = None;
            return Poll::Ready(());
        }
        if standing == Some(FollowerHealth::Ready) {
            let keeps_nothing = stream.is_some_and(|it| {
                matches!(it.progress, Progress::Resyncing { .. }) && !it.has_unproven_block
            });
            match (repair.block.proof, ready!(has_come)) {
                (Proof::Version, false) if keeps_nothing => {
                    repair.block.proof = Proof::None;
                    self.fetches += 1;
                    self.fetch = Some(Fetch::for_repair(repair.current().0, from, self.fetches));
                    return Poll::Pending;
                }
                (Proof::None, true) => return self.keep_unproven_block(repair, from, board),
                (_, true) if ready!(self.judge(repair, from, board)) => {
                    repair.block.advance(Step::Write);
                    return Poll::Ready(());
                }
                (_, true) => {
                    let entry = self.queue.get_mut(repair.number);
                    if entry.is_some_and(|it| it.part.compares_with(from)) {
                        repair.found.refuted |= 1 << repair.suspects.trailing_zeros();
                    }
                }
                _ => {}
            }
        }
        self.fetch = None;
        Poll::Ready(())
    }

    /// A replica that is being resynced has sent a block whose version it cannot prove. Those bytes may be the only
    /// good copy, so the replica takes a snapshot before it is overwritten. The checksum cannot refute them: they may
    /// come from a later write, which this disk has lost in a power cut.
    fn keep_unproven_block(
        &mut self,
        repair: &Repair,
        from: BoardId,
        board: &mut impl Board,
    ) -> Poll<()> {
        let (block, at) = repair.current();
        let Some(theirs) = self.fetch.as_mut().map(Fetch::bytes) else {
            return Poll::Ready(());
        };
        let has_data = theirs.iter().any(|it| *it != 0);
        // Zeros are worth keeping only if the checksum asks for them.
        let may_be_good = if has_data || repair.snapshot.is_some() || is_void(board, &block) {
            has_data
        } else {
            board.memory(at, block.bytes()).swap_with_slice(theirs);
            let verified = verify(board, block, at);
            board.memory(at, block.bytes()).swap_with_slice(theirs);
            let Some(verified) = verified else {
                return Poll::Pending;
            };
            verified.wrong == 0
        };
        let stream = self
            .peer_index(from)
            .and_then(|at| self.peers[at].stream.as_mut());
        if let Some(stream) = stream.filter(|_| may_be_good) {
            stream.has_unproven_block = true;
            stream.is_keeping_due = true;
        }
        self.fetch = None;
        Poll::Ready(())
    }

    /// Starts a fetch from a replica that has not been asked, or gives the block up if there is none.
    fn ask_next_replica(&mut self, repair: &mut Repair, board: &mut impl Board) -> Poll<()> {
        let unasked = self
            .streams()
            .filter(|it| !repair.block.asked.has(it.board));
        let Some(stream) = unasked.max_by_key(|it| it.progress == Progress::InSync) else {
            self.give_up_block(repair, board);
            return Poll::Ready(());
        };
        // Its first status tells how far the replica has come.
        if stream.status.is_none() {
            return Poll::Pending;
        }
        let (from, block) = (stream.board, repair.current().0);
        let proof = self.proof_for(stream, repair);
        let mut fetch = Fetch::for_repair(block, from, self.fetches + 1);
        let fault = self.queue.fault;
        let trusts_any =
            fault.is(Mutation::RepairFromAnyCopy) || fault.is(Mutation::RepairUnverified);
        if proof == Proof::Version && !trusts_any {
            let dataset = Dataset {
                volume: block.volume,
                snapshot: repair.snapshot,
            };
            fetch.snapshot = repair.snapshot;
            fetch.version = Some(ready!(board.pool().block_version(dataset, block.first)));
        }
        repair.block.asked.set(from, true);
        repair.block.proof = proof;
        self.fetches += 1;
        self.fetch = Some(fetch);
        Poll::Pending
    }

    /// The proof on which a repair from the replica at the end of `stream` has to rest.
    fn proof_for(&self, stream: &Stream<R>, repair: &Repair) -> Proof {
        // Members that have just been converted share no history yet.
        let is_as_converted = self.summary_at_start == ReplicaSummary::default()
            && self.was_in_sync_at_start(stream.board)
            && !self.membership.was_forced
            && self.writes.queued == 0
            && repair.snapshot.is_none();
        // A fetch overtakes the writes that have yet to be sent.
        let lacks_write = self.queue.overlaps(&repair.current().0, |it| {
            it.number < repair.number && it.part.unsent_to.has(stream.board)
        });
        if stream.progress == Progress::InSync && !lacks_write && repair.snapshot.is_none() {
            Proof::InSync
        } else if is_as_converted {
            Proof::Unwritten
        } else {
            Proof::Version
        }
    }

    /// Decides whether the bytes that came from a replica are the right ones. If so, the entry has them.
    fn judge(&mut self, repair: &Repair, from: BoardId, board: &mut impl Board) -> Poll<bool> {
        let (block, at) = repair.current();
        // Such a replica has every write that was flushed before this board started.
        let is_recent = self.in_sync().has(from)
            || self.was_in_sync_at_start(from)
            || self.queue.fault.is(Mutation::RepairFromAnyCopy);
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
        let is_unverified = self.queue.fault.is(Mutation::RepairUnverified);
        let is_plausible = verified.wrong == 0 || is_void;
        // Without versions, a block that has no checksum needs a replica that has missed nothing.
        let is_proven = repair.block.proof != Proof::Unwritten || verified.right != 0 || is_recent;
        let is_right = is_plausible && is_proven || is_unverified;
        if is_right {
            own.copy_from_slice(theirs);
        }
        Poll::Ready(is_right)
    }

    /// No replica has bytes that pass the checksum, so the block is lost.
    fn give_up_block(&self, repair: &mut Repair, board: &mut impl Board) {
        let (block, _) = repair.current();
        let bit = repair.finish_block();
        if self.queue.fault.is(Mutation::LoneCopyTrusted) {
            return;
        }
        if repair.snapshot.is_none() && !self.is_written_after(repair.number, &block) {
            board.report(block, Damage::Found);
        }
        repair.found.is_unreadable = true;
        repair.found.lost |= bit;
    }
}
