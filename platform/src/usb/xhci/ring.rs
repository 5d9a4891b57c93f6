//! The rings on which the driver produces commands and transfers, and the one on which it consumes events (xHCI,
//! section 4.9).

use core::ops::Range;

use super::memory::{PAGE_WORDS, SharedPage};
use super::trb::{CHAIN, CYCLE, LENGTH_MASK, TOGGLE_CYCLE, Trb, kind};
use crate::device::Host;
use crate::dma::barrier;

const TRB_BYTES: u64 = 16;
const RING_TRBS: usize = 208;
/// The VL805 prefetches beyond a ring, and would later take those bytes for another ring's.
const PADDING_TRBS: usize = 16;
/// The words of its page that a ring occupies.
pub const RING_WORDS: usize = 2 * (RING_TRBS + PADDING_TRBS);
/// The most TRBs between two calls of [`Ring::publish`].
pub const MAX_BATCH: usize = 96;
// A batch never reaches the link that leads to it.
const _: () = assert!(2 * (MAX_BATCH + 1) < RING_TRBS);
pub const EVENT_TRBS: usize = PAGE_WORDS / 2;

/// Where a TRB starts in its page.
#[inline(always)]
fn first_word(index: usize) -> usize {
    2 * (index % EVENT_TRBS)
}

/// A command or transfer ring.
///
/// It wraps right after a batch if the next one might not fit. So no transfer contains a link, and the enqueue pointer
/// is never at one. The VL805 mishandles both.
pub struct Ring {
    pub page: SharedPage,
    /// The TRBs that have been pushed and not published.
    batch: Range<usize>,
    cycle: u32,
}

impl Ring {
    pub fn new(host: &impl Host, page: SharedPage) -> Self {
        page.clear(host);
        Self {
            page,
            batch: 0..0,
            cycle: CYCLE,
        }
    }

    /// Where the next batch will start, with its cycle bit. The VL805's own record of that bit is wrong after a stall.
    pub fn enqueue_pointer(&self) -> u64 {
        (self.page.bus + self.batch.start as u64 * TRB_BYTES) | u64::from(self.cycle)
    }

    /// The index of the TRB that an event points to. It may be outside the ring.
    #[inline]
    pub fn index_of(&self, event: Trb) -> usize {
        (event.parameter.wrapping_sub(self.page.bus) / TRB_BYTES) as usize
    }

    /// The length of the data of a TRB.
    pub fn length_at(&self, index: usize) -> u32 {
        self.page.get(first_word(index) + 1) as u32 & LENGTH_MASK
    }

    pub fn is_chained_at(&self, index: usize) -> bool {
        (self.page.get(first_word(index) + 1) >> 32) as u32 & CHAIN != 0
    }

    /// Adds a TRB to the batch. The first one stays invalid, which keeps the controller from all of them.
    #[inline]
    pub fn push(&mut self, trb: Trb) {
        let control = trb.control | (self.cycle ^ u32::from(self.batch.is_empty()));
        let word = first_word(self.batch.end);
        self.page.set(word, trb.parameter);
        self.page
            .set(word + 1, u64::from(control) << 32 | u64::from(trb.status));
        self.batch.end += 1;
    }

    /// Gives the batch, which is not empty, to the controller, and returns its indices.
    #[inline(always)]
    pub fn publish(&mut self, host: &impl Host) -> Range<usize> {
        let batch = self.batch.clone();
        if batch.end + MAX_BATCH >= RING_TRBS {
            self.link_to_start();
        }
        let first = first_word(batch.start) + 1;
        match self.batch.len() {
            // A TRB lies in one cache line, which reaches memory as a whole.
            1 => barrier::write(),
            _ => self.page.give(host, first - 1..first_word(self.batch.end)),
        }
        self.page
            .set(first, self.page.get(first) ^ u64::from(CYCLE) << 32);
        self.page.give(host, first..first + 1);
        let next = if self.batch.end == RING_TRBS {
            0
        } else {
            batch.end
        };
        self.batch = next..next;
        batch
    }

    /// Fills the ring with links. Those that are skipped get this lap's cycle bit, so they are invalid in the next.
    #[cold]
    fn link_to_start(&mut self) {
        while self.batch.end < RING_TRBS {
            self.push(Trb::new(kind::LINK, self.page.bus, 0, TOGGLE_CYCLE));
        }
        self.cycle ^= CYCLE;
    }
}

/// An event ring of one segment.
pub struct EventRing {
    page: SharedPage,
    /// How many events have been taken.
    pub count: usize,
}

impl EventRing {
    pub fn new(host: &impl Host, page: SharedPage) -> Self {
        page.clear(host);
        Self { page, count: 0 }
    }

    /// The dequeue pointer after so many events.
    #[inline]
    pub fn pointer(&self, count: usize) -> u64 {
        self.page.bus + (count % EVENT_TRBS) as u64 * TRB_BYTES
    }

    #[inline(always)]
    pub fn pop(&mut self, host: &impl Host) -> Option<Trb> {
        let (lap, word) = (self.count / EVENT_TRBS, first_word(self.count));
        self.page.take(host, word..word + 2);
        let second = self.page.get(word + 1);
        let (status, control) = (second as u32, (second >> 32) as u32);
        if control & CYCLE == lap as u32 & 1 {
            return None;
        }
        barrier::read();
        self.count += 1;
        Some(Trb {
            parameter: self.page.get(word),
            status,
            control,
        })
    }
}
