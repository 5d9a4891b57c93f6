//! Counts the disk's requests, bytes and errors.

use core::sync::atomic::{AtomicU64, Ordering};

use platform::disk::{Operation, Segment};

use super::{BlockReports, BoardDisk};

/// The I/O of guests and replicas since boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// Read requests.
    pub reads: u64,
    /// Bytes of those reads.
    pub bytes_read: u64,
    /// Write requests.
    pub writes: u64,
    /// Bytes of those writes.
    pub bytes_written: u64,
    /// Failed requests and damaged blocks.
    pub errors: u64,
}

#[derive(Default)]
pub struct Counters {
    /// Reads, then writes.
    directions: [Direction; 2],
    pub errors: AtomicU64,
    /// Of all users. Only the housekeeping core changes it.
    pub completions: AtomicU64,
    /// What the board has written for itself, outside the pool.
    pub own_bytes_written: AtomicU64,
}

#[derive(Default)]
struct Direction {
    requests: AtomicU64,
    bytes: AtomicU64,
}

impl Counters {
    pub fn new(written_at_boot: u64) -> Self {
        Self {
            own_bytes_written: written_at_boot.into(),
            ..Self::default()
        }
    }
}

impl<D> BoardDisk<D> {
    pub(super) fn count(&self, operation: Operation, data: &[Segment]) {
        let bytes = data.iter().map(|segment| u64::from(segment.bytes)).sum();
        let direction = &self.counters.directions[usize::from(operation == Operation::Write)];
        direction.requests.fetch_add(1, Ordering::Relaxed);
        direction.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Everything that was written to the device since boot.
    pub(super) fn written_bytes(&self) -> u64 {
        self.stats().bytes_written + self.counters.own_bytes_written.load(Ordering::Relaxed)
    }

    /// How many requests the disk has completed since the board's parts have started.
    #[inline]
    pub(crate) fn completions(&self) -> u64 {
        self.counters.completions.load(Ordering::Relaxed)
    }

    /// Where to report the state of volumes' blocks.
    #[inline]
    pub fn block_reports(&self) -> BlockReports<'_> {
        BlockReports {
            damage: self.hooks.damage,
            errors: &self.counters.errors,
        }
    }

    /// The I/O of guests and replicas since boot.
    pub fn stats(&self) -> DiskStats {
        let [reads, writes] = &self.counters.directions;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        DiskStats {
            reads: load(&reads.requests),
            bytes_read: load(&reads.bytes),
            writes: load(&writes.requests),
            bytes_written: load(&writes.bytes),
            errors: load(&self.counters.errors),
        }
    }
}
