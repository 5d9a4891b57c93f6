//! Blocking I/O for the time before guests run, and with it the loading and repair of the volume table or pool.
//!
//! There are two levels of failure. A failed [`IoResult`] means that the disk answered, and can be asked again. After
//! a [`BootError`] it may still have the request, so the buffer is leaked and the caller gives up.

mod extents;
mod growth;

use alloc::boxed::Box;
use core::fmt;

use cluster_proto::service::datasets::PoolReport;
use disk_layout::checksum;
use disk_layout::partition::{self, FirstSector, PartitionError};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_convert::extents::metadata::MetadataTable;
use hearth_convert::extents::table::Table;
use platform::disk::{Flush, Operation};
use storage::dataset_info::Role;
use storage::label::PoolLabel;
use storage::{Device, DiskError, Pool};

use super::buffer::DmaBuffer;
use super::pool_boot;
use super::queue::submit;
use super::tags::BoardIo;
use super::{DiskDriver, DiskHooks, HANG_TIMEOUT_US, IoResult};
use crate::{cores, info, time};
use growth::FoundPool;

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
    /// A new pool, or the table after a failed conversion, could not be written.
    Unwritable,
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
            Self::Unwritable => "it cannot be written",
            Self::NoJournalArea => "the disk has no journal area",
        })
    }
}

/// What a disk held at boot.
pub struct DiskContents {
    /// The volume partition in absolute sectors, if the disk was initialised for volumes.
    pub(super) partition: Option<Extent>,
    /// `None` also if the table may be outdated. The journal can still be used then.
    pub(super) table: Option<Table>,
    pub(super) metadata: MetadataTable,
    pub(super) conversion_has_failed: bool,
    /// The board boots from this disk, and has its volumes on another.
    pub(super) is_boot_card: bool,
    pool: Option<Box<Pool>>,
    /// Where a disk with a pool has the journal's areas.
    pub(super) large_journal: Option<[Sector; 2]>,
    pub(super) growth: PoolReport,
    /// What repairs and conversions have written while this was loaded.
    pub(super) written_bytes: u64,
}

impl DiskContents {
    /// Opens the pool, or reads the volume table and the replica metadata. Repairs what it can, and logs the outcome.
    pub fn load(driver: &mut impl DiskDriver, hooks: DiskHooks) -> Self {
        Self::load_and_grow(driver, hooks, false)
    }

    /// The same. If the pool `must_grow`, it needs no request for that.
    // Not inlined, so that its buffers have left the stack when the `BoardDisk` is built.
    #[inline(never)]
    pub(crate) fn load_and_grow(
        driver: &mut impl DiskDriver,
        hooks: DiskHooks,
        must_grow: bool,
    ) -> Self {
        let (mut io, mut contents) = (BlockingIo::new(driver, hooks), Self::none(false));
        if let Err(error) = contents.load_partition(&mut io, must_grow) {
            info!("disk: {} MiB, no volumes: {error}", io.mib());
        }
        contents.written_bytes = io.written_bytes;
        contents
    }

    /// Those of an SD card whose volumes have moved to another disk.
    pub(crate) fn of_boot_card() -> Self {
        Self::none(true)
    }

    fn none(is_boot_card: bool) -> Self {
        Self {
            partition: None,
            conversion_has_failed: false,
            is_boot_card,
            table: None,
            metadata: MetadataTable::NONE,
            pool: None,
            large_journal: None,
            growth: PoolReport::default(),
            written_bytes: 0,
        }
    }

    /// Takes the pool, if the disk has one, with the absolute sector of its offset 0.
    pub fn take_pool(&mut self) -> Option<(Pool, Sector)> {
        Some((*self.pool.take()?, self.partition?.first()))
    }

