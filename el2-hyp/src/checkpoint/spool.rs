//! Sections that wait, in their order: written faster than a line takes them, or come before their checkpoint is whole.
//!
//! Each lies in one piece. Buffers are taken when there is no room left, and given back when what was in them is gone.

use alloc::collections::VecDeque;

use super::Buffer;
use crate::record::MAX_SECTION;

struct Part<B> {
    buffer: B,
    /// Where what waits in it begins, and where that ends.
    first: usize,
    end: usize,
}

/// Sections in buffers `B`.
pub struct Spool<B> {
    /// Never none. Only the last may be empty.
    parts: VecDeque<Part<B>>,
    waiting: usize,
}

impl<B: Buffer> Spool<B> {
    /// An empty one, with its first buffer: while it is empty it always has room.
    pub fn new() -> Option<Self> {
        let mut it = Self {
            parts: VecDeque::new(),
            waiting: 0,
        };
        it.room()?;
        Some(it)
    }

    /// How many bytes wait.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Room for the next section, whatever its length; none if there is no memory. It is the same room, with the same bytes, until it is [filled](Self::fill).
    pub fn room(&mut self) -> Option<&mut [u8; MAX_SECTION]> {
        let is_full = |part: &Part<B>| B::BYTES - part.end < MAX_SECTION;
        if self.parts.back().is_none_or(is_full) {
            let used = self.parts.pop_back_if(|part| part.first == part.end);
            self.parts.push_back(Part {
                buffer: used.map(|part| part.buffer).or_else(B::take)?,
                first: 0,
                end: 0,
            });
        }
        let part = self.parts.back_mut()?;
        part.buffer.as_mut()[part.end..].first_chunk_mut()
    }

    /// So many bytes of the [room](Self::room) are the next section.
    pub fn fill(&mut self, length: usize) {
        if let Some(part) = self.parts.back_mut() {
            part.end += length;
            self.waiting += length;
        }
    }

    /// The first of the bytes that wait, up to the end of some section; empty only if none waits.
    pub fn first(&self) -> &[u8] {
        let part = &self.parts[0];
        &part.buffer.as_ref()[part.first..part.end]
    }

    /// So many of the [first](Self::first) bytes wait no longer.
    pub fn consume(&mut self, length: usize) {
        self.parts[0].first += length;
        self.waiting -= length;
        if self.first().is_empty() && self.parts.len() > 1 {
            self.parts.pop_front();
        }
    }
}
