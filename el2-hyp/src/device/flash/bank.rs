//! The memory behind the variable bank, and which of its pages a migration or checkpoint has yet to send.

use core::ops::Range;

use crate::addr::{PAGE_SIZE, Pa};
use crate::arch::maintenance::clean_to_coherency;
use crate::device::virtio::block::disk::DmaSegment;
use crate::machine::VARIABLES_BYTES;

/// The number of pages in the bank.
pub const PAGES: u8 = (VARIABLES_BYTES / PAGE_SIZE) as u8;
/// The bank is 32 bits wide.
pub const WORD_BYTES: usize = 4;
pub const PAGE_WORDS: usize = PAGE_SIZE as usize / WORD_BYTES;
pub const WORDS: usize = PAGES as usize * PAGE_WORDS;
pub const ERASED: u32 = u32::MAX;

const _: () = assert!((WORDS * WORD_BYTES) as u64 == VARIABLES_BYTES && PAGES.is_multiple_of(64));

/// The bank's contents. Guests map flash uncached, so every change is cleaned to the point of coherency.
pub struct Bank {
    start: Pa,
    /// A bit for each page.
    unsent: [u64; PAGES as usize / 64],
}

impl Bank {
    /// A bank in the memory at `start`.
    ///
    /// # Safety
    /// `start` is the word-aligned address of [`VARIABLES_BYTES`] of identity-mapped memory that outlives the bank.
    /// Once the bank is in use, nobody else writes to it.
    pub unsafe fn new(start: Pa) -> Self {
        Self {
            start,
            unsent: [0; _],
        }
    }

    fn words(&self) -> &[u32; WORDS] {
        // SAFETY: see `new`. The device does not look at the bank while the disk fills it.
        unsafe { &*(self.start.0 as *const _) }
    }

    pub(super) fn page(&self, page: u8) -> &[u32; PAGE_WORDS] {
        &self.words().as_chunks().0[usize::from(page)]
    }

    /// Lets `edit` change a range of words. Returns the pages that they lie in.
    pub(super) fn change(&mut self, range: Range<usize>, edit: &dyn Fn(&mut [u32])) -> Range<u8> {
        let pages = (range.start / PAGE_WORDS) as u8..range.end.div_ceil(PAGE_WORDS) as u8;
        // SAFETY: see `new`. The device changes the bank only while the disk has no request for it.
        let all: &mut [u32; WORDS] = unsafe { &mut *(self.start.0 as *mut _) };
        let words = &mut all[range];
        edit(words);
        clean_to_coherency(words.as_ptr().cast(), size_of_val(words));
        for page in pages.clone() {
            self.unsent[usize::from(page / 64)] |= 1 << (page % 64);
        }
        pages
    }

    /// Erases a range of words. Returns the pages that have changed, if any.
    pub(super) fn erase(&mut self, range: Range<usize>) -> Option<Range<u8>> {
        let words = &self.words()[range.clone()];
        let first = range.start + words.iter().position(|it| *it != ERASED)?;
        let last = range.start + words.iter().rposition(|it| *it != ERASED)?;
        Some(self.change(first..last + 1, &|words| words.fill(ERASED)))
    }

    /// Replaces words. Real flash can only clear bits, but firmware for virtual machines is tested on QEMU's, which
    /// can also set them. Returns the pages that have changed, if any.
    pub(super) fn program(&mut self, first: usize, new: &[u32]) -> Option<Range<u8>> {
        let range = first..first + new.len();
        (self.words()[range.clone()] != *new)
            .then(|| self.change(range, &|words| words.copy_from_slice(new)))
    }

    pub(super) fn segment(&self, pages: &Range<u8>) -> DmaSegment {
        DmaSegment {
            address: Pa(self.start.0 + u64::from(pages.start) * PAGE_SIZE),
            bytes: pages.len() as u32 * PAGE_SIZE as u32,
        }
    }

    /// Called when the disk has filled the bank.
    pub(super) fn note_loaded(&mut self) {
        self.change(0..WORDS, &|_| {});
    }

    pub(super) fn forget_sent(&mut self) {
        self.unsent.fill(u64::MAX);
    }

    /// The first unsent page at or after `from`.
    pub(super) fn next_unsent(&self, from: u8) -> Option<u8> {
        // Nearly every checkpoint ends here.
        if self.unsent.iter().all(|it| *it == 0) {
            return None;
        }
        (from..PAGES).find(|page| self.unsent[usize::from(page / 64)] >> (page % 64) & 1 != 0)
    }

    pub(super) fn note_sent(&mut self, page: u8) {
        self.unsent[usize::from(page / 64)] &= !(1 << (page % 64));
    }
}
