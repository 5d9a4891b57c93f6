//! A disk whose sectors are in a file, for pools that are too large for memory.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::slice;
use std::task::Poll;
use std::vec::Vec;

use platform::disk::{Fault, Operation, Tag};

use super::{DiskBackend, FakeDisk, Request};
use crate::disk::IoResult;

const SECTOR_BYTES: u64 = 512;

/// It completes each request at once, and has no cache to lose.
struct FileDisk {
    file: File,
    completed: Vec<Tag>,
}

impl FakeDisk {
    /// A disk with the contents and size of `file`.
    pub fn in_file(file: File) -> Self {
        let disk = Self::default();
        disk.state().sectors = Some(file.metadata().unwrap().len() / SECTOR_BYTES);
        let completed = Vec::new();
        disk.with_backend(|_| FileDisk { file, completed })
    }
}

impl DiskBackend for FileDisk {
    fn start(&mut self, tag: Tag, request: Request) {
        if let Request::Transfer(operation, first, segments) = request {
            let mut offset = first.0 * SECTOR_BYTES;
            for segment in segments {
                let (start, length) = (segment.address as *mut u8, segment.bytes as usize);
                // SAFETY: the segment is lent until the request completes, and for a read nobody else uses it. A test
                // board's addresses are the process's own.
                let moved = unsafe {
                    match operation {
                        Operation::Read => self
                            .file
                            .read_exact_at(slice::from_raw_parts_mut(start, length), offset),
                        Operation::Write => self
                            .file
                            .write_all_at(slice::from_raw_parts(start, length), offset),
                    }
                };
                moved.unwrap();
                offset += u64::from(segment.bytes);
            }
        }
        self.completed.push(tag);
    }

    fn in_flight(&self) -> usize {
        self.completed.len()
    }

    fn is_due(&mut self) -> bool {
        !self.completed.is_empty()
    }

    fn completions(&mut self, done: &mut dyn FnMut(Tag, IoResult)) -> Result<usize, Fault> {
        Ok(self
            .completed
            .drain(..)
            .map(|tag| done(tag, Ok(())))
            .count())
    }

    fn reconnect(&mut self) -> Poll<bool> {
        Poll::Ready(true)
    }

    fn cut_power(&mut self) {
        self.completed.clear();
    }
}
