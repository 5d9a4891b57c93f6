//! What goes to the owner's disk, to the other replicas, and back to the guest.

use core::task::Poll;

use super::fault::{Fault, Mutation};
use super::link::Thing;
use super::order::{Entry, OnDisk, Order, Run};
use super::owner::{Item, Owner, Part, Send};
use super::peer::{Progress, Stream};
use super::record::{DIGEST, HEAD, Record};
use super::repair::{VOID_CHECKSUM, accept, each_block};
use super::sweep::next_repair;
use super::{BLOCK, BLOCKS, Board, Mark, NO_CHECKSUM, Operation, Position};
use crate::bulk::Chunk;
use crate::bulk::frame::Body;
use crate::ids::{BoardSet, Epoch, Micros};

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    pub(super) fn give_to_disk(&mut self, board: &mut impl Board) {
        // A flush makes everything before it durable.
        for entry in self.order.iter_mut() {
            match entry.part.part {
                Part::Write { .. } if !entry.is_settled() => break,
                Part::Flush { .. } if entry.disk == OnDisk::Waits && board.flush(entry.tag()) => {
                    entry.disk = OnDisk::Underway;
                }
                _ => {}
            }
        }
        // What a member may never get is not on this disk either: so each knows where this one may differ.
        let fault = self.order.fault;
        let is_early = fault.is(Mutation::OwnDiskFirst) || fault.is(Mutation::WriteAnsweredEarly);
        let waits = self.standing.waits;
        let operation = |entry: &Entry<Item>| match entry.part.part {
            Part::Write { .. } if is_early || is_there(&entry.part, waits, fault) => {
                Some(Operation::Write)
            }
            _ if entry.part.holds_sectors() => Some(Operation::Read),
            _ => None,
        };
        let holds = !fault.is(Mutation::ComparisonHoldsNothing);
        let keeps = |entry: &Entry<Item>| holds && entry.part.holds_sectors();
        self.order.submit(board, operation, keeps);
    }

    /// Sends what the peer in that place is to have: first what is urgent or was found to differ, then the order.
    pub(super) fn give_to_peer(
        &mut self,
        at: usize,
        now: Micros,
        board: &mut impl Board,
        send: &mut Send<'_>,
    ) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        let to = stream.board;
        let mut budget = (stream.link).send_again(now, &mut |body| send(to, &stream.key, body));
        loop {
            let mut send = |body: &Body<'_>| send(to, &stream.key, body);
            budget = stream.link.send(now, board, budget, &mut send);
            if !stream.link.is_free() {
                return;
            }
            if let Some(entry) = stream.copying.take().and_then(|it| self.order.get_mut(it)) {
                entry.part.owed.set(to, false);
            }
            if budget == 0 {
                return;
            }
            if core::mem::take(&mut stream.is_mark_due) {
                stream.begin_mark(stream.mark);
            } else if let Some(is_whole) = stream.settle_due.take() {
                (stream.link).begin(&Record::Settle { is_whole }, &[], 0, Thing::Other);
            } else if let Some(record) = self.fetch.as_mut().and_then(|it| it.question(to, now)) {
                stream.link.begin(&record, &[], 0, Thing::Other);
            } else if let Some((record, at, thing)) = next_repair(&mut self.order, to) {
                if let (Progress::InStep, Record::Write { run, .. }) = (stream.progress, &record) {
                    // The next turn has that disk flush it.
                    board.changes().note(run);
                }
                stream.swept.1 += (HEAD + record.payload()) as u64;
                stream.link.begin(&record, &[], at, thing);
            } else {
                let turn = self.turning.filter(|it| it.with.has(to));
                let (epoch, turn) = (self.setup.epoch, turn.map(|it| (it.flush, it.turn_number)));
                if !stream.begin_next(&mut self.order, (epoch, turn), board) {
                    return;
                }
            }
        }
    }

    /// Answers what has ended everywhere where it must.
    pub(super) fn answer(&mut self) {
        let (waits, fault) = (self.standing.waits, self.order.fault);
        for entry in self.order.iter_mut() {
            if entry.part.answered || !entry.is_settled() {
                continue;
            }
            let is_there = is_there(&entry.part, waits, fault);
            let token = match entry.part.part {
                Part::Write { token, .. } if fault.is(Mutation::WriteAnsweredEarly) => Some(token),
                _ if !is_there && !self.is_closed => continue,
                Part::Write { token, .. } => Some(token),
                Part::Flush { token, .. } => {
                    self.confirmed = self.confirmed.max(entry.number);
                    let turn = self.turning.as_mut().filter(|it| it.flush == entry.number);
                    match turn {
                        Some(turn) if is_there && entry.disk == OnDisk::Done => {
                            turn.ended_by = Some(entry.part.had);
                        }
                        // The disk has failed, and all streams end for that.
                        Some(_) => self.turning = None,
                        None => {}
                    }
                    token
                }
                Part::Compare { .. } | Part::Read { .. } | Part::Mark(_) => continue,
            };
            entry.part.answered = true;
            let well = entry.disk == OnDisk::Done && !self.is_closed;
            if let Some(token) = token {
                let room = self.done.push_back((token, well)).is_ok();
                assert!(room, "there are no more answers than entries");
            }
        }
    }
}

