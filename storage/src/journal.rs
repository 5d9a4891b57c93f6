//! Makes the log durable. A sync writes all visible records to fresh sectors of both copies, and then flushes the disk.
//!
//! One sync runs at a time. Any sector of a sync therefore proves that the previous one and its data are durable. If no
//! sync follows at once, a receipt in the place of its first sector proves the same. Nobody waits for a receipt and it
//! is not flushed, but once the disk has stored it, damage to the last sync cannot be mistaken for a torn write.

use alloc::vec;
use alloc::vec::Vec;

use crate::codec::{Reader, Writer, stamp, verify};
use crate::io::{Checksum, JOURNAL_DEPTH, Purpose, Queue, Tag};
use crate::layout::{Layout, SECTOR_BYTES};
use crate::log::{Log, Mark};
use crate::record::{DATA_RECORD_BYTES, MAX_CHANGE_BYTES};

/// The most records that are not durable. This bounds the data that a recovery verifies to 32 MiB.
pub const MAX_UNSYNCED: u64 = 8192;
/// The most writes that are not durable. After a power cut a resync may have to send a chunk for each: 64 MiB.
pub const MAX_UNSYNCED_OPERATIONS: u64 = 1024;
/// Requests do not cross a multiple of this many sectors, nor therefore the ring's end or an erase block's.
pub const RUN_SECTORS: u64 = 64;
pub const HEADER_BYTES: usize = 42;
/// The data records in a full sector.
pub const SECTOR_RECORDS: u64 = ((SECTOR_BYTES - HEADER_BYTES) / DATA_RECORD_BYTES) as u64;

const _: () = assert!(HEADER_BYTES + MAX_CHANGE_BYTES <= SECTOR_BYTES);

const LAST: u8 = 1;
const SEALED: u8 = 2;
const RECEIPT: u8 = 4;

/// The start of a valid sector.
pub struct Header {
    pub checksum: u32,
    /// The sequence number of the sync's first sector.
    pub sync: u64,
    /// The checksum of the sync's previous sector, or 0.
    pub previous: u32,
    flags: u8,
    pub records: u8,
}

impl Header {
    /// `None` unless `sector` is intact, and is that pool's sector with that sequence number.
    pub fn decode(sector: &[u8], pool: u64, sequence: u64, checksum: Checksum) -> Option<Self> {
        let mut from = Reader::body(sector);
        let (owner, _applied, number) = (from.u64(), from.u64(), from.u64());
        if (owner, number) != (pool, sequence) {
            return None;
        }
        Some(Self {
            checksum: verify(sector, checksum)?,
            sync: from.u64(),
            previous: from.u32(),
            flags: from.u8(),
            records: from.u8(),
        })
    }

    /// True if `sector`, from whichever lap of the ring, was written after a checkpoint had passed `lsn`.
    pub fn proves_checkpoint(sector: &[u8], pool: u64, lsn: u64, checksum: Checksum) -> bool {
        let mut from = Reader::body(sector);
        from.u64() == pool && from.u64() > lsn && verify(sector, checksum).is_some()
    }

    pub fn is_receipt(&self) -> bool {
        self.flags & RECEIPT != 0
    }

    pub fn ends_sync(&self) -> bool {
        self.flags & LAST != 0
    }

