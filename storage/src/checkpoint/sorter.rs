//! Sorts a segment's writes in small steps: a stable radix sort of a linked list, lowest digit first.

use alloc::vec;
use alloc::vec::Vec;

/// An item is its key, followed in these bits by the index of the next item.
pub const INDEX_BITS: u32 = 20;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;
/// Ends a list.
const NONE: u32 = INDEX_MASK as u32;
const BUCKETS: usize = 1 << u8::BITS;
/// A step distributes up to this many items.
const STEP_ITEMS: usize = 128;

/// The last item's link is not valid.
#[derive(Clone, Copy)]
struct List {
    first: u32,
    last: u32,
}

impl List {
    const EMPTY: Self = Self {
        first: NONE,
        last: NONE,
    };

    #[inline(always)]
    fn append(&mut self, items: &mut [u64], first: u32, last: u32) {
        match items.get_mut(self.last as usize) {
            Some(item) => *item = *item & !INDEX_MASK | u64::from(first),
            None => self.first = first,
        }
        self.last = last;
    }

    /// Removes the first item, and returns its index and key.
    #[inline(always)]
    fn pop(&mut self, items: &[u64]) -> Option<(u32, u64)> {
        let (index, item) = (self.first, *items.get(self.first as usize)?);
        self.first = (item & INDEX_MASK) as u32;
        if index == self.last {
            *self = Self::EMPTY;
        }
        Some((index, item >> INDEX_BITS))
    }
}

/// Push all items, sort them, and pop them all.
pub struct Sorter {
    items: Vec<u64>,
    list: List,
    buckets: Vec<List>,
    /// The bits in which keys differ, and by which they have yet to be sorted.
    unsorted: u64,
    count: usize,
}

impl Sorter {
    /// For indices below `capacity`, which must be less than 2^[`INDEX_BITS`].
    pub fn new(capacity: u32) -> Self {
        Self {
            items: vec![0; capacity as usize],
            list: List::EMPTY,
            buckets: vec![List::EMPTY; BUCKETS],
            unsorted: 0,
            count: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.items) + size_of_val(&*self.buckets)
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.count
    }

    #[inline]
    pub fn push(&mut self, index: u32, key: u64) {
        self.unsorted |= self.next_key().map_or(0, |first| first ^ key);
        self.items[index as usize] = key << INDEX_BITS;
        self.list.append(&mut self.items, index, index);
        self.count += 1;
    }

    #[inline]
    pub fn is_sorted(&self) -> bool {
        self.unsorted == 0
    }

    #[inline(never)]
    pub fn sort_some(&mut self) {
        let (items, buckets) = (&mut self.items[..], &mut self.buckets[..BUCKETS]);
        let shift = self.unsorted.trailing_zeros();
        for _ in 0..STEP_ITEMS {
            let Some((index, key)) = self.list.pop(items) else {
                for bucket in buckets.iter_mut().filter(|it| it.first != NONE) {
                    self.list.append(items, bucket.first, bucket.last);
                    *bucket = List::EMPTY;
                }
                self.unsorted &= !(u64::from(u8::MAX) << shift);
                return;
            };
            buckets[usize::from((key >> shift) as u8)].append(items, index, index);
        }
    }

    #[inline]
    pub fn next_key(&self) -> Option<u64> {
        Some(self.items.get(self.list.first as usize)? >> INDEX_BITS)
    }

    /// Returns the next index and its key.
    #[inline]
    pub fn pop(&mut self) -> Option<(u32, u64)> {
        self.count = self.count.checked_sub(1)?;
        self.list.pop(&self.items)
    }
}
