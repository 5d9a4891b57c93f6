//! Counts a block device's requests.

use super::request::{Command, Status};

/// A device's statistics since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Reads that succeeded.
    pub reads: u64,
    /// Sectors that they read.
    pub sectors_read: u64,
    /// Writes that succeeded.
    pub writes: u64,
    /// Sectors that they wrote.
    pub sectors_written: u64,
    /// Flushes that succeeded.
    pub flushes: u64,
    /// Requests that completed with VIRTIO_BLK_S_IOERR.
    pub failed: u64,
    /// Requests that completed with VIRTIO_BLK_S_UNSUPP.
    pub unsupported: u64,
    /// Descriptor chains without a status byte. They are returned to the driver untouched.
    pub malformed: u64,
    /// Requests that failed because the overlay was out of memory, since the guest last booted. `failed` includes them.
    pub overlay_full: u64,
}

impl Counters {
    /// Adds another device's counters.
    pub fn add(&mut self, other: &Self) {
        self.reads += other.reads;
        self.sectors_read += other.sectors_read;
        self.writes += other.writes;
        self.sectors_written += other.sectors_written;
        self.flushes += other.flushes;
        self.failed += other.failed;
        self.unsupported += other.unsupported;
        self.malformed += other.malformed;
        self.overlay_full += other.overlay_full;
    }

    #[inline(always)]
    pub(super) fn count(&mut self, command: &Command, status: Status) {
        match (status, command) {
            (Status::Failed, _) => self.failed += 1,
            (Status::Unsupported, _) => self.unsupported += 1,
            (Status::Ok, Command::Read(range)) => {
                self.reads += 1;
                self.sectors_read += range.sectors;
            }
            (Status::Ok, Command::Write(range)) => {
                self.writes += 1;
                self.sectors_written += range.sectors;
            }
            (Status::Ok, Command::Flush) => self.flushes += 1,
            (Status::Ok, _) => {}
        }
    }
}
