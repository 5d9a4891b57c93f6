//! Blocking I/O for the time before guests run, and with it the loading and repair of the volume table.
//!
//! There are two levels of failure. A failed [`IoResult`] means that the disk answered, and can be asked again. After
//! a [`BootError`] it may still have the request, so the buffer is leaked and the caller gives up.

use core::fmt;

use cluster_proto::service::damage::Subject;
use el2_hyp::volume::metadata::{self, MetadataTable, REGION_BYTES};
use el2_hyp::volume::partition::{self, FirstSector, PartitionError};
use el2_hyp::volume::table::{COPY_BYTES, Condition, Copies, Table, TableError};
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::{Failure, Flush, Operation};

use super::buffer::DmaBuffer;
use super::queue::submit;
use super::tags::BoardIo;
use super::{DiskDriver, DiskHooks, IoResult};
use crate::{alert, cores, info, time, warn};

/// How long one request may take. The SD driver tries a bad sector three times, for up to 5 s each.
const TIMEOUT_US: u64 = 20_000_000;
const SECTORS_PER_MIB: u64 = (1 << 20) / SECTOR_BYTES;

/// Why the disk cannot be used at boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootError {
    /// There is no memory for a buffer.
    NoMemory,
    /// The driver refused a read or a write.
    Refused,
    /// A flush was refused or has failed.
    Flush,
    /// The driver has given up on the disk.
    Broken,
    /// A request did not complete in time.
    Timeout,
    /// There is no partition for volumes.
    Partition(PartitionError),
    /// There is no readable volume table.
    NoTable,
    /// The disk is missing, read-only or not initialised for volumes.
    NoJournalArea,
}

impl fmt::Display for BootError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoMemory => "there is no memory for a buffer",
            Self::Refused => "it cannot be read",
            Self::Flush => "it cannot be flushed",
            Self::Broken => "it is broken",
            Self::Timeout => "it does not answer",
            Self::Partition(error) => error.text(),
            Self::NoTable => {
                "its table is not readable, or it has none (hearth volume init makes one)"
            }
            Self::NoJournalArea => "the disk has no journal area",
        })
    }
}

/// What a disk held at boot.
pub struct DiskContents {
    /// The absolute start of the volume partition, if the disk was initialised for volumes.
    pub(super) start: Option<Sector>,
    /// `None` also if the table may be outdated. The journal can still be used then.
    pub(super) table: Option<Table>,
    pub(super) metadata: MetadataTable,
}

impl DiskContents {
    /// Reads the volume table and the replica metadata, repairs a damaged copy of the table, and logs the outcome.
    // Not inlined, so that its buffers have left the stack when the `BoardDisk` is built.
    #[inline(never)]
    pub fn load(driver: &mut impl DiskDriver, hooks: DiskHooks) -> Self {
        let mut io = BlockingIo::new(driver, hooks);
        let mib = io.sectors() / SECTORS_PER_MIB;
        let mut contents = Self {
            start: None,
            table: None,
            metadata: MetadataTable::NONE,
        };
        match io.read_table() {
            Ok((start, Some(table))) => {
                info!("disk: {mib} MiB, {} volumes", table.volumes().len());
                (contents.start, contents.table) = (Some(start), Some(table));
                match io.read_metadata(start) {
                    Ok(metadata) => contents.metadata = metadata,
                    Err(error) => alert!(
                        DiskErrors,
                        "disk: the replica metadata was not loaded: {error}"
                    ),
                }
            }
            Ok((start, None)) => {
                warn!(
                    "disk: no volumes: its table is damaged, and the other copy may be outdated \
                     (hearth volume repair-table)"
                );
                contents.start = Some(start);
            }
            Err(error) => info!("disk: {mib} MiB, no volumes: {error}"),
        }
        contents
    }
}

/// Exclusive access to an idle disk. All sectors are absolute.
pub struct BlockingIo<'a, D> {
    driver: &'a mut D,
    hooks: DiskHooks,
}

impl<'a, D: DiskDriver> BlockingIo<'a, D> {
    pub(super) fn new(driver: &'a mut D, hooks: DiskHooks) -> Self {
        Self { driver, hooks }
    }

    /// The size of the whole disk.
    pub fn sectors(&self) -> u64 {
        self.driver.sectors().0
    }

    /// Transfers the first `length` bytes of `buffer`.
    pub fn transfer(
        &mut self,
        operation: Operation,
        first: Sector,
        buffer: &mut DmaBuffer,
        length: usize,
    ) -> Result<IoResult, BootError> {
        let data = [buffer.segment(0, length)];
        submit(self.driver, BoardIo::Journal.tag(), operation, first, &data)
            .map_err(|_| BootError::Refused)?;
        self.wait()
    }

    /// Makes everything durable that was ever written.
    pub fn flush(&mut self) -> Result<IoResult, BootError> {
        match self.driver.flush(BoardIo::Journal.tag()) {
            Ok(Flush::Needless) => Ok(Ok(())),
            Ok(Flush::Underway) => self.wait(),
            Err(_) => Err(BootError::Flush),
        }
    }

