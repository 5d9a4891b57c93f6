//! The last of what a guest said, by its position since the guest's first byte, so that whoever reads it twice knows
//! what is new.

use alloc::boxed::Box;
use core::ops::Range;

/// Bytes that are kept, and move with the guest.
pub const BACKLOG_BYTES: usize = el2_hyp::record::intake::MAX_BACKLOG;

/// What a guest said.
pub struct Backlog {
    bytes: Box<[u8; BACKLOG_BYTES]>,
    released: u64,
    /// Bytes behind those, which nobody may see yet: they wait for a checkpoint.
    withheld: u64,
}

impl Backlog {
    /// Nothing yet.
    pub fn new() -> Self {
        Self {
            bytes: Box::new([0; BACKLOG_BYTES]),
            released: 0,
            withheld: 0,
        }
    }

    /// One more byte. None is withheld.
    #[inline]
    pub fn push(&mut self, byte: u8) {
        self.bytes[self.released as usize % BACKLOG_BYTES] = byte;
        self.released += 1;
    }

    /// One more byte, which does not count as said yet.
    pub fn withhold(&mut self, byte: u8) {
        self.bytes[(self.released + self.withheld) as usize % BACKLOG_BYTES] = byte;
        self.withheld += 1;
    }

    /// How many bytes do not.
    pub fn withheld(&self) -> u64 {
        self.withheld
    }

    /// Those before position `end` do from now on; their positions.
    pub fn release(&mut self, end: u64) -> Range<u64> {
        let count = end.saturating_sub(self.released).min(self.withheld);
        self.withheld -= count;
        self.released += count;
        self.released - count..self.released
    }

    /// What was said elsewhere, from position `from` on: all, or the last [`BACKLOG_BYTES`] bytes.
    pub fn restore(&mut self, from: u64, said: &[u8]) {
        let at = from as usize % BACKLOG_BYTES;
        let (first, rest) = said.split_at(said.len().min(BACKLOG_BYTES - at));
        self.bytes[at..][..first.len()].copy_from_slice(first);
        self.bytes[..rest.len()].copy_from_slice(rest);
        self.released = from + said.len() as u64;
    }

    /// How many bytes the guest has said: the position of the next.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// Reads what is kept from position `from` on, perhaps `with_withheld`: the position of the first byte, and how
    /// many there are.
    pub fn read(&self, from: u64, with_withheld: bool, to: &mut [u8]) -> (u64, usize) {
        let all = self.released + self.withheld;
        let end = if with_withheld { all } else { self.released };
        let from = from.max(all.saturating_sub(BACKLOG_BYTES as u64)).min(end);
        let (at, count) = (
            from as usize % BACKLOG_BYTES,
            to.len().min((end - from) as usize),
        );
        let (first, rest) = to[..count].split_at_mut(count.min(BACKLOG_BYTES - at));
        first.copy_from_slice(&self.bytes[at..][..first.len()]);
        rest.copy_from_slice(&self.bytes[..rest.len()]);
        (from, count)
    }

    /// The byte at a position that is kept.
    pub fn byte(&self, position: u64) -> u8 {
        self.bytes[position as usize % BACKLOG_BYTES]
    }
}
