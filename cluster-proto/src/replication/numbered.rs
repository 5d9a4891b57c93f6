//! A queue whose items are numbered from 1, and found by their numbers in a few instructions.

use core::ops::Range;

pub struct Numbered<T, const N: usize> {
    /// An item is at its number modulo `N`.
    slots: [Option<T>; N],
    numbers: Range<u64>,
}

impl<T, const N: usize> Numbered<T, N> {
    pub const fn new() -> Self {
        Self {
            slots: [const { None }; N],
            numbers: 1..1,
        }
    }

    #[inline(always)]
    fn index(number: u64) -> usize {
        (number % N as u64) as usize
    }

    /// The numbers of the items. The next one gets the range's end.
    #[inline(always)]
    pub fn numbers(&self) -> Range<u64> {
        self.numbers.clone()
    }

    #[inline(always)]
    pub fn len(&self) -> usize {
        (self.numbers.end - self.numbers.start) as usize
    }

    #[inline(always)]
    pub fn get(&self, number: u64) -> Option<&T> {
        self.numbers.contains(&number).then_some(())?;
        self.slots[Self::index(number)].as_ref()
    }

    #[inline(always)]
    pub fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.numbers.contains(&number).then_some(())?;
        self.slots[Self::index(number)].as_mut()
    }

    /// Returns `None` if the queue is full.
    #[inline(always)]
    pub fn push(&mut self, item: T) -> Option<&mut T> {
        let slot @ None = &mut self.slots[Self::index(self.numbers.end)] else {
            return None;
        };
        self.numbers.end += 1;
        Some(slot.insert(item))
    }

    /// Drops the oldest item.
    #[inline(always)]
    pub fn pop(&mut self) {
        if let Some(oldest) = self.numbers.next() {
            self.slots[Self::index(oldest)] = None;
        }
    }

    /// The items from this number on, oldest first.
    #[inline(always)]
    pub fn from(&self, number: u64) -> impl Iterator<Item = &T> {
        (number.max(self.numbers.start)..self.numbers.end)
            .map_while(|it| self.slots[Self::index(it)].as_ref())
    }

    /// All items, oldest first.
    #[inline(always)]
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        let (wrapped, oldest) = self.slots.split_at_mut(Self::index(self.numbers.start));
        oldest.iter_mut().chain(wrapped).map_while(Option::as_mut)
    }
}
