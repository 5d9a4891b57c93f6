//! Collections of a fixed size for the path of a request. Their indices cost half of what a `VecDeque`'s do.

use alloc::boxed::Box;

/// Builds an array on the heap, since a board's stack is small.
pub fn boxed_array<T, const N: usize>(element: impl FnMut() -> T) -> Box<[T; N]> {
    let elements: Box<[T]> = core::iter::repeat_with(element).take(N).collect();
    elements.try_into().ok().expect("it has N elements")
}

/// A queue of at most `N` elements, which is a power of two.
pub struct Ring<T, const N: usize> {
    elements: Box<[T; N]>,
    /// How many elements have been popped, and how many pushed. Both wrap around.
    head: u32,
    tail: u32,
}

impl<T: Clone, const N: usize> Ring<T, N> {
    /// An empty queue, whose unused places hold `filler`.
    pub fn new(filler: T) -> Self {
        const { assert!(N.is_power_of_two()) };
        Self {
            elements: boxed_array(|| filler.clone()),
            head: 0,
            tail: 0,
        }
    }

    #[inline(always)]
    pub fn len(&self) -> usize {
        self.tail.wrapping_sub(self.head) as usize
    }

    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.head == self.tail
    }

    pub fn clear(&mut self) {
        self.head = self.tail;
    }

    #[inline(always)]
    pub fn push_back(&mut self, element: T) {
        assert!(self.len() < N);
        self.elements[self.tail as usize % N] = element;
        self.tail = self.tail.wrapping_add(1);
    }

    pub fn push_front(&mut self, element: T) {
        assert!(self.len() < N);
        self.head = self.head.wrapping_sub(1);
        self.elements[self.head as usize % N] = element;
    }

    #[inline(always)]
    pub fn front(&self) -> Option<&T> {
        (!self.is_empty()).then(|| &self.elements[self.head as usize % N])
    }

    #[inline(always)]
    pub fn back_mut(&mut self) -> Option<&mut T> {
        (!self.is_empty()).then(|| &mut self.elements[self.tail.wrapping_sub(1) as usize % N])
    }

    #[inline(always)]
    pub fn pop_front_if(&mut self, accepts: impl FnOnce(&T) -> bool) -> Option<T> {
        let element = self.front().filter(|it| accepts(it))?.clone();
        self.head = self.head.wrapping_add(1);
        Some(element)
    }

    fn indices(&self) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.len()).map(|it| (self.head as usize + it) % N)
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.indices().map(|it| &self.elements[it])
    }

    /// The newest element that matches.
    pub fn rfind_mut(&mut self, matches: impl Fn(&T) -> bool) -> Option<&mut T> {
        let at = self.indices().rfind(|it| matches(&self.elements[*it]))?;
        Some(&mut self.elements[at])
    }
}