    fn load_partition(
        &mut self,
        io: &mut BlockingIo<'_, impl DiskDriver>,
        must_grow: bool,
    ) -> Result<(), BootError> {
        let mut first = [0; SECTOR_BYTES as usize];
        // Without partitions this sector belongs to the first copy of the table or label, and another may be good.
        let is_readable = io.read_or_zero(Sector(0), &mut first)?.is_ok();
        let mut partition = partition::find(&first, io.sectors()).map_err(BootError::Partition)?;
        let label = match io.find_label(partition)? {
            Some(label) if label.is_blank() => {
                partition = io.claim_new_card(partition, &label)?;
                let formatted = io.with_device(partition, |it| pool_boot::format(it, partition))?;
                Some(formatted.ok_or(BootError::Unwritable)?).filter(pool_boot::grow_heap)
            }
            Some(label) => Some(label).filter(pool_boot::grow_heap),
            None => {
                self.load_extents(io, partition, is_readable)?;
                self.convert_on_request(io, partition)?
            }
        };
        let Some(label) = label else {
            return Ok(());
        };
        // Nothing is written to a disk whose pool does not open: its label may be a leftover among other people's data.
        if let Some(found) = io.open_pool(partition, label)?
            && let Some(FoundPool {
                partition,
                label,
                pool,
            }) = io.grow_on_request(found, must_grow)?
        {
            let volumes = pool
                .datasets()
                .filter(|it| matches!(it.role(), Some(Role::Volume(_))));
            info!(
                "disk: {} MiB, {} volumes in a pool",
                io.mib(),
                volumes.count()
            );
            self.growth = io.describe_growth(&label);
            self.large_journal = Some(label.journal_offsets().map(|it| Sector(it / SECTOR_BYTES)));
            (self.partition, self.pool) = (Some(partition), Some(pool));
        }
        Ok(())
    }
}

/// The volume partition as the `storage` crate takes it.
struct Partition<'a, 'b, D> {
    io: &'a mut BlockingIo<'b, D>,
    extent: Extent,
    /// Once this is set the disk may still have a request, so it gets no other.
    error: Option<BootError>,
}

impl<D: DiskDriver> Partition<'_, '_, D> {
    /// The absolute sector of a request, if the disk may get it.
    fn locate(&self, offset: u64, bytes: usize) -> Result<Sector, DiskError> {
        let part = self
            .extent
            .part(offset / SECTOR_BYTES, bytes as u64 / SECTOR_BYTES);
        part.filter(|_| self.error.is_none())
            .map(|it| it.first())
            .ok_or(DiskError)
    }

    fn finish(&mut self, result: Result<IoResult, BootError>) -> Result<(), DiskError> {
        self.error = result.err();
        result.ok().and_then(Result::ok).ok_or(DiskError)
    }
}

impl<D: DiskDriver> Device for Partition<'_, '_, D> {
    fn bytes(&self) -> u64 {
        self.extent.sectors() * SECTOR_BYTES
    }

    fn has_write_cache(&self) -> bool {
        self.io.has_write_cache
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let result = self
            .io
            .read_or_zero(self.locate(offset, buffer.len())?, buffer);
        self.finish(result)
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        if self.io.driver.is_read_only() {
            return Err(DiskError);
        }
        let result = self.io.write(self.locate(offset, data.len())?, data);
        self.finish(result)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        if self.error.is_some() || self.io.driver.is_read_only() {
            return Err(DiskError);
        }
        let result = self.io.flush();
        self.finish(result)
    }
}

/// Exclusive access to an idle disk. All sectors are absolute.
pub struct BlockingIo<'a, D> {
    driver: &'a mut D,
    hooks: DiskHooks,
    /// True until a flush has turned out to be needless.
    has_write_cache: bool,
    written_bytes: u64,
}

impl<'a, D: DiskDriver> BlockingIo<'a, D> {
    pub(crate) fn new(driver: &'a mut D, hooks: DiskHooks) -> Self {
        Self {
            driver,
            hooks,
            has_write_cache: true,
            written_bytes: 0,
        }
    }

    /// The size of the whole disk.
    pub fn sectors(&self) -> u64 {
        self.driver.sectors().0
    }

    fn mib(&self) -> u64 {
        self.sectors() / SECTORS_PER_MIB
    }

    fn find_label(&mut self, partition: Extent) -> Result<Option<PoolLabel>, BootError> {
        self.with_device(partition, |it| PoolLabel::find(it, checksum))
    }

    /// Opens the pool of a label for which the heap has been grown.
    #[inline(never)]
    fn open_pool(
        &mut self,
        partition: Extent,
        label: PoolLabel,
    ) -> Result<Option<FoundPool>, BootError> {
        let damage = self.hooks.damage;
        // This shows whether the disk has a write cache. If it fails, so will the pool's own flush.
        let _ = self.with_device(partition, |it| it.flush())?;
        let pool = self.with_device(partition, |it| {
            pool_boot::open(&label, it, damage).map(Box::new)
        })?;
        Ok(pool.map(|pool| FoundPool {
            partition,
            label,
            pool,
        }))
    }

