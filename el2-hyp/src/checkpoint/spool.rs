//! Sections that wait, in their order: written faster than a line takes them, or come before their checkpoint is whole.
//!
//! Each lies in one piece. Buffers are taken when there is no room left, and given back when what was in them is gone.

use alloc::collections::VecDeque;

use super::Buffer;
use crate::record::MAX_SECTION;

struct Segment<B> {
    buffer: B,
    /// Where what waits in it begins, and where that ends.
    first: usize,
    end: usize,
}

/// Sections in buffers `B`.
pub struct Spool<B> {
    /// Never none. Only the last may be empty.
    segments: VecDeque<Segment<B>>,
    waiting: usize,
}

impl<B: Buffer> Spool<B> {
    /// An empty one, with its first buffer: while it is empty it always has room.
    pub fn new() -> Option<Self> {
        let mut it = Self {
            segments: VecDeque::new(),
            waiting: 0,
        };
        it.reserve()?;
        Some(it)
    }

    /// How many bytes wait.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Room for the next section, whatever its length; none if there is no memory. It is the same room, with the same
    /// bytes, until it is [filled](Self::commit).
    pub fn reserve(&mut self) -> Option<&mut [u8; MAX_SECTION]> {
        let is_full = |segment: &Segment<B>| B::BYTES - segment.end < MAX_SECTION;
        if self.segments.back().is_none_or(is_full) {
            let used = self
                .segments
                .pop_back_if(|segment| segment.first == segment.end);
            self.segments.push_back(Segment {
                buffer: used.map(|segment| segment.buffer).or_else(B::take)?,
                first: 0,
                end: 0,
            });
        }
        let segment = self.segments.back_mut()?;
        segment.buffer.as_mut()[segment.end..].first_chunk_mut()
    }

    /// So many bytes of the [room](Self::reserve) are the next section.
    pub fn commit(&mut self, length: usize) {
        if let Some(segment) = self.segments.back_mut() {
            segment.end += length;
            self.waiting += length;
        }
    }

    /// The first of the bytes that wait, up to the end of some section; empty only if none waits.
    pub fn first(&self) -> &[u8] {
        let segment = &self.segments[0];
        &segment.buffer.as_ref()[segment.first..segment.end]
    }

    /// So many of the [first](Self::first) bytes wait no longer.
    pub fn consume(&mut self, length: usize) {
        self.segments[0].first += length;
        self.waiting -= length;
        if self.first().is_empty() && self.segments.len() > 1 {
            self.segments.pop_front();
        }
    }
}
