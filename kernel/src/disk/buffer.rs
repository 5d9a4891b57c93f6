//! Physically contiguous memory for the board's own disk requests.

use el2_hyp::addr::{PAGE_SIZE, Pa};
use platform::disk::Segment;

use crate::memory;

/// Page frames that the disk reads and writes by DMA. The owner must not touch a range while a request uses it.
///
/// Dropping a buffer leaks it on purpose: a disk that has stopped answering may still write there. Call
/// [`free`](Self::free) once no request is in flight. The accessors panic if a range exceeds the buffer.
pub struct DmaBuffer {
    start: Pa,
    bytes: u32,
}

/// The allocator hands out powers of two.
fn pages(bytes: u32) -> usize {
    (u64::from(bytes).div_ceil(PAGE_SIZE) as usize).next_power_of_two()
}

impl DmaBuffer {
    /// Allocates a buffer with arbitrary contents; `None` if there is no memory.
    pub fn new(bytes: u32) -> Option<Self> {
        Some(Self {
            start: memory::allocate(pages(bytes))?,
            bytes,
        })
    }

    /// The first `length` bytes.
    pub fn bytes(&mut self, length: usize) -> &mut [u8] {
        self.part(0, length)
    }

    /// A range that no request in flight uses.
    #[inline(always)]
    pub fn part(&mut self, offset: usize, length: usize) -> &mut [u8] {
        let start = self.segment(offset, length).address;
        // SAFETY: the range lies in this buffer's frames, and the owner has waited for the requests that used it.
        unsafe { core::slice::from_raw_parts_mut(start as *mut u8, length) }
    }

    /// A range that the disk may be reading, but is not writing to.
    pub fn read(&self, offset: usize, length: usize) -> &[u8] {
        let start = self.segment(offset, length).address;
        // SAFETY: the range lies in this buffer's frames, and the owner has waited for the requests that wrote to it.
        unsafe { core::slice::from_raw_parts(start as *const u8, length) }
    }

    /// A range as the driver takes it.
    #[inline(always)]
    pub fn segment(&self, offset: usize, length: usize) -> Segment {
        assert!(offset + length <= self.bytes as usize);
        Segment {
            address: self.start.0 + offset as u64,
            bytes: length as u32,
        }
    }

    /// Turns an idle buffer into ordinary memory that is never freed.
    pub fn leak(self) -> &'static mut [u8] {
        // SAFETY: the frames belonged to this buffer, which is consumed without freeing them.
        unsafe { core::slice::from_raw_parts_mut(self.start.0 as *mut u8, self.bytes as usize) }
    }

    /// Frees an idle buffer.
    pub fn free(self) {
        memory::free(self.start, pages(self.bytes));
    }
}
