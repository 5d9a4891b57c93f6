//! What a driver stands on: the device's registers, the time, and memory as device and cores see it.

use crate::cache;
use crate::dma::barrier;
use crate::mmio::Mmio;

/// The board below the driver, or a model of it in a test. A copy is of the same device.
///
/// A device that goes past the caches reads what was [cleaned](Self::clean) before it was told of it, and the cores
/// read what it wrote once they have [forgotten](Self::invalidate) what they had. Between either and the device stands
/// [`settle`](Self::settle), which serves for a whole batch.
pub trait Host {
    /// Reads a word of the device's registers.
    fn read(&self, offset: usize) -> u32;
    /// Writes a word of the device's registers.
    fn write(&self, offset: usize, value: u32);
    /// Microseconds since some moment.
    fn now(&self) -> u64;
    /// Writes back the lines of a range that a core has changed: the device reads them, and none is left that could be
    /// written over what the device writes.
    fn clean(&self, at: u64, bytes: u64);
    /// Makes the caches forget the lines of a range, so that the cores read what the device has written there.
    ///
    /// # Safety
    /// As [`cache::invalidate`].
    unsafe fn invalidate(&self, at: u64, bytes: u64);
    /// Everything before it, registers and caches, is done before anything behind it.
    fn settle(&self);

    /// Has the device see what was written to a range, and write there.
    fn give(&self, at: u64, bytes: u64) {
        self.clean(at, bytes);
        self.settle();
    }

    /// Has the cores see what the device wrote to a range of whole cache lines.
    ///
    /// # Safety
    /// As [`invalidate`](Self::invalidate).
    unsafe fn take(&self, at: u64, bytes: u64) {
        // SAFETY: the caller's promise.
        unsafe { self.invalidate(at, bytes) };
        self.settle();
    }
}

/// A device of the board's own.
#[derive(Clone, Copy)]
pub struct BoardHost {
    registers: Mmio,
    /// The length of the cores' cache lines; none where the device's DMA goes through the caches.
    lines: Option<cache::Lines>,
    now: fn() -> u64,
}

impl BoardHost {
    /// The device with these registers. `coherent`: its DMA goes through the caches. `now` counts microseconds.
    pub fn new(registers: Mmio, coherent: bool, now: fn() -> u64) -> Self {
        Self {
            registers,
            lines: (!coherent).then(cache::Lines::shortest),
            now,
        }
    }
}

impl Host for BoardHost {
    #[inline(always)]
    fn read(&self, offset: usize) -> u32 {
        self.registers.read(offset)
    }

    #[inline(always)]
    fn write(&self, offset: usize, value: u32) {
        self.registers.write(offset, value);
    }

    fn now(&self) -> u64 {
        (self.now)()
    }

    #[inline(always)]
    fn clean(&self, at: u64, bytes: u64) {
        if let Some(lines) = self.lines {
            cache::clean(at, bytes, lines);
        }
    }

    #[inline(always)]
    unsafe fn invalidate(&self, at: u64, bytes: u64) {
        if let Some(lines) = self.lines {
            // SAFETY: the caller's promise.
            unsafe { cache::invalidate(at, bytes, lines) };
        }
    }

    #[inline(always)]
    fn settle(&self) {
        barrier::complete();
    }
}
