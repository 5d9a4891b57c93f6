//! What goes to the owner's disk, to the other replica, and back to the guest.

use super::fault::Mutation;
use super::link::Thing;
use super::order::{Entry, OnDisk};
use super::owner::{Item, Owner, Part, Progress};
use super::record::{DIGEST, HEAD, Record};
use super::sweep::next_repair;
use super::{BLOCK, BLOCKS, Board, Operation, Position, Verified};
use crate::bulk::Chunk;
use crate::bulk::frame::{Body, Key};
use crate::ids::Micros;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    pub(super) fn give_to_disk(&mut self, board: &mut impl Board) {
        // A flush makes everything before it durable.
        let mut lacks = false;
        for entry in self.order.iter_mut() {
            let is_flush = matches!(entry.part.part, Part::Flush { .. });
            lacks |= matches!(entry.part.part, Part::Write { .. }) && !entry.is_settled();
            if is_flush && entry.disk == OnDisk::Waits && !lacks && board.flush(entry.tag()) {
                entry.disk = OnDisk::Underway;
            }
        }
        // What the other replica may never get is not on this disk either: so it knows where the two may differ.
        let fault = self.order.fault;
        let is_early = fault.is(Mutation::OwnDiskFirst) || fault.is(Mutation::WriteAnsweredEarly);
        let waits = self.standing.waits && !is_early;
        let operation = |entry: &Entry<Item>| match entry.part.part {
            Part::Write { .. } if waits && !entry.part.seen => None,
            Part::Write { .. } => Some(Operation::Write),
            Part::Compare { over: false, .. } => Some(Operation::Read),
            _ => None,
        };
        let holds = !self.order.fault.is(Mutation::ComparisonHoldsNothing);
        let keeps = |entry: &Entry<Item>| {
            holds && matches!(entry.part.part, Part::Compare { over: false, .. })
        };
        self.order.submit(board, operation, keeps);
    }

    /// Sends what the other replica is to have: first what was found to differ, then the order.
    pub(super) fn give_to_other(
        &mut self,
        now: Micros,
        key: &Key,
        board: &mut impl Board,
        send: &mut dyn FnMut(&Body<'_>),
    ) {
        let Some(link) = &mut self.link else { return };
        let mut budget = link.send_again(now, send);
        loop {
            budget = link.send(now, board, budget, send);
            if !link.is_free() {
                return;
            }
            self.copying = None;
            if budget == 0 {
                return;
            }
            if let Some(record) = self.fetch.as_mut().and_then(|it| it.question(now)) {
                link.begin(&record, &[], 0, Thing::Other);
                continue;
            }
            if let Some((record, at, thing)) = next_repair(&mut self.order) {
                if let (Progress::InStep, Record::Write { run, .. }) = (self.progress, &record) {
                    // The next turn has the other disk flush it.
                    board.changes().note(run);
                }
                self.swept.1 += (HEAD + record.payload()) as u64;
                link.begin(&record, &[], at, thing);
                continue;
            }
            let cursor = self.cursor;
            let is_next = |it: &&Entry<Item>| it.number >= cursor && it.part.owed;
            let Some(entry) = self.order.iter().find(is_next) else {
                return;
            };
            let (thing, number) = (Thing::Entry(entry.number), entry.number);
            // What was compared and differs is still to be sent: this is newer, and must not overtake it.
            let is_compared = |it: &Entry<Item>| {
                it.number < entry.number
                    && matches!(it.part.part, Part::Compare { over: false, .. })
            };
            let holds = !self.order.fault.is(Mutation::ComparisonHoldsNothing);
            match entry.part.part {
                Part::Write { .. } if holds && self.order.overlaps(&entry.run, is_compared) => {
                    return;
                }
                Part::Write { .. } => {
                    let position = Position {
                        epoch: self.setup.epoch,
                        number: entry.number,
                    };
                    let record = Record::Write {
                        run: entry.run,
                        position: Some(position),
                    };
                    link.begin(&record, &[], entry.at, thing);
                    self.copying = Some(entry.number);
                }
                Part::Flush { position, .. } => {
                    let turns = self.turning.is_some_and(|it| it.0 == entry.number);
                    let record = Record::Flush {
                        number: entry.number,
                        position,
                        turns,
                    };
                    link.begin(&record, &[], 0, thing);
                }
                Part::Mark(mark) => link.begin(&Record::Mark, &mark.to_bytes(), 0, thing),
                Part::Compare { over: true, .. } => {}
                Part::Compare { .. } if entry.disk != OnDisk::Done => return,
                Part::Compare { .. } => {
                    // A copy that is brought up to date becomes this one, whatever checksums say: those of the last writes before a power cut are old.
                    let verified = match self.progress {
                        Progress::InStep => board.verify(entry.run, entry.at),
                        _ => board.accept(entry.run, entry.at).then(Verified::default),
                    };
                    let Some(verified) = verified else { return };
                    let mut digests = [[0; DIGEST]; BLOCKS];
                    let blocks = board.memory(entry.at, entry.run.bytes()).chunks(BLOCK);
                    let count = blocks.len();
                    for (to, block) in digests.iter_mut().zip(blocks) {
                        *to = key.digest(block).to_le_bytes();
                    }
                    let record = Record::Compare {
                        number: entry.number,
                        run: entry.run,
                    };
                    self.swept.1 += (HEAD + record.payload()) as u64;
                    link.begin(&record, digests[..count].as_flattened(), 0, thing);
                    let part = self.order.get_mut(number).map(|it| &mut it.part.part);
                    if let Some(Part::Compare { own, .. }) = part {
                        *own = verified;
                    }
                }
            }
            self.cursor = number + 1;
        }
    }

    /// Answers what has ended everywhere where it must.
    pub(super) fn answer(&mut self) {
        let waits = self.standing.waits && !self.is_closed;
        let fault = self.order.fault;
        for entry in self.order.iter_mut().filter(|it| !it.part.answered) {
            if !entry.is_settled() {
                continue;
            }
            let (token, is_there) = match entry.part.part {
                Part::Write { token } => {
                    let is_early = fault.is(Mutation::WriteAnsweredEarly);
                    (Some(token), entry.part.seen || is_early)
                }
                Part::Flush { token, .. } => {
                    let is_early = fault.is(Mutation::FlushAnsweredEarly) && entry.part.seen;
                    (token, self.flushed >= entry.number || is_early)
                }
                Part::Compare { .. } | Part::Mark(_) => continue,
            };
            if waits && !is_there {
                continue;
            }
            entry.part.answered = true;
            if let Some((number, has_ended)) = &mut self.turning
                && *number == entry.number
            {
                // Only both disks end it.
                *has_ended = is_there && entry.disk == OnDisk::Done;
            }
            let well = entry.disk == OnDisk::Done && !self.is_closed;
            if let Some(token) = token {
                let room = self.done.push_back((token, well)).is_ok();
                assert!(room, "there are no more answers than entries");
            }
        }
    }
}
