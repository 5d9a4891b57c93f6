//! The memory of the pool's buffers, and that of guests' requests.

use core::ops::Range;
use core::slice;

use disk_layout::{block_checksum, copy_and_sum};
use el2_hyp::addr::{PAGE_SIZE, Pa};
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::{DmaSegment, MAX_DMA_SEGMENTS};
use storage::requests::{Buffers, SpareMemory};

use crate::disk::DmaBuffer;
use crate::memory;
use crate::system::hearth_frames;

impl Buffers for DmaBuffer {
    fn bytes(&mut self, range: Range<usize>) -> &mut [u8] {
        self.part(range.start, range.len())
    }
}

/// Frames that nothing else on the board needs.
pub struct SpareFrames;

impl SpareMemory for SpareFrames {
    fn lend(&mut self, access: &mut dyn FnMut(&mut [u8], bool)) {
        hearth_frames().lend(access);
    }
}

type SegmentLists = [[DmaSegment; MAX_DMA_SEGMENTS]; IN_FLIGHT];
const LIST_PAGES: usize = size_of::<SegmentLists>()
    .div_ceil(PAGE_SIZE as usize)
    .next_power_of_two();

/// The memory of one device's requests, by tag. The lists are too large for the heap.
pub struct GuestBuffers {
    lists: Pa,
    lengths: [usize; IN_FLIGHT],
}

impl GuestBuffers {
    pub fn new() -> Option<Self> {
        Some(Self {
            lists: memory::allocate(LIST_PAGES)?,
            lengths: [0; _],
        })
    }

    #[inline]
    fn list(&mut self, tag: usize) -> &mut [DmaSegment] {
        // SAFETY: this value owns the frames, which are large enough, and any bytes are a segment.
        let lists = unsafe { &mut *(self.lists.0 as *mut SegmentLists) };
        &mut lists[tag][..self.lengths[tag]]
    }

    /// Returns the number of bytes.
    ///
    /// # Safety
    /// The segments must stay a guest's memory until [`forget`](Self::forget) is called or this value is dropped.
    #[inline]
    pub unsafe fn remember(&mut self, tag: usize, segments: &[DmaSegment]) -> u64 {
        self.lengths[tag] = segments.len();
        let mut bytes = 0;
        for (to, segment) in self.list(tag).iter_mut().zip(segments) {
            *to = *segment;
            bytes += u64::from(segment.bytes);
        }
        bytes
    }

    #[inline]
    pub fn forget(&mut self, tag: usize) {
        self.lengths[tag] = 0;
    }

    /// A request's memory from byte `offset` on.
    #[inline]
    pub fn cursor(&mut self, tag: usize, offset: usize) -> Cursor<'_> {
        Cursor {
            segments: self.list(tag),
            offset,
        }
    }
}

impl Drop for GuestBuffers {
    fn drop(&mut self) {
        memory::free(self.lists, LIST_PAGES);
    }
}

/// A position in a request's memory. Going past its end panics.
pub struct Cursor<'a> {
    segments: &'a [DmaSegment],
    offset: usize,
}

impl Cursor<'_> {
    /// The next contiguous bytes, at most `most`.
    #[inline]
    fn advance(&mut self, most: usize) -> *mut [u8] {
        while self.offset >= self.segments[0].bytes as usize {
            self.offset -= self.segments[0].bytes as usize;
            self.segments = &self.segments[1..];
        }
        let start = self.segments[0].address.0 as usize + self.offset;
        let length = most.min(self.segments[0].bytes as usize - self.offset);
        self.offset += length;
        core::ptr::slice_from_raw_parts_mut(start as *mut u8, length)
    }

    /// Fills `to`, and returns the checksum of what it holds then, even if the guest is changing its memory.
    #[inline(always)]
    pub fn read_and_sum(&mut self, to: &mut [u8]) -> u32 {
        let from = self.advance(to.len());
        if from.len() < to.len() {
            self.gather(from, to);
            return block_checksum(to);
        }
        // SAFETY: `from` is a guest's memory. Each byte is loaded once.
        copy_and_sum(to, unsafe { slice::from_raw_parts(from.cast(), to.len()) })
    }

    /// Fills `to` from the segment `from`, and from those that follow.
    #[inline(never)]
    fn gather(&mut self, mut from: *mut [u8], mut to: &mut [u8]) {
        loop {
            // SAFETY: `from` is a guest's memory and no longer than `to`, which is the board's.
            unsafe { (to.as_mut_ptr()).copy_from_nonoverlapping(from.cast(), from.len()) };
            to = &mut to[from.len()..];
            if to.is_empty() {
                return;
            }
            from = self.advance(to.len());
        }
    }

    pub fn write(&mut self, mut from: &[u8]) {
        while !from.is_empty() {
            let to = self.advance(from.len());
            // SAFETY: `to` is a guest's memory and no longer than `from`, which is the board's.
            unsafe {
                to.cast::<u8>()
                    .copy_from_nonoverlapping(from.as_ptr(), to.len())
            };
            from = &from[to.len()..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_gathers_and_scatters_at_any_byte() {
        let mut ram = *b"abcdefghij";
        let start = ram.as_mut_ptr() as u64;
        let segments = [(7, 3), (5, 1), (0, 4)].map(|(at, bytes)| DmaSegment {
            address: Pa(start + at),
            bytes,
        });
        let (mut buffers, mut copy) = (GuestBuffers::new().unwrap(), [0; 6]);
        // SAFETY: `ram` outlives `buffers`.
        assert_eq!(unsafe { buffers.remember(IN_FLIGHT - 1, &segments) }, 8);
        buffers.cursor(IN_FLIGHT - 1, 1).read_and_sum(&mut copy);
        assert_eq!(&copy, b"ijfabc");
        buffers.cursor(IN_FLIGHT - 1, 3).write(b"XYZ");
        assert_eq!(&ram, b"YZcdeXghij");
    }

    #[test]
    fn a_block_has_the_same_checksum_in_one_segment_as_in_two() {
        let ram = Vec::from_iter((0..=250_u8).cycle().take(4096));
        let segment = |(at, bytes): (u64, u32)| DmaSegment {
            address: Pa(ram.as_ptr() as u64 + at),
            bytes,
        };
        let (whole, split) = ([(0, 4096)], [(0, 513), (513, 3583)]);
        for segments in [&whole.map(segment)[..], &split.map(segment)] {
            let (mut buffers, mut copy) = (GuestBuffers::new().unwrap(), vec![0; 4096]);
            // SAFETY: `ram` outlives `buffers`.
            unsafe { buffers.remember(0, segments) };
            let sum = buffers.cursor(0, 0).read_and_sum(&mut copy);
            assert_eq!((&copy, sum), (&ram, block_checksum(&ram)));
        }
    }
}
