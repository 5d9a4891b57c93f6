//! Checkpoints that block, for a pool that has no request in flight.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use super::Pool;
use crate::error::{Error, ensure};
use crate::io::{Device, DiskError, Queue, Tag};
use crate::superblock::VERSION;

impl Pool {
    /// True if an earlier release can open the pool.
    #[must_use]
    #[inline]
    pub fn has_earlier_version(&self) -> bool {
        self.version() < VERSION
    }

    /// Durably gives the pool the newest version, after which earlier releases leave the whole disk alone, and new data
    /// gets [its own checksum](crate::Checksums::data). No other change raises the version.
    ///
    /// # Errors
    /// The pool's failure. The disk then has either version.
    #[cold]
    pub fn raise_version(&mut self, device: &mut dyn Device) -> crate::Result<()> {
        self.checkpoint.commit_version(VERSION);
        self.settle(device)?;
        self.store.data_checksum = self.store.checksums.data;
        Ok(())
    }

    #[inline]
    pub(crate) fn version(&self) -> u32 {
        self.checkpoint.version()
    }

    /// Applies the whole log, and finishes all other work of checkpoints.
    pub(crate) fn settle(&mut self, device: &mut dyn Device) -> crate::Result<()> {
        let mut io = BlockingQueue {
            device,
            completions: VecDeque::new(),
        };
        self.apply(self.end());
        while self.poll(&mut io) || !io.completions.is_empty() {
            while let Some((tag, result)) = io.completions.pop_front() {
                self.complete(&mut io, tag, result.as_deref().map_err(|it| *it));
            }
        }
        self.health().failure.map_or(Ok(()), Err)?;
        ensure(self.is_settled(), Error::Busy)
    }
}

/// Carries out each request at once. Unlike the [request queue](crate::requests), it needs no large buffers.
struct BlockingQueue<'a> {
    device: &'a mut dyn Device,
    completions: VecDeque<(Tag, Result<Vec<u8>, DiskError>)>,
}

impl BlockingQueue<'_> {
    fn read_now(&mut self, offset: u64, bytes: usize) -> Result<Vec<u8>, DiskError> {
        let mut data = vec![0; bytes];
        self.device.read(offset, &mut data).map(|()| data)
    }

    fn finish(&mut self, tag: Tag, result: Result<(), DiskError>) {
        self.completions
            .push_back((tag, result.map(|()| Vec::new())));
    }
}

impl Queue for BlockingQueue<'_> {
    fn read(&mut self, tag: Tag, offset: u64, bytes: usize) {
        let result = self.read_now(offset, bytes);
        self.completions.push_back((tag, result));
    }

    fn write(&mut self, tag: Tag, offset: u64, data: &[u8]) {
        let result = self.device.write(offset, data);
        self.finish(tag, result);
    }

    fn copy(&mut self, tag: Tag, from: u64, to: u64, bytes: usize) {
        let data = self.read_now(from, bytes);
        let result = data.and_then(|it| self.device.write(to, &it));
        self.finish(tag, result);
    }

    fn flush(&mut self, tag: Tag) {
        let result = self.device.flush();
        self.finish(tag, result);
    }
}