    /// Reads one sector; `None` on any failure.
    pub fn read_sector(&mut self, at: Sector) -> Option<FirstSector> {
        let mut sector = [0; SECTOR_BYTES as usize];
        self.read_or_zero(at, &mut sector).ok()?.ok()?;
        Some(sector)
    }

    /// Starts the only request and polls until it completes.
    fn wait(&mut self) -> Result<IoResult, BootError> {
        self.driver.kick();
        let deadline = time::after_us(TIMEOUT_US);
        loop {
            (self.hooks.while_blocked)();
            let mut completed = None;
            self.driver
                .completions(1, |_, result| completed = Some(result))
                .map_err(|_| BootError::Broken)?;
            match completed {
                Some(result) => return Ok(result),
                None if time::now() > deadline => return Err(BootError::Timeout),
                None => cores::relax(),
            }
        }
    }

    /// Fills `bytes` from the disk, or with zeros if the read fails.
    fn read_or_zero(&mut self, first: Sector, bytes: &mut [u8]) -> Result<IoResult, BootError> {
        let mut buffer = DmaBuffer::new(bytes.len() as u32).ok_or(BootError::NoMemory)?;
        let result = self.transfer(Operation::Read, first, &mut buffer, bytes.len())?;
        match result {
            Ok(()) => bytes.copy_from_slice(buffer.bytes(bytes.len())),
            Err(_) => bytes.fill(0),
        }
        buffer.free();
        Ok(result)
    }

    fn write(&mut self, first: Sector, bytes: &[u8]) -> Result<IoResult, BootError> {
        let mut buffer = DmaBuffer::new(bytes.len() as u32).ok_or(BootError::NoMemory)?;
        buffer.bytes(bytes.len()).copy_from_slice(bytes);
        let result = self.transfer(Operation::Write, first, &mut buffer, bytes.len())?;
        buffer.free();
        Ok(result)
    }

    /// Returns the start of the volume partition, and its table unless that may be outdated. Makes both copies equal.
    fn read_table(&mut self) -> Result<(Sector, Option<Table>), BootError> {
        let damage = self.hooks.damage;
        let mut first = [0; SECTOR_BYTES as usize];
        // Without partitions this sector belongs to the first copy, and the second copy may still be good.
        let mut is_readable = self.read_or_zero(Sector(0), &mut first)?.is_ok();
        let partition = partition::find(&first, self.sectors()).map_err(BootError::Partition)?;
        let start = partition.first();
        let mut copies = Copies::default();
        for (at, bytes) in copies.each_mut() {
            is_readable &= self.read_or_zero(Sector(start.0 + at.0), bytes)?.is_ok();
        }
        let (mut table, condition) =
            Table::inspect(&copies, partition.sectors()).map_err(|error| {
                if error != TableError::None || !is_readable {
                    damage.metadata_damaged(Subject::Table);
                }
                BootError::NoTable
            })?;
        if condition == Condition::MaybeOutdated {
            damage.metadata_damaged(Subject::Table);
            return Ok((start, None));
        }
        if condition != Condition::Paired {
            let (is_writable, was_damaged) = (
                !self.driver.is_read_only(),
                condition == Condition::OneDamaged,
            );
            let is_repaired = is_writable && self.write_both_copies(start, &mut table)?.is_ok();
            if is_repaired && was_damaged {
                warn!("disk: one copy of its table was damaged, and is repaired");
                damage.metadata_repaired(Subject::TableCopy);
            } else if !is_repaired && (was_damaged || is_writable) {
                warn!("disk: one copy of its table was damaged, and cannot be repaired");
                damage.metadata_damaged(Subject::TableCopy);
            }
        }
        Ok((start, Some(table)))
    }

    /// The copy that is written second may be the only good one, so it is touched only after the first is verified.
    fn write_both_copies(
        &mut self,
        start: Sector,
        table: &mut Table,
    ) -> Result<IoResult, BootError> {
        let mut read_back = alloc::vec![0; COPY_BYTES];
        // `table` stays unchanged on failure, so that the next change starts with the same copy again.
        let mut next = table.clone();
        for copy in next.commit_pair() {
            let at = Sector(start.0 + copy.start.0);
            let written = self.write(at, &*copy.bytes)?;
            let flushed = self.flush()?;
            let read = self.read_or_zero(at, &mut read_back)?;
            if written.and(flushed).and(read).is_err() || read_back != *copy.bytes {
                return Ok(Err(Failure::Medium));
            }
        }
        *table = next;
        Ok(Ok(()))
    }

    fn read_metadata(&mut self, start: Sector) -> Result<MetadataTable, BootError> {
        let mut regions = [const { [0; REGION_BYTES] }; 2];
        for (region, first) in regions.iter_mut().zip(metadata::START) {
            let first = start.0 + first.0;
            if self.read_or_zero(Sector(first), region)?.is_ok() {
                continue;
            }
            // A power cut can leave the sector that was being written unreadable. Its twin in the other region counts.
            for (sector, at) in region.chunks_mut(SECTOR_BYTES as usize).zip(first..) {
                let _ = self.read_or_zero(Sector(at), sector)?;
            }
        }
        Ok(MetadataTable::read([&regions[0], &regions[1]]))
    }
}
