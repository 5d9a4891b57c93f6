//! Copies of the writes that a disk has completed but not flushed. A reset may empty the disk's cache, and the
//! [board writes them again](super::resumable) afterwards.

use alloc::collections::VecDeque;

use platform::disk::{Sector, Segment};

use super::DmaBuffer;

/// The buffer has an entry for each of these, which is the size of most writes.
const BYTES_PER_ENTRY: usize = 4096;

/// A count of completed writes. A flush covers those that had completed when it was submitted.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteCount(u64);

struct Write {
    /// The count that includes this write.
    count: WriteCount,
    first: Sector,
    offset: usize,
    bytes: usize,
}

/// A ring of writes, oldest first. It allocates only when it is created.
pub struct RetainedWrites {
    buffer: Option<DmaBuffer>,
    capacity: usize,
    writes: VecDeque<Write>,
    completed: WriteCount,
    flushed: WriteCount,
    /// The count that includes the newest write for which there was no space.
    dropped: WriteCount,
}

impl RetainedWrites {
    /// Sets `bytes` aside, or nothing if memory is short.
    pub fn new(bytes: u32) -> Self {
        let buffer = DmaBuffer::new(bytes);
        let capacity = buffer.as_ref().map_or(0, |_| bytes as usize);
        Self {
            buffer,
            capacity,
            writes: VecDeque::with_capacity(capacity / BYTES_PER_ENTRY),
            completed: WriteCount(0),
            flushed: WriteCount(0),
            dropped: WriteCount(0),
        }
    }

    pub fn completed(&self) -> WriteCount {
        self.completed
    }

    /// Returns true if every unflushed write is here.
    pub fn has_all(&self) -> bool {
        self.dropped <= self.flushed
    }

    /// Returns true once three quarters are in use. The rest is for the writes that complete before a flush does.
    #[inline]
    pub fn needs_flush(&self) -> bool {
        let (Some(oldest), Some(newest)) = (self.writes.front(), self.writes.back()) else {
            return false;
        };
        let wrapped = usize::from(newest.offset < oldest.offset) * self.capacity;
        let used = wrapped + newest.offset + newest.bytes - oldest.offset;
        used.max(self.writes.len() * BYTES_PER_ENTRY) >= self.capacity / 4 * 3
    }

    /// Keeps a copy of a write that has just completed.
    #[inline]
    pub fn push(&mut self, first: Sector, data: &[u8]) {
        self.completed.0 += 1;
        let Some((offset, buffer)) = self.find_space(data.len()).zip(self.buffer.as_mut()) else {
            self.dropped = self.completed;
            return;
        };
        buffer.part(offset, data.len()).copy_from_slice(data);
        self.writes.push_back(Write {
            count: self.completed,
            first,
            offset,
            bytes: data.len(),
        });
    }

    #[inline]
    fn find_space(&self, bytes: usize) -> Option<usize> {
        let (Some(oldest), Some(newest)) = (self.writes.front(), self.writes.back()) else {
            return (bytes <= self.capacity).then_some(0);
        };
        let end = newest.offset + newest.bytes;
        if self.writes.len() == self.writes.capacity() {
            None
        } else if newest.offset < oldest.offset {
            (end + bytes <= oldest.offset).then_some(end)
        } else if end + bytes <= self.capacity {
            Some(end)
        } else {
            (bytes <= oldest.offset).then_some(0)
        }
    }

    /// Forgets the writes that a successful flush has covered.
    pub fn note_flush(&mut self, covered: WriteCount) {
        self.flushed = self.flushed.max(covered);
        while self.writes.pop_front_if(|it| it.count <= covered).is_some() {}
    }

    /// Forgets all writes. [`has_all`](Self::has_all) is false until the next flush.
    pub fn discard(&mut self) {
        self.writes.clear();
        self.completed.0 += 1;
        self.dropped = self.completed;
    }

    /// The write with this index. Its memory stays unchanged until another write is pushed.
    pub fn get(&self, index: usize) -> Option<(Sector, Segment)> {
        let (write, buffer) = self.writes.get(index).zip(self.buffer.as_ref())?;
        Some((write.first, buffer.segment(write.offset, write.bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u32 = 64 << 10;

    fn contents(ring: &RetainedWrites) -> Vec<(u64, Vec<u8>)> {
        let buffer = ring.buffer.as_ref().unwrap();
        let writes = ring.writes.iter();
        writes
            .map(|it| (it.first.0, buffer.read(it.offset, it.bytes).to_vec()))
            .collect()
    }

    #[test]
    fn the_ring_has_every_unflushed_write_or_says_that_it_does_not() {
        let (mut ring, mut random) = (RetainedWrites::new(CAPACITY), 1_u64);
        let mut unflushed: Vec<(u64, Vec<u8>)> = Vec::new();
        let (mut complete_rounds, mut incomplete_rounds) = (0, 0);
        for number in 1..=3_000 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let data = vec![number as u8; 512 << ((random >> 33) % 6)];
            ring.push(Sector(number), &data);
            unflushed.push((number, data));
            if (random >> 40).is_multiple_of(8) {
                let covered = number.saturating_sub((random >> 50) % 3);
                ring.note_flush(WriteCount(covered));
                unflushed.retain(|it| it.0 > covered);
            }
            assert_eq!(ring.has_all(), contents(&ring) == unflushed);
            complete_rounds += usize::from(ring.has_all());
            incomplete_rounds += usize::from(!ring.has_all());
        }
        assert!(complete_rounds > 1_000 && incomplete_rounds > 100);
    }

    #[test]
    fn a_flush_is_asked_for_before_bytes_or_entries_run_out() {
        for bytes in [512, 4096, 8192] {
            let mut ring = RetainedWrites::new(CAPACITY);
            while !ring.needs_flush() {
                ring.push(Sector(0), &vec![1; bytes]);
            }
            ring.push(Sector(0), &vec![1; bytes]);
            assert!(ring.has_all(), "{bytes}");
        }
    }
}
