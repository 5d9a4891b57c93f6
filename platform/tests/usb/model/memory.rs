//! Memory behind caches that DMA does not see.
//!
//! The bytes that the driver touches play the caches, and the device works on a copy that plays DRAM. The two meet only
//! through cache maintenance, and only once a barrier has completed it.

use std::ops::Range;

const LINE: usize = 64;
const ALIGNMENT: usize = 0x1_0000;
/// What memory holds at power-on. A TRB of these bytes has its cycle bit set.
const JUNK: u8 = 0xef;

pub struct Memory {
    _allocation: Vec<u8>,
    /// The cores' address of the first byte.
    pub base: u64,
    dram: Vec<u8>,
    /// What each line held when it was last maintained. A line that differs from this is dirty.
    maintained: Vec<u8>,
    cleaning: Vec<(usize, Vec<u8>)>,
    invalidating: Vec<Range<usize>>,
    /// What the device may access: the driver's pages, and the buffers of requests in flight.
    pub lent: Vec<Range<u64>>,
}

impl Memory {
    pub fn new(bytes: usize) -> Self {
        let mut allocation = vec![JUNK; bytes + ALIGNMENT];
        Self {
            base: (allocation.as_mut_ptr() as usize).next_multiple_of(ALIGNMENT) as u64,
            _allocation: allocation,
            dram: vec![JUNK; bytes],
            maintained: vec![JUNK; bytes],
            cleaning: Vec::new(),
            invalidating: Vec::new(),
            lent: Vec::new(),
        }
    }

    fn offsets(&self, at: u64, bytes: usize) -> Range<usize> {
        let start = at.checked_sub(self.base).expect("an address below memory") as usize;
        assert!(start + bytes <= self.dram.len(), "an address above memory");
        start..start + bytes
    }

    fn lines(&self, at: u64, bytes: usize) -> Range<usize> {
        let Range { start, end } = self.offsets(at, bytes);
        start / LINE * LINE..end.next_multiple_of(LINE)
    }

    fn cached(&self, range: &Range<usize>) -> &[u8] {
        let first = (self.base as usize + range.start) as *const u8;
        // SAFETY: the range is within the allocation, and the driver does not run while the model does.
        unsafe { std::slice::from_raw_parts(first, range.len()) }
    }

    fn is_dirty(&self, range: &Range<usize>) -> bool {
        self.cached(range) != &self.maintained[range.clone()]
    }

    /// Reads as a core does.
    pub fn load(&self, at: u64, bytes: usize) -> &[u8] {
        self.cached(&self.offsets(at, bytes))
    }

    /// Writes as a core does.
    pub fn store(&mut self, at: u64, bytes: &[u8]) {
        let length = self.offsets(at, bytes.len()).len();
        // SAFETY: as in `cached`.
        unsafe { (at as *mut u8).copy_from(bytes.as_ptr(), length) };
    }

    pub fn clean(&mut self, at: u64, bytes: usize) {
        let lines = self.lines(at, bytes);
        self.cleaning
            .push((lines.start, self.cached(&lines).to_vec()));
    }

    pub fn invalidate(&mut self, at: u64, bytes: usize) {
        self.invalidating.push(self.lines(at, bytes));
    }

    /// Completes the cache maintenance that was started.
    pub fn settle(&mut self) {
        for (start, bytes) in self.cleaning.drain(..) {
            // A store of an unchanged value leaves no trace, so every cleaned line counts as dirty.
            self.dram[start..][..bytes.len()].copy_from_slice(&bytes);
            self.maintained[start..][..bytes.len()].copy_from_slice(&bytes);
        }
        for lines in std::mem::take(&mut self.invalidating) {
            assert!(!self.is_dirty(&lines), "a dirty line was invalidated");
            let bytes = self.dram[lines.clone()].to_vec();
            self.store(self.base + lines.start as u64, &bytes);
            self.maintained[lines].copy_from_slice(&bytes);
        }
    }

    /// Reads as a device does that polls a ring, which the driver may be changing.
    pub fn peek(&self, at: u64, bytes: usize) -> &[u8] {
        let covers = |lent: &Range<u64>| lent.start <= at && at + bytes as u64 <= lent.end;
        assert!(self.lent.iter().any(covers), "DMA outside lent memory");
        &self.dram[self.offsets(at, bytes)]
    }

    /// Reads as a device does.
    pub fn read(&self, at: u64, bytes: usize) -> &[u8] {
        let data = self.peek(at, bytes);
        assert!(
            !self.is_dirty(&self.offsets(at, bytes)),
            "DMA from a dirty line"
        );
        data
    }

    /// Writes as a device does.
    pub fn write(&mut self, at: u64, bytes: &[u8]) {
        self.peek(at, bytes.len());
        assert!(
            !self.is_dirty(&self.lines(at, bytes.len())),
            "DMA to a dirty line"
        );
        let range = self.offsets(at, bytes.len());
        self.dram[range].copy_from_slice(bytes);
    }
}
