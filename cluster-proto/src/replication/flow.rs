//! What goes to the owner's disk, to the other replicas, and back to the guest.

use super::fault::{Fault, Mutation};
use super::link::Thing;
use super::order::{Entry, OnDisk, Order};
use super::owner::{Item, Owner, Part, Send};
use super::peer::{Progress, Stream};
use super::record::{DIGEST, HEAD, Record};
use super::sweep::next_repair;
use super::{BLOCK, BLOCKS, Board, Mark, Operation, Position, Verified};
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
            Part::Compare { over: false, .. } => Some(Operation::Read),
            _ => None,
        };
        let holds = !fault.is(Mutation::ComparisonHoldsNothing);
        let keeps = |entry: &Entry<Item>| holds && entry.part.compares();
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
                let (epoch, turn) = (self.setup.epoch, turn.map(|it| it.flush));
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
                    if let Some(turn) = turn.filter(|_| is_there && entry.disk == OnDisk::Done) {
                        turn.ended_by = Some(entry.part.had);
                    }
                    token
                }
                Part::Compare { .. } | Part::Mark(_) => continue,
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

    /// Begins the next entry that is owed to it, of an owner in `epoch`; the flush of the number `turn` begins a turn. False: there is none, or it has to wait.
    fn begin_next(
        &mut self,
        order: &mut Order<Item>,
        (epoch, turn): (Epoch, Option<u64>),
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
                let record = Record::Flush {
                    number,
                    position,
                    turns: turn == Some(number),
                };
                self.flush_sent = number;
                self.link.begin(&record, &[], 0, thing);
            }
            Part::Mark(mark) => self.begin_mark(mark),
            Part::Compare { over: true, .. } => {}
            Part::Compare { .. } if entry.disk != OnDisk::Done => return false,
            Part::Compare { .. } => {
                // A copy that is brought up to date becomes this one, whatever checksums say: those of the last writes before a power cut are old.
                let verified = match self.progress {
                    Progress::InStep => board.verify(run, at),
                    _ => board.accept(run, at).then(Verified::default),
                };
                let Some(verified) = verified else {
                    return false;
                };
                let mut digests = [[0; DIGEST]; BLOCKS];
                let blocks = board.memory(at, run.bytes()).chunks(BLOCK);
                let count = blocks.len();
                for (to, block) in digests.iter_mut().zip(blocks) {
                    *to = self.key.digest(block).to_le_bytes();
                }
                let record = Record::Compare { number, run };
                self.compare_sent = number;
                self.swept.1 += (HEAD + record.payload()) as u64;
                (self.link).begin(&record, digests[..count].as_flattened(), 0, thing);
                let part = order.get_mut(number).map(|it| &mut it.part.part);
                if let Some(Part::Compare { own, .. }) = part {
                    *own = verified;
                }
            }
        }
        (self.cursor, self.copying) = (number + 1, Some(number));
        true
    }
}
