//! The pages that a guest wrote lately, as its standby has them or is about to.
//!
//! They serve twice. A stop copies pages aside into them, so that the guest goes on before anything is sent. And of a
//! page that was here before, only the words that differ are sent. A page that was not written for long makes room, by
//! the clock algorithm.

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

/// Pages of a cache, at most: 32 MiB.
pub const MAX_PAGES: usize = 8192;
/// Bytes of a page, and of which of its words are to be sent.
const SLOT_BYTES: usize = size_of::<Page>() + size_of::<Mask>();
/// The number of no slot.
const NONE: u16 = u16::MAX;
/// The number of no page.
const VACANT: u32 = u32::MAX;
/// One of so many slots never waits to be sent, so that the clock's hand finds room soon.
const SLACK: usize = 8;

#[derive(Clone, Copy)]
struct Slot {
    page: u32,
    /// The next slot of the same bucket.
    next: u16,
    /// It was written again since the hand passed.
    is_hot: bool,
    /// It is in the queue.
    is_queued: bool,
}

/// Pages in buffers `B`.
pub struct Cache<B> {
    buffers: Vec<B>,
    slots: Box<[Slot]>,
    /// The first slot of the pages whose numbers leave the same remainder.
    buckets: Box<[u16]>,
    hand: usize,
    /// Slots with words to be sent.
    queue: VecDeque<u16>,
}

impl<B: Buffer> Cache<B> {
    const PER_BUFFER: usize = B::BYTES / SLOT_BYTES;

    /// One of about so many pages, or as many as there is memory for; none without any.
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

    /// How many pages can wait to be sent.
    pub fn capacity(&self) -> usize {
        self.slots.len() - self.slots.len() / SLACK
    }

    /// How many do.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Copies a page aside.
    ///
    /// # Panics
    /// If as many wait as can, this one does, or `memory` has no such page.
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

    /// Writes what has changed of up to `limit` pages that wait, as long as there is room.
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

    /// The first slot in the bucket of `page` that is wanted.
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

    /// Gives a slot to a page that has none.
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
