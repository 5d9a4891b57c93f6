//! A ring of a guest's recent output. It is addressed by position, so that a reader who polls can tell what is new.

use alloc::boxed::Box;
use core::ops::Range;

/// The bytes that are kept. They migrate with the guest.
pub const BACKLOG_BYTES: usize = el2_hyp::record::intake::MAX_BACKLOG;

/// Released output, followed by output that is withheld until a checkpoint is acknowledged.
pub struct Backlog {
    bytes: Box<[u8; BACKLOG_BYTES]>,
    released: u64,
    withheld: u64,
}

impl Backlog {
    pub fn new() -> Self {
        Self {
            bytes: Box::new([0; BACKLOG_BYTES]),
            released: 0,
            withheld: 0,
        }
    }

    /// The position after the last released byte.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// The number of withheld bytes.
    pub fn withheld(&self) -> u64 {
        self.withheld
    }

    /// The position after the last byte, withheld or not.
    pub fn end(&self) -> u64 {
        self.released + self.withheld
    }

    /// Appends a released byte. Nothing may be withheld.
    #[inline]
    pub fn push(&mut self, byte: u8) {
        self.bytes[self.released as usize % BACKLOG_BYTES] = byte;
        self.released += 1;
    }

    /// Appends a withheld byte.
    pub fn withhold(&mut self, byte: u8) {
        self.bytes[self.end() as usize % BACKLOG_BYTES] = byte;
        self.withheld += 1;
    }

    /// Releases the withheld bytes before position `end`, and returns their positions.
    pub fn release(&mut self, end: u64) -> Range<u64> {
        let count = end.saturating_sub(self.released).min(self.withheld);
        self.withheld -= count;
        self.released += count;
        self.released - count..self.released
    }

    /// Stores up to [`BACKLOG_BYTES`] of output from another board, starting at position `from`.
    pub fn restore(&mut self, from: u64, output: &[u8]) {
        let at = from as usize % BACKLOG_BYTES;
        let (first, rest) = output.split_at(output.len().min(BACKLOG_BYTES - at));
        self.bytes[at..][..first.len()].copy_from_slice(first);
        self.bytes[..rest.len()].copy_from_slice(rest);
        self.released = from + output.len() as u64;
    }

    /// Copies what is still kept of `range`, which ends by [`end`](Self::end). Returns its position and length.
    pub fn read(&self, range: Range<u64>, to: &mut [u8]) -> (u64, usize) {
        let oldest = self.end().saturating_sub(BACKLOG_BYTES as u64);
        let from = range.start.max(oldest).min(range.end);
        let (at, count) = (
            from as usize % BACKLOG_BYTES,
            to.len().min((range.end - from) as usize),
        );
        let (first, rest) = to[..count].split_at_mut(count.min(BACKLOG_BYTES - at));
        first.copy_from_slice(&self.bytes[at..][..first.len()]);
        rest.copy_from_slice(&self.bytes[..rest.len()]);
        (from, count)
    }

    /// The byte at a position that is still kept.
    pub fn byte(&self, position: u64) -> u8 {
        self.bytes[position as usize % BACKLOG_BYTES]
    }
}
