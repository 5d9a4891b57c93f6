//! Blocking I/O for the time before guests run, and with it the opening and repair of the pool.
//!
//! There are two levels of failure. A failed [`IoResult`] means that the disk answered, and can be asked again. After
//! a [`BootError`] it may still have the request, so the buffer is leaked and the caller gives up.

mod growth;
mod source;

use alloc::boxed::Box;
use core::fmt;

use cluster_proto::service::damage::Subject;
use cluster_proto::service::datasets::PoolGrowth;
use disk_layout::checksum;
use disk_layout::partition::{self, FirstSector, PartitionError};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use platform::disk::{Flush, Operation};
use storage::dataset_info::Role;
use storage::label::{MIN_DISK_BYTES, PoolLabel, has_signature, has_unknown_format};
use storage::relocation::Redirect;
use storage::{Device, DiskError, Pool};

use super::buffer::DmaBuffer;
use super::pool_boot;
use super::queue::submit;
use super::tags::BoardIo;
use super::{DiskDriver, DiskHooks, HANG_TIMEOUT_US, IoResult};
use crate::{alert, conversion, cores, info, time};
use growth::FoundPool;
pub use source::{BootPartition, BootSource};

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
    /// The first sector, which may be a partition table, cannot be read.
    FirstSector,
    /// There is no partition for volumes.
    Partition(PartitionError),
    /// The disk is missing, read-only or not initialised for volumes.
    NoJournalArea,
    /// A new pool could not be written.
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
            Self::FirstSector => "its first sector cannot be read",
            Self::Partition(error) => error.text(),
            Self::Unwritable => "it cannot be written",
            Self::NoJournalArea => "the disk has no journal area",
        })
    }
}

/// What a board has found on its disk. It writes to the volume partition only if that has a [`Pool`](Self::Pool).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    /// Nothing of Hearth's. It may hold somebody else's data.
    Blank,
    /// A pool, which is open.
    Pool,
    /// Extents that were not converted, because the boot is a trial or they cannot be converted in place.
    Extents,
    /// Something that could not be read or opened.
    Damaged,
    /// A label or superblock of a newer release.
    UnknownFormat,
}

/// What opening a disk needs to know about this boot.
#[derive(Default)]
pub struct BootContext {
    /// After a trial, the previous image must find the disk as it has left it.
    pub source: BootSource,
    /// The pool is to take all of the disk, without a request for that.
    pub must_grow: bool,
}

/// What a disk held at boot.
pub struct DiskContents {
    pub(super) state: DiskState,
    /// The volume partition in absolute sectors, if it has a pool.
    pub(super) partition: Option<Extent>,
    /// The board boots from this disk, and has its volumes on another.
    pub(super) is_boot_card: bool,
    pool: Option<Box<Pool>>,
    /// Where that partition has the journal's areas.
    pub(super) journal_start: [Sector; 2],
    pub(super) growth: PoolGrowth,
    /// What repairs and conversions have written while this was loaded.
    pub(super) written_bytes: u64,
}

/// Why no pool was opened.
enum Unopened {
    /// The disk holds something else. That has been logged.
    Holds(DiskState),
    Failed(BootError),
}

impl From<BootError> for Unopened {
    fn from(error: BootError) -> Self {
        Self::Failed(error)
    }
}

impl DiskContents {
    /// Opens the pool, after formatting a new card or converting an earlier format. Repairs what it can, and logs the
    /// outcome.
    // Not inlined, so that its buffers have left the stack when the `BoardDisk` is built.
    #[inline(never)]
    pub fn load(driver: &mut impl DiskDriver, hooks: DiskHooks, boot: &BootContext) -> Self {
        let (mut io, mut contents) = (BlockingIo::new(driver, hooks), Self::none(false));
        match io.open_volumes(boot) {
            Ok(found) => contents.keep_pool(&mut io, found),
            Err(Unopened::Holds(state)) => contents.state = state,
            Err(Unopened::Failed(error @ BootError::FirstSector)) => {
                alert!(
                    DiskErrors,
                    "disk: no volumes: {error} (`hearth volume check DISK`)"
                );
                hooks.damage.metadata_damaged(Subject::Table);
                contents.state = DiskState::Damaged;
            }
            Err(Unopened::Failed(error)) => {
                info!("disk: {} MiB, no volumes: {error}", io.mib());
                let has_no_partition = matches!(
                    error,
                    BootError::Partition(PartitionError::NoPartition | PartitionError::Small)
                );
                if !has_no_partition {
                    contents.state = DiskState::Damaged;
                }
            }
        }
        if contents.state == DiskState::UnknownFormat {
            alert!(
                Disk,
                "disk: a newer release has written it, so it is left as it is. Install that release again with \
                 `hearth upgrade` or `hearth flash --update`"
            );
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
            state: DiskState::Blank,
            partition: None,
            is_boot_card,
            pool: None,
            journal_start: [Sector(0); 2],
            growth: PoolGrowth::default(),
            written_bytes: 0,
        }
    }

    /// What was found.
    pub fn state(&self) -> DiskState {
        self.state
    }

    /// Takes the pool, if the disk has one, with the absolute sector of its offset 0.
    pub fn take_pool(&mut self) -> Option<(Pool, Sector)> {
        Some((*self.pool.take()?, self.partition?.first()))
    }

