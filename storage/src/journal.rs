//! Makes the log durable. A sync writes all visible records to fresh sectors of both copies, and then flushes the disk.
//!
//! One sync runs at a time. Any sector of a sync therefore proves that the previous one and its data are durable. If no
//! sync follows at once, a receipt in the place of its first sector proves the same. Nobody waits for a receipt and it
//! is not flushed, but once the disk has stored it, damage to the last sync cannot be mistaken for a torn write.
//!
//! An *inline* sync has one sector, which is first written to the staging ring with its data. That stands in for the
//! second copy until a run is full or the log is sealed, so a flush writes only the first. For a run's last sector it
//! stands in for the first copy instead, which gets that sector with its next write.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::codec::{Reader, Writer, stamp, verify};
use crate::io::{Checksum, JOURNAL_DEPTH, Purpose, Queue, Tag};
use crate::layout::{Layout, SECTOR_BYTES};
use crate::log::{Log, Mark};
use crate::record::{DATA_RECORD_BYTES, MAX_CHANGE_BYTES};

/// The most records that are not durable. This bounds the data that a recovery verifies to 32 MiB.
pub const MAX_UNSYNCED: u64 = 8192;
/// The most writes that are not durable. After a power cut a resync may have to send a chunk for each: 64 MiB.
pub const MAX_UNSYNCED_OPERATIONS: u64 = 1024;
/// The most sectors of a request. The ring and its erase blocks end at multiples of this.
pub const RUN_SECTORS: u64 = 64;
/// Inline syncs start within this many staged blocks of the last durable one. A writer that has gone further is not
/// about to flush.
pub const INLINE_WINDOW: u64 = 32;
pub const HEADER_BYTES: usize = 42;
/// The data records in a full sector.
pub const SECTOR_RECORDS: u64 = ((SECTOR_BYTES - HEADER_BYTES) / DATA_RECORD_BYTES) as u64;

const _: () = assert!(HEADER_BYTES + MAX_CHANGE_BYTES <= SECTOR_BYTES);

const LAST: u8 = 1;
const SEALED: u8 = 2;
const RECEIPT: u8 = 4;
const INLINE: u8 = 8;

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

    /// True if `sector` is intact, and is that pool's with that sequence number or a later one.
    pub fn is_from(sector: &[u8], pool: u64, sequence: u64, checksum: Checksum) -> bool {
        let mut from = Reader::body(sector);
        let (owner, _applied, number) = (from.u64(), from.u64(), from.u64());
        owner == pool && number >= sequence && verify(sector, checksum).is_some()
    }

    pub fn is_inline(&self) -> bool {
        self.flags & INLINE != 0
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
    /// An inline sync is on its way to the staging ring.
    Inline,
    /// The next run of sectors is to be filled.
    Filling,
    /// The copies from `copy` to `last` are to get the sectors that they lack.
    Writing {
        copy: usize,
        last: usize,
    },
    Written,
    Flushing,
}

/// Where some sectors are in the buffer. They belong to one run, except that the first may precede it.
#[inline]
fn buffer_range(sectors: Range<u64>) -> Range<usize> {
    let last = 1 + ((sectors.end - 1) % RUN_SECTORS) as usize;
    let end = (last + 1) * SECTOR_BYTES;
    end - (sectors.end - sectors.start) as usize * SECTOR_BYTES..end
}

