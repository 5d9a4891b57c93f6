//! Tells a bad block from a disk that fails all reads for a while, so that a checkpoint gives up only the former.

use crate::error::{Error, Result, ensure};
use crate::io::{Purpose, Queue, Tag};
use crate::layout::{Layout, SECTOR_BYTES};

/// After this many failed probes in a row the pool becomes read-only. Its log stays intact for the next opening.
const MAX_FAILURES: usize = 64;

#[derive(Default)]
pub struct Probe {
    is_reading: bool,
    has_succeeded: bool,
    failures: usize,
}

impl Probe {
    /// Busy until the disk has read some other sector. Each success is returned once.
    #[cold]
    pub fn await_disk(&mut self, io: &mut dyn Queue, layout: &Layout) -> Result<()> {
        if core::mem::take(&mut self.has_succeeded) {
            return Ok(());
        }
        ensure(self.failures < MAX_FAILURES, Error::DiskFailed)?;
        if !core::mem::replace(&mut self.is_reading, true) {
            io.read(
                Tag(Purpose::Probe),
                layout.page(0, 0)[self.failures % 2],
                SECTOR_BYTES,
            );
        }
        Err(Error::Busy)
    }

    pub fn complete(&mut self, has_succeeded: bool) {
        let failures = if has_succeeded { 0 } else { self.failures + 1 };
        *self = Self {
            is_reading: false,
            has_succeeded,
            failures,
        };
    }
}