    fn keep_pool(&mut self, io: &mut BlockingIo<'_, impl DiskDriver>, found: FoundPool) {
        let datasets = found.pool.datasets();
        let volumes = datasets
            .filter(|it| matches!(it.role(), Some(Role::Volume(_))))
            .count();
        info!("disk: {} MiB, {volumes} volumes in a pool", io.mib());
        self.state = DiskState::Pool;
        self.growth = io.describe_growth(&found.label);
        self.journal_start = (found.label.journal_offsets()).map(|it| Sector(it / SECTOR_BYTES));
        self.partition = Some(found.partition);
        self.pool = Some(found.pool);
    }
}

impl<D: DiskDriver> BlockingIo<'_, D> {
    fn open_volumes(&mut self, boot: &BootContext) -> Result<FoundPool, Unopened> {
        let mut partition = self.find_volumes()?;
        let with_heap = |label: PoolLabel| {
            (Some(label).filter(pool_boot::grow_heap)).ok_or(Unopened::Holds(DiskState::Damaged))
        };
        let label = match self.find_label(partition)? {
            Some(label) if label.is_blank() => {
                partition = self.claim_new_card(partition, &label)?;
                with_heap(self.format_new_card(partition)?)?
            }
            Some(label) => with_heap(label)?,
            None => self.convert_or_classify(partition, boot)?,
        };
        // Nothing is written to a disk whose pool does not open: its label may be a leftover among other people's data.
        let found = self.open_pool(partition, label)?;
        self.grow_on_request(found, boot.must_grow)
    }

    #[cold]
    fn format_new_card(&mut self, partition: Extent) -> Result<PoolLabel, Unopened> {
        let label = self.with_device(partition, |it| pool_boot::format(it, partition))?;
        label.ok_or_else(|| report_blank(partition, &BootError::Unwritable))
    }

    /// Finds out what a partition without a label holds. Returns a label if that has been converted to a pool.
    #[cold]
    #[inline(never)]
    fn convert_or_classify(
        &mut self,
        partition: Extent,
        boot: &BootContext,
    ) -> Result<PoolLabel, Unopened> {
        let converted = self.with_device(partition, |device| {
            if has_unknown_format(device, checksum) {
                Err(DiskState::UnknownFormat)
            } else if has_signature(device) == Ok(false) {
                Err(DiskState::Blank)
            } else {
                conversion::convert_disk(device, partition, boot)
            }
        })?;
        converted.map_err(|state| match state {
            DiskState::Blank => report_blank(partition, &"it has no pool (`hearth volume init` makes one)"),
            DiskState::Damaged => {
                alert!(
                    DiskErrors,
                    "disk: no volumes: its label is damaged or cannot be read (`hearth volume check DISK`)"
                );
                self.hooks.damage.metadata_damaged(Subject::Table);
                Unopened::Holds(state)
            }
            _ => Unopened::Holds(state),
        })
    }
}

/// Says why a blank partition has no volumes: its size, or else this `reason`.
fn report_blank(partition: Extent, reason: &dyn fmt::Display) -> Unopened {
    let (mib, needed) = (partition.sectors() / SECTORS_PER_MIB, MIN_DISK_BYTES >> 20);
    if mib < needed {
        alert!(
            Disk,
            "disk: it has {mib} MiB for volumes, and a pool needs {needed}. Use a larger disk"
        );
    } else {
        info!("disk: {mib} MiB, no volumes: {reason}");
    }
    Unopened::Holds(DiskState::Blank)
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
    fn open_pool(&mut self, partition: Extent, label: PoolLabel) -> Result<FoundPool, Unopened> {
        let damage = self.hooks.damage;
        // This shows whether the disk has a write cache. If it fails, so will the pool's own flush.
        let _ = self.with_device(partition, |it| it.flush())?;
        let pool = self.with_device(partition, |it| {
            pool_boot::open(&label, it, damage).map(Box::new)
        })?;
        let pool = pool.map_err(Unopened::Holds)?;
        Ok(FoundPool {
            partition,
            label,
            pool,
        })
    }

    /// Lends the volume partition to `body`; `None` if it is missing or unknown, or the disk has stopped answering.
    pub(crate) fn with_volumes<T>(
        &mut self,
        body: impl FnOnce(&mut dyn Device, Extent) -> T,
    ) -> Option<T> {
        let extent = self.find_volumes().ok()?;
        self.with_device(extent, |it| body(it, extent)).ok()
    }

    #[inline(never)]
    fn find_volumes(&mut self) -> Result<Extent, BootError> {
        let mut first = [0; SECTOR_BYTES as usize];
        let is_readable = self.read_or_zero(Sector(0), &mut first)?.is_ok();
        let extent = partition::find(&first, self.sectors()).map_err(BootError::Partition)?;
        // An unreadable first sector may be a partition table. Only a label or a redirect proves that it is not.
        let starts_here = |device: &mut dyn Device| {
            PoolLabel::find(device, checksum).is_some()
                || Redirect::find(device, checksum).is_some()
        };
        let is_known = is_readable || self.with_device(extent, |it| starts_here(it))?;
        is_known.then_some(extent).ok_or(BootError::FirstSector)
    }

    /// Lends a partition to `body`, whose result is void if the disk has stopped answering.
    pub(crate) fn with_device<T>(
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
