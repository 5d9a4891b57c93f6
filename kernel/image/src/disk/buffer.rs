//! Memory that the board lends to its disk.

use el2_hyp::addr::{PAGE_SIZE, Pa};
use platform::disk::Segment;

use crate::memory;

/// Memory for what is read from the disk beside guests' requests, or written to it.
pub struct DmaBuffer {
    at: Pa,
    bytes: u32,
}

impl DmaBuffer {
    /// Of so many bytes, a power of two of pages. It is kept until it is [given back](Self::free).
    pub fn new(bytes: u32) -> Option<Self> {
        let at = memory::allocate((u64::from(bytes) / PAGE_SIZE) as usize)?;
        Some(Self { at, bytes })
    }

    /// So many of its bytes. The disk is done with them.
    pub fn bytes(&mut self, length: usize) -> &mut [u8] {
        assert!(length <= self.bytes as usize);
        self.part(0, length)
    }

    /// So many of its bytes from one on. The disk is done with them.
    pub fn part(&mut self, at: usize, length: usize) -> &mut [u8] {
        assert!(at + length <= self.bytes as usize);
        let start = self.at.0 as usize + at;
        // SAFETY: the frames are this buffer's. Whoever has given them to the disk waits for that.
        unsafe { core::slice::from_raw_parts_mut(start as *mut u8, length) }
    }

    /// The same, to be read: the disk may read them meanwhile.
    pub fn read(&self, at: usize, length: usize) -> &[u8] {
        let start = self.segment(at, length).address;
        // SAFETY: the frames are this buffer's. Whoever has had the disk write there waits for that.
        unsafe { core::slice::from_raw_parts(start as *const u8, length) }
    }

    /// The same, for the disk.
    pub fn segment(&self, at: usize, length: usize) -> Segment {
        assert!(at + length <= self.bytes as usize);
        Segment {
            address: self.at.0 + at as u64,
            bytes: length as u32,
        }
    }

    /// All of it, for ever. The disk is done with it.
    pub fn leak(self) -> &'static mut [u8] {
        // SAFETY: the frames were this buffer's, and nobody gives them back now.
        unsafe { core::slice::from_raw_parts_mut(self.at.0 as *mut u8, self.bytes as usize) }
    }

    /// Gives the memory back, with which the disk is done.
    pub fn free(self) {
        memory::free(self.at, (u64::from(self.bytes) / PAGE_SIZE) as usize);
    }
}
