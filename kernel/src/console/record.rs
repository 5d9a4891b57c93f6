//! The last of what a guest said, by its position since the guest's first byte, so that whoever reads it twice knows what is new.

use alloc::boxed::Box;
use core::ops::Range;

/// Bytes that are kept, and move with the guest.
pub const RECORD: usize = el2_hyp::record::intake::MAX_BACKLOG;

/// What a guest said.
pub struct Record {
    bytes: Box<[u8; RECORD]>,
    said: u64,
    /// Bytes behind those, which nobody may see yet: they wait for a checkpoint.
    withheld: u64,
}

impl Record {
    /// Nothing yet.
    pub fn new() -> Self {
        Self {
            bytes: Box::new([0; RECORD]),
            said: 0,
            withheld: 0,
        }
    }

    /// One more byte. None is withheld.
    #[inline]
    pub fn push(&mut self, byte: u8) {
        self.bytes[self.said as usize % RECORD] = byte;
        self.said += 1;
    }

    /// One more byte, which does not count as said yet.
    pub fn withhold(&mut self, byte: u8) {
        self.bytes[(self.said + self.withheld) as usize % RECORD] = byte;
        self.withheld += 1;
    }

    /// How many bytes do not.
    pub fn withheld(&self) -> u64 {
        self.withheld
    }

    /// Those before position `end` do from now on; their positions.
    pub fn reveal(&mut self, end: u64) -> Range<u64> {
        let count = end.saturating_sub(self.said).min(self.withheld);
        self.withheld -= count;
        self.said += count;
        self.said - count..self.said
    }

    /// What was said elsewhere, from position `from` on: all, or the last [`RECORD`] bytes.
    pub fn restore(&mut self, from: u64, said: &[u8]) {
        let at = from as usize % RECORD;
        let (first, rest) = said.split_at(said.len().min(RECORD - at));
        self.bytes[at..][..first.len()].copy_from_slice(first);
        self.bytes[..rest.len()].copy_from_slice(rest);
        self.said = from + said.len() as u64;
    }

    /// How many bytes the guest has said: the position of the next.
    pub fn said(&self) -> u64 {
        self.said
    }

    /// Reads what is kept from position `from` on, perhaps `with_withheld`: the position of the first byte, and how many there are.
    pub fn read(&self, from: u64, with_withheld: bool, to: &mut [u8]) -> (u64, usize) {
        let all = self.said + self.withheld;
        let end = if with_withheld { all } else { self.said };
        let from = from.max(all.saturating_sub(RECORD as u64)).min(end);
        let (at, count) = (from as usize % RECORD, to.len().min((end - from) as usize));
        let (first, rest) = to[..count].split_at_mut(count.min(RECORD - at));
        first.copy_from_slice(&self.bytes[at..][..first.len()]);
        rest.copy_from_slice(&self.bytes[..rest.len()]);
        (from, count)
    }

    /// The byte at a position that is kept.
    pub fn byte(&self, position: u64) -> u8 {
        self.bytes[position as usize % RECORD]
    }
}
