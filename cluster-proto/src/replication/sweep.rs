//! The owner's work beside the guest's writes: it brings the other replica up to date, and has both disks flushed now and then, so that little has to be compared the next time.

use super::fault::Mutation;
use super::link::Thing;
use super::order::{ENTRIES, Entry, Order, Run};
use super::owner::{Item, Owner, Part, Progress};
use super::record::Record;
use super::{BLOCK, Board, COMPARES, Mark, PIECE, RING, SECTOR, Verified};
use crate::bulk::Chunk;
use crate::ids::{Micros, Span};

/// How often a [turn](super::changes) begins while the guest writes.
const TURN_EVERY: Span = Span::millis(5_000);
/// Pieces at which one step looks for what may differ: some tens of microseconds.
const LOOKS: usize = 1_024;
/// Turns of a stream that follow one another at once: then the other end knows what this disk may lack.
const FIRST_TURNS: u32 = 2;

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has everything flushed on both disks now and then, if something was written.
    pub(super) fn go_on_turning(&mut self, now: Micros, board: &mut impl Board) {
        // After a write that has failed a flush says nothing of it.
        if self.progress != Progress::InStep || self.standing.unfit.is_some() {
            return;
        }
        let changes = board.changes();
        if let Some((_, true)) = self.turning.take_if(|turning| turning.1) {
            changes.end_turn();
        }
        let (began, count) = self.turned;
        let is_first = count < FIRST_TURNS;
        let is_due = is_first || now.since(began) >= TURN_EVERY && !changes.is_still();
        if !is_due || self.turning.is_some() || self.order.room() < ENTRIES / 4 {
            return;
        }
        if let Some(number) = self.push_flush(None) {
            changes.begin_turn();
            if self.order.fault.is(Mutation::TurnEndsAtOnce) {
                changes.end_turn();
            }
            (self.turning, self.turned) = (Some((number, false)), (now, count + 1));
        }
    }

    /// Has more of the volumes compared, while that is due.
    pub(super) fn go_on_comparing(&mut self, board: &mut impl Board) {
        // Most turns have nothing to compare, and need not look through the order.
        if self.compared_next().is_none() {
            return;
        }
        let is_sweep = self.progress != Progress::InStep;
        let is_compare =
            |entry: &&Entry<Item>| matches!(entry.part.part, Part::Compare { over: false, .. });
        let mut under_way = self.order.iter().filter(is_compare).count();
        // Others wait while this looks for what may differ.
        for _ in 0..LOOKS {
            let Some((volume, next)) = self.compared_next() else {
                return;
            };
            let Some(&sectors) = self.sizes.get(usize::from(volume)) else {
                let is_over = under_way == 0 && self.order.room() > 2;
                if is_over && is_sweep {
                    self.end_sweep();
                } else if is_over {
                    self.end_comparing();
                }
                return;
            };
            let has_room = self.order.room() > COMPARES && self.order.used() < RING / 4 * 3;
            if under_way == COMPARES || !has_room {
                return;
            }
            let run = Run {
                volume,
                first: next,
                sectors: (sectors - next).min((PIECE / SECTOR) as u64) as u32,
            };
            if !is_sweep || self.sweeps_all || board.changes().may_differ(&run) {
                let part = Part::Compare {
                    differing: None,
                    over: false,
                    own: Verified::default(),
                };
                let item = Item {
                    answered: true,
                    ..self.item(part)
                };
                if self.order.push(run, run.bytes(), item).is_none() {
                    return;
                }
                under_way += 1;
                if is_sweep {
                    self.swept.0 += run.bytes() as u64;
                }
            }
            let next = next + u64::from(run.sectors);
            self.compare_from(match next < sectors {
                true => (volume, next),
                false => (volume + 1, 0),
            });
        }
        self.looks_on = true;
    }

    /// The other replica has everything. From now on all waits for it, and when it has flushed what it has it may be let in.
    pub(super) fn end_sweep(&mut self) {
        let mark = Mark {
            name: self.other_name,
            ..self.mark
        };
        self.push_mark(mark);
        if let Some(flush) = self.push_flush(None) {
            self.progress = Progress::Ends { flush };
            self.standing.waits = true;
        }
    }

    /// How far the other replica is brought up to date, in thousandths, and how long the rest takes at that pace; none if nothing is under way for that.
    #[must_use]
    pub fn brought(&self, now: Micros) -> Option<(u16, Span)> {
        let done = match self.progress {
            Progress::None | Progress::InStep => return None,
            Progress::Ends { .. } => 1000,
            Progress::Sweeps { volume, next } => self.part(volume, next),
        };
        let (took, part) = (now.since(self.connected).0, u64::from(done));
        Some((done, Span(took * (1000 - part) / part.max(1))))
    }

    /// Once, when the other replica has been brought up to date: how many bytes were compared for that, and how many sent.
    pub fn take_swept(&mut self) -> Option<(u64, u64)> {
        let has_ended = self.progress == Progress::InStep && self.swept.0 > 0;
        has_ended.then(|| core::mem::take(&mut self.swept))
    }
}

/// The next blocks that were found to differ, as a record that writes them, and where their bytes are.
pub(super) fn next_repair(order: &mut Order<Item>) -> Option<(Record, usize, Thing)> {
    for entry in order.iter_mut() {
        let Part::Compare {
            differing: Some(blocks),
            over: false,
            ..
        } = &mut entry.part.part
        else {
            continue;
        };
        if *blocks == 0 {
            // They are on their way.
            continue;
        }
        let first = blocks.trailing_zeros();
        let count = (*blocks >> first).trailing_ones();
        // Sixteen in a row are all that there are.
        let run = ((1_u32 << count) - 1) << first;
        *blocks &= !(run as u16);
        let (start, end) = (first as usize * BLOCK, (first + count) as usize * BLOCK);
        let end = end.min(entry.run.bytes());
        let record = Record::Write {
            run: Run {
                volume: entry.run.volume,
                first: entry.run.first + (start / SECTOR) as u64,
                sectors: (end.saturating_sub(start) / SECTOR) as u32,
            },
            position: None,
        };
        let thing = Thing::Repair(entry.number, *blocks == 0);
        return Some((record, entry.at + start, thing));
    }
    None
}
