//! A guest's memory, and the one way into it for everything that EL2 does on a guest's behalf.
//!
//! An IPA from a guest is hostile. Here it is checked, against the guest's own RAM, and turned into bytes; nothing else
//! in this crate touches guest memory. Guests run while EL2 reads and writes, so no reference to their memory is ever
//! formed: bytes are copied through raw pointers, and what must be whole (a ring's index, a descriptor) is loaded and
//! stored by single accesses.
//!
//! Memory that was somebody else's before is cleared when it is first touched: here, or at stage 2, which maps a block
//! only when it is clear. What a guest never touches costs nothing.
//!
//! - here: ranges and words.
//! - [`blocks`]: where they lie, and what of them is clear.
//! - [`window`]: several words near one another.
//! - [`copy`]: how bytes move.
//! - [`words`]: which of a page have changed.
//! - [`dirty`]: a log of the pages that were written through here.

pub mod blocks;
pub mod copy;
pub mod dirty;
#[cfg(test)]
mod tests;
pub mod window;
pub mod words;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering};

use vector::pages::{self, LINE_BYTES};

use crate::addr::{BLOCK_2M, Ipa, PAGE_SIZE, Pa};
use blocks::{Blocks, CLEAR_STEP, Clear};
use dirty::{DirtyLog, PAGES_PER_WORD};
use words::{Mask, Packed, Page};

/// An access outside the guest's RAM, or of a word that is not aligned to its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfRange;

/// The RAM of one guest: a range of IPA backed by blocks of 2 MiB, each anywhere in the board's memory.
pub struct GuestMemory {
    base: Ipa,
    size: u64,
    blocks: Blocks,
    dirty: DirtyLog,
}

/// Loads and stores of little-endian words, each one access that a guest sees whole or not at all.
macro_rules! words {
    ($($word:ty, $atomic:ty: $load:ident $load_order:ident, $store:ident $store_order:ident;)*) => { $(
        #[doc = concat!("Loads a little-endian `", stringify!($word), "` by one access (", stringify!($load_order), ").")]
        #[inline(always)]
        pub fn $load(&self, ipa: Ipa) -> Result<$word, OutOfRange> {
            let at = self.word::<$word>(ipa)?;
            // SAFETY: `word` yields aligned memory of this guest, which no reference covers.
            let value = unsafe { <$atomic>::from_ptr(at) }.load(Ordering::$load_order);
            Ok(<$word>::from_le(value))
        }

        #[doc = concat!("Stores a little-endian `", stringify!($word), "` by one access (", stringify!($store_order), ").")]
        #[inline(always)]
        pub fn $store(&self, ipa: Ipa, value: $word) -> Result<(), OutOfRange> {
            let at = self.word::<$word>(ipa)?;
            // SAFETY: `word` yields aligned memory of this guest, which no reference covers.
            unsafe { <$atomic>::from_ptr(at) }.store(value.to_le(), Ordering::$store_order);
            self.note(ipa.0.wrapping_sub(self.base.0), size_of::<$word>() as u64);
            Ok(())
        }
    )* };
}

impl GuestMemory {
    /// RAM at `base`, a multiple of 2 MiB, made of `blocks`.
    ///
    /// # Safety
    /// Each block is 2 MiB of memory, aligned to that size, that this guest alone owns for the life of this value, and
    /// whose physical address is also EL2's virtual one.
    pub unsafe fn new(base: Ipa, blocks: Box<[Pa]>) -> Self {
        Self::of(base, Blocks::clear(&blocks))
    }

    /// As [`new`](Self::new), of blocks that may hold anything: they are cleared by `clear` when they are touched.
    ///
    /// # Safety
    /// As for [`new`](Self::new), and `clear` is good for any part of these blocks.
    pub unsafe fn untouched(base: Ipa, blocks: Box<[Pa]>, clear: Clear) -> Self {
        Self::of(base, Blocks::untouched(&blocks, clear))
    }

