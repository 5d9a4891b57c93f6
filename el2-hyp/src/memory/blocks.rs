//! Where a guest's memory lies, and what of it is clear.
//!
//! EL2 clears the pages that it touches itself, one by one, so that a guest that spreads its buffers gains nothing by
//! that. Before the guest may touch a block, all of it is cleared, part by part. A block's address leaves its low bits
//! free: they say how many parts are left, and whether a core clears something there. Who finds zero there may touch
//! all of the block, and sees it clear: what is clear is told with Release, and every look is an Acquire.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU64, Ordering};

use spin::relax::RelaxStrategy as _;

use crate::addr::{BLOCK_2M, PAGE_SIZE, Pa};
use crate::lock::Yield;

/// Bytes that are cleared at once for a guest. Whatever else the core has to do waits as long as that takes.
pub const CLEAR_STEP: u64 = 64 * PAGE_SIZE;

/// Makes so many bytes from there zeros, for everybody: a guest's caches may be off.
pub type Clear = unsafe fn(*mut u8, usize);

/// A core clears something.
const BUSY: u64 = 1 << 4;
/// All that is not address.
const STATE: u64 = BLOCK_2M - 1;
const PARTS: u64 = BLOCK_2M / CLEAR_STEP;
const _: () = assert!(PARTS < BUSY && BLOCK_2M.is_multiple_of(CLEAR_STEP));

/// Blocks of 2 MiB.
pub struct Blocks {
    entries: Box<[AtomicU64]>,
    /// Which pages are clear of a block that is not: a word for each part.
    pages: Box<[AtomicU64]>,
    clear: Clear,
}

impl Blocks {
    pub(super) fn clear(blocks: &[Pa]) -> Self {
        Self::with(blocks, 0, |_, _| unreachable!("all is clear"))
    }

    pub(super) fn untouched(blocks: &[Pa], clear: Clear) -> Self {
        Self::with(blocks, PARTS, clear)
    }

    fn with(blocks: &[Pa], state: u64, clear: Clear) -> Self {
        assert!(blocks.iter().all(|block| block.is_aligned(BLOCK_2M)));
        let entries = blocks.iter().map(|block| AtomicU64::new(block.0 | state));
        let words = (0..blocks.len() as u64 * state).map(|_| AtomicU64::new(0));
        Self {
            entries: entries.collect(),
            pages: words.collect(),
            clear,
        }
    }

    /// How many.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Where those lie of which anything was ever touched, lowest IPA first.
    pub fn iter(&self) -> impl Iterator<Item = Pa> {
        (0..self.count()).filter_map(|block| self.find(block))
    }

    /// Where a block lies, if anything of it was ever touched.
    pub fn find(&self, block: usize) -> Option<Pa> {
        let entry = self.entries.get(block)?.load(Ordering::Acquire);
        let touched = entry & STATE == 0 || (0..PARTS).any(|part| self.touched(block, part) != 0);
        touched.then_some(Pa(entry & !STATE))
    }

    /// Which pages of a part were touched.
    pub(super) fn touched(&self, block: usize, part: u64) -> u64 {
        if self.entries[block].load(Ordering::Acquire) & STATE == 0 {
            u64::MAX
        } else {
            self.word(block, part).load(Ordering::Acquire)
        }
    }

    /// Where the page at offset `at` lies, if there is such a page and it has been touched.
    #[inline(always)]
    pub(super) fn touched_page(&self, at: u64) -> Option<Pa> {
        let (block, part) = ((at / BLOCK_2M) as usize, at % BLOCK_2M / CLEAR_STEP);
        let entry = self.entries.get(block)?.load(Ordering::Acquire);
        let bit = 1 << (at / PAGE_SIZE % 64);
        let is_touched = entry & STATE == 0 || self.touched(block, part) & bit != 0;
        is_touched.then_some(Pa((entry & !STATE) + at % BLOCK_2M))
    }

    fn word(&self, block: usize, part: u64) -> &AtomicU64 {
        &self.pages[block * PARTS as usize + part as usize]
    }

    /// Where the byte at offset `at` lies, if there is such a block; it and `length` bytes from there, in the same
    /// block, are touched now.
    #[inline(always)]
    pub(super) fn touch(&self, at: u64, length: u64) -> Option<Pa> {
        let entry = self
            .entries
            .get((at / BLOCK_2M) as usize)?
            .load(Ordering::Acquire);
        if entry & STATE != 0 {
            aside::touch_pages(self, at, length);
        }
        Some(Pa((entry & !STATE) + at % BLOCK_2M))
    }

    /// Touches pages of a block that may not be clear.
    fn touch_pages(&self, at: u64, length: u64) {
        let last = at + length.max(1) - 1;
        for page in at / PAGE_SIZE..=last / PAGE_SIZE {
            let at = page * PAGE_SIZE;
            let (block, part) = ((at / BLOCK_2M) as usize, at % BLOCK_2M / CLEAR_STEP);
            let bit = 1 << (page % 64);
            while self.touched(block, part) & bit == 0 {
                let Some((entry, state)) = self.claim(block) else {
                    Yield::relax();
                    continue;
                };
                self.clear_pages((entry, part), self.word(block, part), bit);
                self.entries[block].store(entry | state, Ordering::Release);
            }
        }
    }

