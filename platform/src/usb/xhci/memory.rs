//! The memory that the driver shares with the controller. It is kept when the controller is restarted.
//!
//! No cache line is written by both sides, and every write of a core is cleaned at once.

use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::device::Host;
use crate::dma::{self, Memory, PAGE_BYTES, Page};
use crate::tree::DmaWindow;
use crate::usb::Error;

pub const PAGE_WORDS: usize = PAGE_BYTES / 8;

/// One page, as little-endian words.
#[derive(Clone, Copy)]
pub struct SharedPage {
    words: &'static [AtomicU64; PAGE_WORDS],
    /// Where the controller finds it.
    pub bus: u64,
}

impl SharedPage {
    #[inline(always)]
    pub fn get(self, index: usize) -> u64 {
        u64::from_le(self.words[index].load(Relaxed))
    }

    /// Call [`give`](Self::give) afterwards.
    #[inline(always)]
    pub fn set(self, index: usize, value: u64) {
        self.words[index].store(value.to_le(), Relaxed);
    }

    /// Lets the controller see these words.
    #[inline(always)]
    pub fn give(self, host: &impl Host, words: Range<usize>) {
        let words = &self.words[words];
        host.clean(words.as_ptr() as u64, size_of_val(words) as u64);
        host.settle();
    }

    /// Lets the cores see what the controller has written to these words.
    #[inline(always)]
    pub fn take(self, host: &impl Host, words: Range<usize>) {
        let words = &self.words[words];
        // SAFETY: the lines lie in this page, which consists of atomics, and whatever was set in it has been given.
        unsafe { host.invalidate(words.as_ptr() as u64, size_of_val(words) as u64) };
        host.settle();
    }

    /// Zeroes the page, which the controller must not be using.
    #[inline(never)]
    pub fn clear(self, host: &impl Host) {
        self.take(host, 0..PAGE_WORDS);
        (0..PAGE_WORDS).for_each(|index| self.set(index, 0));
        self.give(host, 0..PAGE_WORDS);
    }
}

/// Hands out the driver's memory.
pub struct Arena {
    memory: Memory,
    /// What the controller reaches.
    pub window: DmaWindow,
    pages: Vec<SharedPage>,
}

impl Arena {
    pub fn new(pages: &'static mut [Page], window: DmaWindow) -> Self {
        Self {
            memory: Memory::new(pages),
            window,
            pages: Vec::new(),
        }
    }

    /// Takes whole pages for good, and returns them with their bus address.
    pub fn allocate<const WORDS: usize>(
        &mut self,
        host: &impl Host,
    ) -> Result<(&'static [AtomicU64; WORDS], u64), Error> {
        const { assert!(WORDS.is_multiple_of(PAGE_WORDS)) };
        let words: &[AtomicU64; WORDS] = self.memory.allocate().map_err(|_| Error::Memory)?;
        let (at, bytes) = (dma::address(words), size_of_val(words) as u64);
        let bus = self.window.bus64(at, bytes).ok_or(Error::Memory)?;
        host.give(at, bytes);
        Ok((words, bus))
    }

    /// The controller's pages. Every call returns the same ones.
    pub fn pages(&mut self, host: &impl Host, count: usize) -> Result<&[SharedPage], Error> {
        while self.pages.len() < count {
            let (words, bus) = self.allocate(host)?;
            self.pages.push(SharedPage { words, bus });
        }
        Ok(&self.pages[..count])
    }
}