/// Whether all have it who are waited for.
fn is_there(item: &Item, waits: BoardSet, fault: Fault) -> bool {
    item.had.covers(waits) || fault.is(Mutation::AnyCopySuffices) && !item.had.is_empty()
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Stream<R> {
    fn begin_mark(&mut self, mark: Mark) {
        self.marks_sent += 1;
        (self.link).begin(&Record::Mark, &mark.to_bytes(), 0, Thing::Other);
    }

    /// Whether it understands `Lost`.
    fn is_told_losses(&self, order: &Order<Item>) -> bool {
        self.extension.is_some() && !order.fault.is(Mutation::LostBlockUntold)
    }

    /// Begins to tell it that a block is lost. Returns false if the block's checksum is not in memory yet.
    fn begin_lost(&mut self, run: Run, board: &mut impl Board) -> bool {
        let checksum = match board.checksum(run) {
            Poll::Pending => return false,
            Poll::Ready(NO_CHECKSUM) => VOID_CHECKSUM,
            Poll::Ready(checksum) => checksum,
        };
        // The next turn has it save that checksum.
        board.changes().note(&run);
        (self.link).begin(&Record::Lost { run, checksum }, &[], 0, Thing::Other);
        true
    }

    /// Begins the next entry that is owed to it, of an owner in `epoch`; `turn` is the number of the flush that begins
    /// a turn, and the turn's own. False: there is none, or it has to wait.
    fn begin_next(
        &mut self,
        order: &mut Order<Item>,
        (epoch, turn): (Epoch, Option<(u64, u32)>),
        board: &mut impl Board,
    ) -> bool {
        let to = self.board;
        let Some(entry) = order.from(self.cursor).find(|it| it.part.owed.has(to)) else {
            return false;
        };
        let (number, run, at) = (entry.number, entry.run, entry.at);
        let thing = Thing::Entry(number);
        match entry.part.part {
            Part::Write { mended, .. } => {
                // What was compared and differs is still to be sent: this is newer, and must not overtake it.
                let holds = |it: &Entry<Item>| it.number < number && it.part.compares_with(to);
                if !order.fault.is(Mutation::ComparisonHoldsNothing) && order.overlaps(&run, holds)
                {
                    return false;
                }
                let position = (!mended).then_some(Position { epoch, number });
                (self.link).begin(&Record::Write { run, position }, &[], at, thing);
            }
            Part::Flush { position, .. } => {
                let turn = turn.filter(|it| it.0 == number);
                let record = Record::Flush {
                    number,
                    position,
                    turns: turn.is_some(),
                };
                self.flush_sent = number;
                self.link.begin(&record, &[], 0, thing);
                if let Some((_, turn_number)) = turn {
                    self.turn_sent = number;
                    self.link.extend(turn_number);
                }
            }
            Part::Mark(mark) => self.begin_mark(mark),
            Part::Compare { over: true, .. } | Part::Read { .. } => {}
            Part::Compare { own, .. } if !own.is_done => return false,
            Part::Compare { own, told, .. } if own.lost != told && self.is_told_losses(order) => {
                let index = (own.lost & !told).trailing_zeros() as usize;
                if !self.begin_lost(run.block(index), board) {
                    return false;
                }
                let part = order.get_mut(number).map(|it| &mut it.part.part);
                if let Some(Part::Compare { told, .. }) = part {
                    *told |= 1 << index;
                }
                return true;
            }
            Part::Compare { own, .. } => {
                // After a resync all copies agree on the blocks that had no checksum.
                let unverified = run.all_blocks() & !own.right & !own.lost;
                let renews = self.progress != Progress::InStep;
                if renews && !accept(board, run, at, unverified) {
                    return false;
                }
                let mut digests = [[0; DIGEST]; BLOCKS];
                let blocks = board.memory(at, run.bytes()).chunks(BLOCK);
                let count = blocks.len();
                for (to, block) in digests.iter_mut().zip(blocks) {
                    *to = self.key.digest(block).to_le_bytes();
                }
                // The replica must not take a lost block for one on which both agree.
                each_block(own.lost).for_each(|index| digests[index] = [0; DIGEST]);
                let record = Record::Compare { number, run };
                self.compare_sent = number;
                self.swept.1 += (HEAD + record.payload()) as u64;
                (self.link).begin(&record, digests[..count].as_flattened(), 0, thing);
            }
        }
        (self.cursor, self.copying) = (number + 1, Some(number));
        true
    }
}