    /// Calls `write` with the page at offset `at`, of which it must write every byte. An untouched page is not cleared:
    /// its block stays claimed until it is written, so nobody sees what it held.
    #[inline]
    pub(super) fn overwrite_page(&self, at: u64, write: impl FnOnce(*mut u8)) {
        let (block, part) = ((at / BLOCK_2M) as usize, at % BLOCK_2M / CLEAR_STEP);
        let bit = 1 << (at / PAGE_SIZE % 64);
        let claim = loop {
            if self.touched(block, part) & bit != 0 {
                break None;
            }
            match self.claim(block) {
                None => Yield::relax(),
                claim => break claim,
            }
        };
        let address = self.entries[block].load(Ordering::Relaxed) & !STATE;
        write((address + at % BLOCK_2M) as *mut u8);
        if let Some((entry, state)) = claim {
            let word = self.word(block, part);
            word.store(word.load(Ordering::Relaxed) | bit, Ordering::Release);
            self.entries[block].store(entry | state, Ordering::Release);
        }
    }

    /// Whether a block is clear. If it is not, a part of it is then, unless another core clears something there.
    #[inline]
    pub(super) fn prepare(&self, block: usize) -> bool {
        let is_clear = self.entries[block].load(Ordering::Acquire) & STATE == 0;
        if !is_clear {
            self.clear_part(block);
        }
        is_clear
    }

    #[cold]
    #[inline(never)]
    fn clear_part(&self, block: usize) {
        match self.claim(block) {
            Some((entry, left)) => {
                let part = left - 1;
                self.clear_pages((entry, part), self.word(block, part), u64::MAX);
                self.entries[block].store(entry | part, Ordering::Release);
            }
            None => Yield::relax(),
        }
    }

    /// Keeps other cores from clearing anything of a block that is not clear: its address, and how many parts are left.
    fn claim(&self, block: usize) -> Option<(u64, u64)> {
        let entry = &self.entries[block];
        let now = entry.load(Ordering::Relaxed);
        let is_free = now & STATE != 0 && now & BUSY == 0;
        let claim =
            |now| entry.compare_exchange(now, now | BUSY, Ordering::Acquire, Ordering::Relaxed);
        (is_free && claim(now).is_ok()).then_some((now & !STATE, now & STATE))
    }

    /// Clears those of these pages of a part that are not, by the core that has claimed the block.
    fn clear_pages(&self, (block, part): (u64, u64), word: &AtomicU64, pages: u64) {
        let before = word.load(Ordering::Relaxed);
        let mut left = pages & !before;
        while left != 0 {
            let first = u64::from(left.trailing_zeros());
            let count = u64::from((left >> first).trailing_ones());
            let at = block + part * CLEAR_STEP + first * PAGE_SIZE;
            // SAFETY: pages of a block that is this guest's, and that nobody touches before they are clear.
            unsafe { (self.clear)(at as *mut u8, (count * PAGE_SIZE) as usize) };
            left &= !(u64::MAX >> (64 - count) << first);
        }
        word.store(before | pages, Ordering::Release);
    }
}

/// The way to [`Blocks::touch_pages`], which is rare, and stands in the middle of all that EL2 does for guests. A call
/// there would have each of those functions keep its values from it, at every exit. So this one keeps all registers
/// itself.
#[cfg(all(target_arch = "aarch64", target_os = "none"))]
mod aside {
    use core::arch::{asm, naked_asm};

    use super::Blocks;

    #[inline(always)]
    pub(super) fn touch_pages(blocks: &Blocks, at: u64, length: u64) {
        // SAFETY: `call` changes no register but x30, and what it does is safe.
        unsafe {
            asm!("bl {call}", call = sym call, in("x0") blocks, in("x1") at, in("x2") length, out("x30") _);
        }
    }

    extern "C" fn touch(blocks: &Blocks, at: u64, length: u64) {
        blocks.touch_pages(at, length);
    }

    /// Calls [`touch`], and puts back what a function may change (AAPCS64, 6.1.1); EL2 has no vector registers.
    #[unsafe(naked)]
    extern "C" fn call(_: &Blocks, _: u64, _: u64) {
        naked_asm!(
            "stp x0, x1, [sp, #-160]!",
            "stp x2, x3, [sp, #16]",
            "stp x4, x5, [sp, #32]",
            "stp x6, x7, [sp, #48]",
            "stp x8, x9, [sp, #64]",
            "stp x10, x11, [sp, #80]",
            "stp x12, x13, [sp, #96]",
            "stp x14, x15, [sp, #112]",
            "stp x16, x17, [sp, #128]",
            "stp x18, x30, [sp, #144]",
            "bl {touch}",
            "ldp x18, x30, [sp, #144]",
            "ldp x16, x17, [sp, #128]",
            "ldp x14, x15, [sp, #112]",
            "ldp x12, x13, [sp, #96]",
            "ldp x10, x11, [sp, #80]",
            "ldp x8, x9, [sp, #64]",
            "ldp x6, x7, [sp, #48]",
            "ldp x4, x5, [sp, #32]",
            "ldp x2, x3, [sp, #16]",
            "ldp x0, x1, [sp], #160",
            "ret",
            touch = sym touch,
        )
    }
}

#[cfg(not(all(target_arch = "aarch64", target_os = "none")))]
mod aside {
    use super::Blocks;

    pub(super) fn touch_pages(blocks: &Blocks, at: u64, length: u64) {
        blocks.touch_pages(at, length);
    }
}