    /// True if the sync's data was durable before this sector was written.
    pub fn is_sealed(&self) -> bool {
        self.flags & SEALED != 0
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    /// The next run of sectors is to be filled, and written to the first copy.
    Writing,
    /// The run is to be written to the second copy.
    Mirroring {
        offset: u64,
        length: usize,
    },
    Written,
    Flushing,
}

pub struct Journal {
    pool: u64,
    checksum: Checksum,
    has_write_cache: bool,
    buffer: Vec<u8>,
    phase: Phase,
    /// The end of the current sync. Its sector is the next one to be written.
    target: Mark,
    next_lsn: u64,
    previous: u32,
    pub requests: usize,
    pub durable: Mark,
    pub sealed: Mark,
    /// The log is to become durable up to this LSN.
    pub wanted_durable: u64,
    pub wanted_sealed: u64,
}

impl Journal {
    pub fn new(pool: u64, checksum: Checksum, has_write_cache: bool, start: Mark) -> Self {
        Self {
            pool,
            checksum,
            has_write_cache,
            buffer: vec![0; RUN_SECTORS as usize * SECTOR_BYTES],
            phase: Phase::Idle,
            target: start,
            next_lsn: start.lsn,
            previous: 0,
            requests: 0,
            durable: start,
            sealed: start,
            wanted_durable: 0,
            wanted_sealed: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Notes that a sync has ended at `end`.
    pub fn synced(&mut self, end: Mark, is_sealed: bool) {
        self.sealed = if is_sealed { end } else { self.durable };
        self.durable = end;
    }

    /// Takes the next step, and returns false if there is none for now.
    /// A disk without a cache gets one write to the mirrored area at a time, so that a power cut can destroy only one
    /// copy's erase block. `is_area_busy` says that the checkpoint has one in flight.
    pub fn step(
        &mut self,
        io: &mut dyn Queue,
        layout: &Layout,
        log: &Log,
        is_area_busy: bool,
    ) -> bool {
        let can_write = || {
            if self.has_write_cache {
                self.requests < JOURNAL_DEPTH
            } else {
                self.requests == 0 && !is_area_busy
            }
        };
        match self.phase {
            Phase::Idle if self.requests == 0 && self.is_due(log) => {
                self.target = Mark {
                    sector: self.durable.sector,
                    ..log.visible
                };
                (self.next_lsn, self.previous) = (self.durable.lsn, 0);
                self.phase = Phase::Writing;
            }
            Phase::Writing if can_write() => self.write_run(io, layout, log),
            Phase::Mirroring { offset, length } if can_write() => {
                self.write(io, offset, length);
                self.phase = if self.next_lsn == self.target.lsn {
                    Phase::Written
                } else {
                    Phase::Writing
                };
            }
            Phase::Written if self.requests == 0 => {
                self.requests = 1;
                io.flush(Tag(Purpose::Journal));
                self.phase = Phase::Flushing;
            }
            Phase::Flushing if self.requests == 0 => {
                self.synced(self.target, !self.has_write_cache);
                self.phase = Phase::Idle;
                if self.sealed.lsn < self.durable.lsn && !self.is_due(log) {
                    self.fill_sector(0, log, RECEIPT);
                    self.write(
                        io,
                        layout.journal_sector(self.durable.sector)[1],
                        SECTOR_BYTES,
                    );
                }
            }
            _ => return false,
        }
        true
    }

    pub fn is_writing(&self) -> bool {
        self.requests > 0 && self.phase != Phase::Flushing
    }

    #[inline]
    fn is_due(&self, log: &Log) -> bool {
        let visible = log.visible.lsn;
        self.wanted_durable.min(visible) > self.durable.lsn
            || self.wanted_sealed.min(visible) > self.sealed.lsn
            || visible - self.durable.lsn >= MAX_UNSYNCED / 2
            || log.visible.operations - self.durable.operations >= MAX_UNSYNCED_OPERATIONS / 2
    }

    fn write_run(&mut self, io: &mut dyn Queue, layout: &Layout, log: &Log) {
        let copies = layout.journal_sector(self.target.sector);
        let limit = (RUN_SECTORS - self.target.sector % RUN_SECTORS) as usize * SECTOR_BYTES;
        let mut length = 0;
        while length == 0 || length < limit && self.next_lsn < self.target.lsn {
            self.fill_sector(length, log, if self.has_write_cache { 0 } else { SEALED });
            length += SECTOR_BYTES;
        }
        self.write(io, copies[0], length);
        self.phase = Phase::Mirroring {
            offset: copies[1],
            length,
        };
    }

    fn write(&mut self, io: &mut dyn Queue, offset: u64, length: usize) {
        self.requests += 1;
        io.write(Tag(Purpose::Journal), offset, &self.buffer[..length]);
    }

    fn fill_sector(&mut self, offset: usize, log: &Log, mut flags: u8) {
        let sector = &mut self.buffer[offset..][..SECTOR_BYTES];
        sector.fill(0);
        let mut to = Writer(&mut sector[HEADER_BYTES..]);
        let first = self.next_lsn;
        while self.next_lsn < self.target.lsn {
            let change = log.change(self.next_lsn);
            if to.0.len() < change.map_or(DATA_RECORD_BYTES, |_| MAX_CHANGE_BYTES) {
                break;
            }
            log.record(self.next_lsn).encode(change, &mut to);
            self.next_lsn += 1;
        }
        if self.next_lsn == self.target.lsn {
            flags |= LAST;
        }
        let mut header = Writer::body(sector);
        header
            .u64(self.pool)
            .u64(log.start.lsn)
            .u64(self.target.sector)
            .u64(self.durable.sector);
        header
            .u32(self.previous)
            .u8(flags)
            .u8((self.next_lsn - first) as u8);
        self.previous = stamp(sector, self.checksum);
        self.target.sector += 1;
    }
}
