//! A sparse disk with a volatile write cache.

// Other crates include this file by its path, and find the module only by this attribute.
#[path = "image.rs"]
mod image;

use std::collections::BTreeSet;
use std::ops::Range;

use fastrand::Rng;
use storage::{BLOCK_BYTES, Device, DiskError};

pub use image::Image;

pub const SECTOR: usize = 512;
pub const BLOCK: u64 = BLOCK_BYTES as u64;

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub read: u64,
    pub written: u64,
    pub flushes: u64,
}

#[derive(Clone, Default)]
pub struct Disk {
    pub bytes: u64,
    pub has_cache: bool,
    pub current: Image,
    durable: Image,
    /// The completed writes that are not durable, each with the bytes written before it.
    cached: Vec<(u64, u64, Vec<u8>)>,
    /// Sectors that fail reads until they are written.
    pub unreadable: BTreeSet<u64>,
    /// If set, a read past the end fails instead of failing the test.
    pub may_be_truncated: bool,
    /// So many of the next reads fail.
    pub failing_reads: u32,
    /// After so many more writes, all writes and flushes fail.
    pub writes_left: Option<u32>,
    pub counts: Counts,
}

impl Disk {
    pub fn new(bytes: u64, has_cache: bool) -> Self {
        Self {
            bytes,
            has_cache,
            ..Self::default()
        }
    }

    /// Makes durable the writes that had completed when `written` bytes had been written.
    pub fn flush_until(&mut self, written: u64) -> Result<(), DiskError> {
        if self.writes_left == Some(0) {
            return Err(DiskError);
        }
        self.counts.flushes += 1;
        for (_, offset, data) in self.cached.extract_if(.., |it| it.0 < written) {
            self.durable.write(offset, &data);
        }
        Ok(())
    }

    /// What a power cut leaves: each write that is cached or `in_flight` is kept, dropped or torn, in any order.
    pub fn after_power_cut<'a>(
        &'a self,
        in_flight: impl Iterator<Item = (u64, &'a [u8])>,
        rng: &mut Rng,
    ) -> Self {
        let mut image = if self.has_cache {
            &self.durable
        } else {
            &self.current
        }
        .clone();
        let mut writes: Vec<_> = self
            .cached
            .iter()
            .map(|it| (it.1, &it.2[..]))
            .chain(in_flight)
            .collect();
        rng.shuffle(&mut writes);
        let luck = [2, 4, 30][rng.usize(..3)];
        for (offset, data) in writes {
            match rng.u32(..luck) {
                0 => {}
                1 => {
                    for (offset, sector) in (offset..).step_by(SECTOR).zip(data.chunks(SECTOR)) {
                        match rng.u32(..3) {
                            0 => {}
                            1 => image.write(offset, sector),
                            _ => image.write(offset, &[0xa5; SECTOR]),
                        }
                    }
                }
                _ => image.write(offset, data),
            }
        }
        Self {
            current: image.clone(),
            durable: image,
            unreadable: self.unreadable.clone(),
            ..Self::new(self.bytes, self.has_cache)
        }
    }

    /// Changes the medium behind the pool's back.
    pub fn corrupt(&mut self, offset: u64, data: &[u8]) {
        self.current.write(offset, data);
        self.durable.write(offset, data);
    }

    fn range(&self, offset: u64, length: usize) -> Range<u64> {
        assert!(
            length > 0
                && (offset as usize | length).is_multiple_of(SECTOR)
                && offset + length as u64 <= self.bytes
        );
        offset..offset + length as u64
    }
}

impl Device for Disk {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn has_write_cache(&self) -> bool {
        self.has_cache
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.counts.read += buffer.len() as u64;
        if self.may_be_truncated && offset + buffer.len() as u64 > self.bytes {
            return Err(DiskError);
        }
        if let Some(left) = self.failing_reads.checked_sub(1) {
            self.failing_reads = left;
            return Err(DiskError);
        }
        if self
            .unreadable
            .range(self.range(offset, buffer.len()))
            .next()
            .is_some()
        {
            return Err(DiskError);
        }
        self.current.read(offset, buffer);
        Ok(())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let range = self.range(offset, data.len());
        if let Some(left) = &mut self.writes_left {
            *left = left.checked_sub(1).ok_or(DiskError)?;
        }
        self.unreadable.extract_if(range, |_| true).for_each(drop);
        self.current.write(offset, data);
        if self.has_cache {
            self.cached.push((self.counts.written, offset, data.into()));
        }
        self.counts.written += data.len() as u64;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.flush_until(u64::MAX)
    }
}
