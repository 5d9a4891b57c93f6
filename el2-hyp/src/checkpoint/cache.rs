//! A cache of the pages that a protected guest has written recently, with their contents as of the latest checkpoint.
//!
//! It has two purposes. Dirty pages are copied into it during the pause, so that the guest can resume before anything
//! is sent. And if a page is cached already, only the 8-byte words that differ are sent. Pages are evicted by the clock
//! algorithm.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::iter;

use super::Buffer;
use crate::memory::GuestMemory;
use crate::memory::words::{self, Mask, Page};
use crate::record::Encoder;
use crate::record::changes::{self, MAX_CHANGE};
use crate::record::units::UNIT_BYTES;

/// The largest cache, in pages: 32 MiB.
pub const MAX_PAGES: usize = 8192;
/// A slot holds a page and the mask of its changed words.
const SLOT_BYTES: usize = size_of::<Page>() + size_of::<Mask>();
/// Ends a bucket's chain of slots.
const NONE: u16 = u16::MAX;
/// The page number of an unused slot.
const VACANT: u32 = u32::MAX;
/// One slot in this many is never queued, so that eviction finds a victim quickly.
const SLACK: usize = 8;

#[derive(Clone, Copy)]
struct Slot {
    page: u32,
    /// The next slot of the same bucket.
    next: u16,
    /// The page has been written again since the clock's hand last passed it.
    is_hot: bool,
    /// The page has changes to send, and must not be evicted.
    is_queued: bool,
}

/// A page cache, stored in buffers of type `B`.
pub struct Cache<B> {
    buffers: Vec<B>,
    slots: Box<[Slot]>,
    /// A chained hash table: the first slot of each bucket.
    buckets: Box<[u16]>,
    hand: usize,
    /// The slots whose changes have not been encoded yet.
    queue: VecDeque<u16>,
}

impl<B: Buffer> Cache<B> {
    const PER_BUFFER: usize = B::BYTES / SLOT_BYTES;

    /// Allocates a cache of about `pages` pages, or fewer if memory is short. Returns `None` if there is none at all.
    pub fn new(pages: usize) -> Option<Self> {
        let wanted = pages.clamp(1, MAX_PAGES).div_ceil(B::BYTES / UNIT_BYTES);
        let buffers: Vec<B> = iter::from_fn(B::take).take(wanted).collect();
        let count = buffers.len() * Self::PER_BUFFER;
        let vacant = Slot {
            page: VACANT,
            next: NONE,
            is_hot: false,
            is_queued: false,
        };
        (count > 0).then(|| Self {
            buffers,
            slots: vec![vacant; count].into(),
            buckets: vec![NONE; count].into(),
            hand: 0,
            queue: VecDeque::with_capacity(count),
        })
    }

    /// The number of pages that can be queued for sending.
    pub fn capacity(&self) -> usize {
        self.slots.len() - self.slots.len() / SLACK
    }

    /// The number of pages that are queued for sending.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Copies a page out of the guest, notes which words have changed, and queues it.
    ///
    /// # Panics
    /// If the queue is full, the page is already queued, or `memory` has no such page.
    pub fn put(&mut self, memory: &GuestMemory, page: u32) {
        assert!(self.waiting() < self.capacity());
        let known = self.find(page);
        let at = known.unwrap_or_else(|| self.evict_for(page));
        let (bytes, mask) = self.bytes(at);
        let read = match known {
            Some(_) => memory.read_changes(page, bytes, mask),
            None => {
                *mask = words::ALL;
                memory.read(memory.page(page), bytes)
            }
        };
        read.expect("a page of the guest");
        let slot = &mut self.slots[at];
        assert!(
            !slot.is_queued,
            "a checkpoint is sent before the next is taken"
        );
        (slot.is_queued, slot.is_hot) = (true, known.is_some());
        self.queue.push_back(at as u16);
    }

    /// Encodes the changes of up to `limit` queued pages, or as many as fit.
    pub fn drain(&mut self, limit: usize, to: &mut Encoder<'_>) {
        for _ in 0..limit {
            let Some(at) = self.queue.pop_front_if(|_| to.left() >= MAX_CHANGE) else {
                return;
            };
            let slot = &mut self.slots[usize::from(at)];
            slot.is_queued = false;
            let page = slot.page;
            let (bytes, mask) = self.bytes(at.into());
            changes::to_record(page, mask, bytes, to);
        }
    }

    fn bytes(&mut self, at: usize) -> (&mut Page, &mut Mask) {
        let slots = self.buffers[at / Self::PER_BUFFER].as_mut();
        let slot = &mut slots.as_chunks_mut::<SLOT_BYTES>().0[at % Self::PER_BUFFER];
        let (page, mask) = slot.split_first_chunk_mut().expect("a page");
        (page, mask.as_chunks_mut().0.try_into().expect("its mask"))
    }

    fn bucket(&self, page: u32) -> usize {
        page as usize % self.buckets.len()
    }

    /// Finds the first matching slot in the bucket of `page`.
    fn search(&self, page: u32, is_wanted: impl Fn(&Slot) -> bool) -> Option<usize> {
        let mut at = usize::from(self.buckets[self.bucket(page)]);
        while !is_wanted(self.slots.get(at)?) {
            at = self.slots[at].next.into();
        }
        Some(at)
    }

    fn find(&self, page: u32) -> Option<usize> {
        self.search(page, |slot| slot.page == page)
    }

    /// Evicts a page and assigns its slot to `page`.
    fn evict_for(&mut self, page: u32) -> usize {
        let at = loop {
            self.hand = (self.hand + 1) % self.slots.len();
            let slot = &mut self.slots[self.hand];
            if !slot.is_queued && !core::mem::take(&mut slot.is_hot) {
                break self.hand;
            }
        };
        let old = self.slots[at];
        if old.page != VACANT {
            match self.search(old.page, |slot| usize::from(slot.next) == at) {
                Some(before) => self.slots[before].next = old.next,
                None => self.buckets[self.bucket(old.page)] = old.next,
            }
        }
        let next = core::mem::replace(&mut self.buckets[self.bucket(page)], at as u16);
        self.slots[at] = Slot { page, next, ..old };
        at
    }
}

const _: () = assert!(MAX_PAGES < NONE as usize);