    fn of(base: Ipa, blocks: Blocks) -> Self {
        let size = blocks.count() as u64 * BLOCK_2M;
        assert!(base.is_aligned(BLOCK_2M) && base.checked_add(size).is_some());
        Self {
            base,
            size,
            blocks,
            dirty: DirtyLog::new(size),
        }
    }

    /// The first IPA.
    pub fn base(&self) -> Ipa {
        self.base
    }

    /// The first IPA of a page that is counted from the start of RAM.
    pub fn page(&self, number: u32) -> Ipa {
        Ipa(self.base.0 + u64::from(number) * PAGE_SIZE)
    }

    /// Bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Where each block of 2 MiB lies, lowest IPA first.
    pub fn blocks(&self) -> &Blocks {
        &self.blocks
    }

    /// Whether `length` bytes from `ipa` can be touched without clearing anything; what is not RAM can be. If not, a
    /// part of what is to be cleared is then.
    #[inline]
    pub fn prepare(&self, ipa: Ipa, length: u64) -> bool {
        let Ok(at) = self.offset(ipa, length) else {
            return true;
        };
        let mut blocks = at / BLOCK_2M..(at + length).div_ceil(BLOCK_2M);
        blocks.all(|block| self.blocks.prepare(block as usize))
    }

    /// Whether nobody has touched the page at `ipa`: it is all zeros for whoever does.
    pub fn is_untouched(&self, ipa: Ipa) -> bool {
        self.offset(ipa, 1).is_ok_and(|at| {
            let (block, within) = ((at / BLOCK_2M) as usize, at % BLOCK_2M);
            let pages = self.blocks.touched(block, within / CLEAR_STEP);
            pages >> (at / PAGE_SIZE % 64) & 1 == 0
        })
    }

    /// Where a page lies, unless it is [untouched](Self::is_untouched) or beyond RAM.
    #[inline(always)]
    pub(crate) fn touched_page(&self, page: u32) -> Option<*const u8> {
        let at = self.blocks.touched_page(u64::from(page) * PAGE_SIZE)?;
        Some(at.0 as *const u8)
    }

    /// Counts all that was ever touched as written, in the dirty log. When that is on for every core: what is touched
    /// later counts by itself.
    pub fn mark_touched(&self) {
        const PARTS: u64 = BLOCK_2M / CLEAR_STEP;
        const _: () = assert!(PAGES_PER_WORD * PAGE_SIZE == CLEAR_STEP);
        for word in 0..self.size / CLEAR_STEP {
            let pages = self.blocks.touched((word / PARTS) as usize, word % PARTS);
            if pages != 0 {
                self.dirty.set_pages(word as usize, pages);
            }
        }
    }

    /// The log of the pages that are written through this value.
    pub fn dirty(&self) -> &DirtyLog {
        &self.dirty
    }

    words! {
        u16, AtomicU16: load_u16 Relaxed, store_u16 Relaxed;
        u16, AtomicU16: load_u16_acquire Acquire, store_u16_release Release;
        u32, AtomicU32: load_u32 Relaxed, store_u32 Relaxed;
        u64, AtomicU64: load_u64 Relaxed, store_u64 Relaxed;
    }

    /// Whether `length` bytes from `ipa` are all RAM.
    #[inline(always)]
    pub fn contains(&self, ipa: Ipa, length: u64) -> bool {
        self.offset(ipa, length).is_ok()
    }

    /// Copies from the guest at `ipa` to `to`.
    #[inline]
    pub fn read(&self, ipa: Ipa, to: &mut [u8]) -> Result<(), OutOfRange> {
        self.for_each_segment(ipa, to.len(), |from, done, length| {
            // SAFETY: `for_each_segment` yields memory of this guest; `to` is ours and long enough.
            unsafe { copy::copy(to.as_mut_ptr().add(done), from, length) }
        })
        .map(|_| ())
    }