pub struct Journal {
    pool: u64,
    checksum: Checksum,
    has_write_cache: bool,
    /// The previous run's last sector if the first copy lacks it, and then the current run.
    buffer: Vec<u8>,
    /// The first sector that each copy lacks.
    written: [u64; 2],
    phase: Phase,
    /// The end of the current sync. Its sector is the next one to be written.
    target: Mark,
    next_lsn: u64,
    previous: u32,
    pub requests: usize,
    /// The end of the last sync. Only inline ones take it past `durable`.
    pub encoded: Mark,
    /// The checksum of the sector before that point, or 0 if it is unknown.
    pub last_checksum: u32,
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
            buffer: vec![0; (1 + RUN_SECTORS as usize) * SECTOR_BYTES],
            written: [start.sector; 2],
            phase: Phase::Idle,
            target: start,
            next_lsn: start.lsn,
            previous: 0,
            requests: 0,
            encoded: start,
            last_checksum: 0,
            durable: start,
            sealed: start,
            wanted_durable: 0,
            wanted_sealed: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Notes that a sync has ended at `end`, in both copies.
    pub fn synced(&mut self, end: Mark, is_sealed: bool) {
        self.sealed = if is_sealed { end } else { self.durable };
        (self.durable, self.encoded, self.written) = (end, end, [end.sector; 2]);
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
            Phase::Inline if log.visible.lsn >= self.target.lsn => {
                (self.encoded, self.phase) = (self.target, Phase::Idle);
                self.last_checksum = self.previous;
            }
            Phase::Idle if self.requests == 0 && self.is_due(log) => self.start_sync(layout, log),
            Phase::Filling => self.fill_run(log),
            Phase::Writing { copy, last } if can_write() => {
                let first = self.written[copy];
                let end = self.target.sector.min(first + RUN_SECTORS);
                self.written[copy] = end;
                self.write(io, layout, copy, first..end);
                self.phase = if end < self.target.sector {
                    Phase::Writing { copy, last }
                } else if copy < last {
                    Phase::Writing { copy: last, last }
                } else if self.next_lsn < self.target.lsn {
                    Phase::Filling
                } else {
                    Phase::Written
                };
            }
            Phase::Written if self.requests == 0 && self.has_write_cache => {
                self.requests = 1;
                io.flush(Tag(Purpose::Journal));
                self.phase = Phase::Flushing;
            }
            Phase::Written if self.requests == 0 => {
                (self.durable, self.phase) = (self.target, Phase::Idle);
                if self.mirrored() == self.target.sector {
                    self.synced(self.target, true);
                }
            }
            Phase::Flushing if self.requests == 0 => {
                self.synced(self.target, false);
                self.phase = Phase::Idle;
                if self.sealed.lsn < self.durable.lsn && !self.is_due(log) {
                    self.fill_sector(log, RECEIPT);
                    self.write(io, layout, 1, self.durable.sector..self.target.sector);
                }
            }
            _ => return false,
        }
        true
    }

    /// The end of the sectors that may have been written.
    pub fn issued(&self) -> Mark {
        match self.phase {
            Phase::Idle => self.encoded,
            _ => self.target,
        }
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
            || self.is_run_full()
    }

    /// The first sector that is not in both copies.
    fn mirrored(&self) -> u64 {
        self.written[0].min(self.written[1])
    }

    /// True if the buffer has no room until the second copy has its inline syncs.
    #[inline]
    fn is_run_full(&self) -> bool {
        self.written[1] < self.encoded.sector && self.encoded.sector.is_multiple_of(RUN_SECTORS)
    }

    /// True if no sync is running or due.
    #[inline(always)]
    pub fn is_idle(&self, log: &Log) -> bool {
        self.phase == Phase::Idle && !self.is_due(log)
    }

    /// True if the first copy lacks only the newest sector, and can get it in one request with the next.
    fn can_carry_over(&self, layout: &Layout) -> bool {
        let [lacking, next] =
            [self.written[0], self.encoded.sector].map(|it| layout.journal_sector(it)[0]);
        lacking + SECTOR_BYTES as u64 == next
    }

    fn start_sync(&mut self, layout: &Layout, log: &Log) {
        let is_encoded = self.encoded.lsn == log.visible.lsn
            || (self.durable.lsn + 1..=self.encoded.lsn).contains(&self.wanted_durable);
        let is_sealing = self.wanted_sealed > self.sealed.lsn;
        if self.is_run_full() && !is_sealing && self.can_carry_over(layout) {
            self.set_target(self.encoded);
            self.buffer
                .copy_within(buffer_range(self.written[0]..self.encoded.sector), 0);
            self.phase = Phase::Writing { copy: 1, last: 1 };
        } else if self.is_run_full() || self.mirrored() < self.encoded.sector && is_encoded {
            self.set_target(self.encoded);
            let last = usize::from(self.is_run_full() || is_sealing);
            self.phase = Phase::Writing { copy: 0, last };
        } else {
            self.set_target(log.visible);
            self.phase = Phase::Filling;
        }
    }

    fn set_target(&mut self, end: Mark) {
        self.target = Mark {
            sector: self.encoded.sector,
            ..end
        };
        (self.next_lsn, self.previous) = (self.encoded.lsn, 0);
    }

    /// Encodes the rest of the log as an inline sync, if it fits one sector. The journal must be idle.
    pub fn start_inline(&mut self, log: &Log) -> Option<&[u8]> {
        self.set_target(log.end);
        self.fill_sector(log, SEALED | INLINE);
        (self.next_lsn == log.end.lsn).then(|| {
            self.phase = Phase::Inline;
            &self.buffer[buffer_range(self.encoded.sector..self.target.sector)]
        })
    }

    /// Gives up an inline sync, because one of its writes has failed. An ordinary one takes its sequence number.
    pub fn cancel_inline(&mut self) {
        if self.phase == Phase::Inline {
            self.phase = Phase::Idle;
        }
    }

    fn fill_run(&mut self, log: &Log) {
        let flags = if self.has_write_cache { 0 } else { SEALED };
        self.fill_sector(log, flags);
        while self.next_lsn < self.target.lsn && !self.target.sector.is_multiple_of(RUN_SECTORS) {
            self.fill_sector(log, flags);
        }
        self.last_checksum = self.previous;
        self.phase = Phase::Writing { copy: 0, last: 1 };
    }

    fn write(&mut self, io: &mut dyn Queue, layout: &Layout, copy: usize, sectors: Range<u64>) {
        if !sectors.is_empty() {
            self.requests += 1;
            let offset = layout.journal_sector(sectors.start)[copy];
            io.write(
                Tag(Purpose::Journal),
                offset,
                &self.buffer[buffer_range(sectors)],
            );
        }
    }

    fn fill_sector(&mut self, log: &Log, mut flags: u8) {
        let sector = &mut self.buffer[buffer_range(self.target.sector..self.target.sector + 1)];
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
            .u64(self.encoded.sector);
        header
            .u32(self.previous)
            .u8(flags)
            .u8((self.next_lsn - first) as u8);
        self.previous = stamp(sector, self.checksum);
        self.target.sector += 1;
    }
}
