//! A first-in, first-out queue of record sections. The primary queues what the network has not taken yet, and the
//! standby what belongs to an incomplete checkpoint.
//!
//! Each section is contiguous in memory. Buffers are allocated as the queue grows, and freed as it drains.

use alloc::collections::VecDeque;

use super::Buffer;
use crate::record::MAX_SECTION;

struct Segment<B> {
    buffer: B,
    /// The queued bytes are `first..end`.
    first: usize,
    end: usize,
}

/// A queue of sections, stored in buffers of type `B`.
pub struct Spool<B> {
    /// There is always at least one, and only the last may be empty.
    segments: VecDeque<Segment<B>>,
    waiting: usize,
}

impl<B: Buffer> Spool<B> {
    /// Creates a spool, or returns `None` if the board is out of memory. It keeps one buffer for good, so an empty
    /// spool always has space.
    pub fn new() -> Option<Self> {
        let mut it = Self {
            segments: VecDeque::new(),
            waiting: 0,
        };
        it.reserve()?;
        Some(it)
    }

    /// The number of queued bytes.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns space for a section of any length, or `None` if the board is out of memory. Until the next
    /// [`commit`](Self::commit), every call returns the same space with its contents intact.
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

    /// Appends the first `length` bytes of the [reserved](Self::reserve) space as a section.
    pub fn commit(&mut self, length: usize) {
        if let Some(segment) = self.segments.back_mut() {
            segment.end += length;
            self.waiting += length;
        }
    }

    /// The oldest queued bytes, up to a section boundary. The slice is empty only if the spool is.
    pub fn first(&self) -> &[u8] {
        let segment = &self.segments[0];
        &segment.buffer.as_ref()[segment.first..segment.end]
    }

    /// Removes `length` of the bytes that [`first`](Self::first) has returned.
    pub fn consume(&mut self, length: usize) {
        self.segments[0].first += length;
        self.waiting -= length;
        if self.first().is_empty() && self.segments.len() > 1 {
            self.segments.pop_front();
        }
    }
}