    /// Copies a page to `to`, which has what it once was. `mask` names the words that were others.
    pub fn read_changes(
        &self,
        page: u32,
        to: &mut Page,
        mask: &mut Mask,
    ) -> Result<(), OutOfRange> {
        let (from, _) = self.segment(self.offset(self.page(page), PAGE_SIZE)?, PAGE_SIZE);
        // SAFETY: a page of this guest lies in one block, and no reference covers it.
        unsafe { words::copy_changes(to, mask, from) };
        Ok(())
    }

    /// Whether `length` bytes from `ipa`, a multiple of 64 that begins at one, are all zero.
    pub fn is_zero(&self, ipa: Ipa, length: usize) -> Result<bool, OutOfRange> {
        let at = self.offset(ipa, length as u64)?;
        let mut numbers = at / PAGE_SIZE..(at + length as u64).div_ceil(PAGE_SIZE);
        if numbers.all(|page| self.is_untouched(Ipa(self.base.0 + page * PAGE_SIZE))) {
            return Ok(true);
        }
        let mut zero = true;
        self.for_each_segment(ipa, length, |from, _, length| {
            // SAFETY: `for_each_segment` yields memory of this guest, which no reference covers.
            zero &= unsafe { pages::is_zero(from, length / LINE_BYTES) };
        })?;
        Ok(zero)
    }

    /// Whether a page of RAM is all zeros.
    #[inline]
    pub(crate) fn is_page_zero(&self, page: u32) -> bool {
        // SAFETY: that is a page of this guest, which no reference covers.
        let is_zero = |at| unsafe { pages::is_zero(at, size_of::<Page>() / LINE_BYTES) };
        self.touched_page(page).is_none_or(is_zero)
    }

    /// Copies `from` to the guest at `ipa`.
    #[inline]
    pub fn write(&self, ipa: Ipa, from: &[u8]) -> Result<(), OutOfRange> {
        self.pieces(ipa, from.len(), |to, done, length| {
            // SAFETY: `pieces` yields memory of this guest, which no reference covers; `from` is long enough.
            unsafe { copy::copy(to, from.as_ptr().add(done), length) }
        })
    }

    /// Replaces a whole page. Unlike [`write`](Self::write), it does not clear an untouched page first. Before such a
    /// page counts as touched, `publish` is called to make its bytes visible to a guest whose caches are off. It is
    /// called for other pages too.
    #[inline]
    pub fn replace_page(
        &self,
        page: u32,
        from: &Page,
        publish: impl FnOnce(*const u8, usize),
    ) -> Result<(), OutOfRange> {
        let at = self.offset(self.page(page), PAGE_SIZE)?;
        self.blocks.overwrite_page(at, |to| {
            // SAFETY: that is a page of this guest, which no reference covers.
            unsafe { pages::copy(to, from.as_ptr(), from.len()) };
            publish(to, from.len());
        });
        self.note(at, PAGE_SIZE);
        Ok(())
    }

    /// Writes words of a page; where it lies.
    pub fn write_words(&self, page: u32, words: &Packed<'_>) -> Result<Pa, OutOfRange> {
        let at = self.offset(self.page(page), PAGE_SIZE)?;
        // A standby's blocks are never cleared as a whole, which would make `segment` slow each time.
        let to = match self.touched_page(page) {
            Some(to) => to.cast_mut(),
            None => self.segment(at, PAGE_SIZE).0,
        };
        // SAFETY: a page of this guest is aligned and lies in one block, and no reference covers it.
        unsafe { words.scatter(to) };
        self.note(at, PAGE_SIZE);
        Ok(Pa(to as u64))
    }