    /// Lends the volume partition to `body`; `None` if there is none, or the disk has stopped answering.
    pub(crate) fn with_volumes<T>(
        &mut self,
        body: impl FnOnce(&mut dyn Device, Extent) -> T,
    ) -> Option<T> {
        let extent = self.find_volumes()?;
        self.with_device(extent, |it| body(it, extent)).ok()
    }

    #[inline(never)]
    fn find_volumes(&mut self) -> Option<Extent> {
        let mut first = [0; SECTOR_BYTES as usize];
        // As when the pool is loaded, an unreadable first sector stands for a disk without partitions.
        let _ = self.read_or_zero(Sector(0), &mut first).ok()?;
        partition::find(&first, self.sectors()).ok()
    }

    /// Lends a partition to `body`, whose result is void if the disk has stopped answering.
    fn with_device<T>(
        &mut self,
        extent: Extent,
        body: impl FnOnce(&mut dyn Device) -> T,
    ) -> Result<T, BootError> {
        let mut partition = Partition {
            io: self,
            extent,
            error: None,
        };
        let result = body(&mut partition);
        partition.error.map_or(Ok(result), Err)
    }

    /// Transfers the first `length` bytes of `buffer`.
    pub fn transfer(
        &mut self,
        operation: Operation,
        first: Sector,
        buffer: &mut DmaBuffer,
        length: usize,
    ) -> Result<IoResult, BootError> {
        self.start(operation, first, buffer, length)?;
        self.wait()
    }

    /// Starts that transfer, for a caller that [polls](Self::poll).
    pub(crate) fn start(
        &mut self,
        operation: Operation,
        first: Sector,
        buffer: &mut DmaBuffer,
        length: usize,
    ) -> Result<(), BootError> {
        let data = [buffer.segment(0, length)];
        if operation == Operation::Write {
            self.written_bytes += length as u64;
        }
        submit(self.driver, BoardIo::Journal.tag(), operation, first, &data)
            .map_err(|_| BootError::Refused)?;
        self.driver.kick();
        Ok(())
    }

    /// Makes everything durable that was ever written.
    pub fn flush(&mut self) -> Result<IoResult, BootError> {
        match self.driver.flush(BoardIo::Journal.tag()) {
            Ok(Flush::Needless) => {
                self.has_write_cache = false;
                Ok(Ok(()))
            }
            Ok(Flush::Underway) => {
                self.driver.kick();
                self.wait()
            }
            Err(_) => Err(BootError::Flush),
        }
    }

    /// Reads one sector; `None` on any failure.
    pub fn read_sector(&mut self, at: Sector) -> Option<FirstSector> {
        let mut sector = [0; SECTOR_BYTES as usize];
        self.read_or_zero(at, &mut sector).ok()?.ok()?;
        Some(sector)
    }

    fn wait(&mut self) -> Result<IoResult, BootError> {
        let deadline = time::after_us(HANG_TIMEOUT_US);
        loop {
            (self.hooks.while_blocked)();
            match self.poll(deadline)? {
                Some(result) => return Ok(result),
                None => cores::relax(),
            }
        }
    }

    /// Takes the completion of the only request, if it has come.
    pub(crate) fn poll(&mut self, deadline: time::Ticks) -> Result<Option<IoResult>, BootError> {
        let mut completed = None;
        self.driver
            .completions(1, |_, result| completed = Some(result))
            .map_err(|_| BootError::Broken)?;
        match completed {
            None if time::now() > deadline => Err(BootError::Timeout),
            _ => Ok(completed),
        }
    }

    /// Fills `bytes` from the disk, or with zeros if the read fails.
    pub(crate) fn read_or_zero(
        &mut self,
        first: Sector,
        bytes: &mut [u8],
    ) -> Result<IoResult, BootError> {
        let mut buffer = DmaBuffer::new(bytes.len() as u32).ok_or(BootError::NoMemory)?;
        let result = self.transfer(Operation::Read, first, &mut buffer, bytes.len())?;
        match result {
            Ok(()) => bytes.copy_from_slice(buffer.bytes(bytes.len())),
            Err(_) => bytes.fill(0),
        }
        buffer.free();
        Ok(result)
    }

    pub(crate) fn write(&mut self, first: Sector, bytes: &[u8]) -> Result<IoResult, BootError> {
        let mut buffer = DmaBuffer::new(bytes.len() as u32).ok_or(BootError::NoMemory)?;
        buffer.bytes(bytes.len()).copy_from_slice(bytes);
        let result = self.transfer(Operation::Write, first, &mut buffer, bytes.len())?;
        buffer.free();
        Ok(result)
    }
}