    /// Copies `length` bytes from this guest at `from` to `target`, which may be the same guest, at `to`. Both ranges
    /// are checked before anything is copied; where they overlap, what arrives is unspecified.
    #[inline]
    pub fn copy_to(
        &self,
        from: Ipa,
        target: &GuestMemory,
        to: Ipa,
        length: usize,
    ) -> Result<(), OutOfRange> {
        let source = self.offset(from, length as u64)?;
        target.pieces(to, length, |to, before, length| {
            let mut done = 0;
            while done < length {
                let at = source + (before + done) as u64;
                let (from, piece) = self.segment(at, (length - done) as u64);
                // SAFETY: both are memory of guests, which no reference covers, and valid for that length.
                unsafe { copy::copy(to.add(done), from, piece as usize) };
                done += piece as usize;
            }
        })
    }

    /// Calls `body(pointer, bytes before, length)` for each contiguous piece of a range of the guest's RAM, which it
    /// may read and write. The range is checked before the first call, and counts as written after the last.
    #[inline]
    pub fn pieces(
        &self,
        ipa: Ipa,
        length: usize,
        body: impl FnMut(*mut u8, usize, usize),
    ) -> Result<(), OutOfRange> {
        let at = self.for_each_segment(ipa, length, body)?;
        self.note(at, length as u64);
        Ok(())
    }

    /// Notes in the dirty log, if that is on, that `length` bytes from `ipa` were written otherwise: by a device of the
    /// board to which the guest's memory was handed. After the write.
    pub fn mark_written(&self, ipa: Ipa, length: u64) -> Result<(), OutOfRange> {
        let at = self.offset(ipa, length)?;
        self.note(at, length);
        Ok(())
    }

    /// Where the byte at `ipa` lies, and how many of the `length` bytes from there, at least 1, lie behind one another:
    /// for a device of the board to which the memory is handed. What that writes is to be told to
    /// [`mark_written`](Self::mark_written).
    #[inline]
    pub fn physical(&self, ipa: Ipa, length: u32) -> Result<(Pa, u32), OutOfRange> {
        let length = u64::from(length.max(1));
        let at = self.offset(ipa, length)?;
        let (address, piece) = self.segment(at, length);
        Ok((Pa(address as u64), piece as u32))
    }

    /// [`pieces`](Self::pieces), for reading alone; the offset in RAM.
    #[inline(always)]
    fn for_each_segment(
        &self,
        ipa: Ipa,
        length: usize,
        mut body: impl FnMut(*mut u8, usize, usize),
    ) -> Result<u64, OutOfRange> {
        let start = self.offset(ipa, length as u64)?;
        let mut done = 0;
        while done < length {
            let (at, piece) = self.segment(start + done as u64, (length - done) as u64);
            body(at, done, piece as usize);
            done += piece as usize;
        }
        Ok(start)
    }

    /// The offset in RAM of a range that lies in it.
    #[inline(always)]
    fn offset(&self, ipa: Ipa, length: u64) -> Result<u64, OutOfRange> {
        // Below RAM this wraps to more than any size, since RAM ends within the address space.
        let at = ipa.0.wrapping_sub(self.base.0);
        if at <= self.size && length <= self.size - at {
            Ok(at)
        } else {
            Err(OutOfRange)
        }
    }

    /// The memory at offset `at`, and how much of `length` is contiguous there; both within RAM.
    #[inline(always)]
    fn segment(&self, at: u64, length: u64) -> (*mut u8, u64) {
        let length = length.min(BLOCK_2M - at % BLOCK_2M);
        let at = self.blocks.touch(at, length).expect("it is within RAM");
        (at.0 as *mut u8, length)
    }

    /// A word of RAM, aligned to its size, so that it lies in one block.
    #[inline(always)]
    fn word<T>(&self, ipa: Ipa) -> Result<*mut T, OutOfRange> {
        let at = ipa.0.wrapping_sub(self.base.0);
        if !at.is_multiple_of(size_of::<T>() as u64) {
            return Err(OutOfRange);
        }
        let at = self.blocks.touch(at, size_of::<T>() as u64);
        at.map(|at| at.0 as *mut T).ok_or(OutOfRange)
    }

    #[inline(always)]
    fn note(&self, at: u64, length: u64) {
        if self.dirty.is_on() {
            self.dirty.note(at, length);
        }
    }
}
