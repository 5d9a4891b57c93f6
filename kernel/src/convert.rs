//! Takes the tool's request to convert the disk to a pool: records it on the disk, and has the board restart.
//!
//! The next boot does the work, while nothing else uses the disk. This runs on the housekeeping core.
//!
//! **Lock order.** The agent, the converter, a replica group, the disk.

use cluster_proto::service::datasets::{ConvertObstacle, DiskReport};
use cluster_proto::service::jobs::JobError;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use hearth_convert::extents::table::Table;
use hearth_convert::extents::{Plan, Request, VolumeUses};
use platform::disk::{Flush, Operation};
use storage::label::tail_offset;

use crate::disk::{BoardDisk, BoardIo, DiskDriver, DmaBuffer, IoResult, fits_in_memory};

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    Writing(DmaBuffer),
    Flushing,
}

/// The state of a request that is being recorded.
#[derive(Default)]
pub struct Converter(Mutex<Step>);

impl Converter {
    /// One without a request.
    pub const fn new() -> Self {
        Self(Mutex::new(Step::Idle))
    }

    /// Starts to record a request, unless that is in flight. The board must have no guest and no volume job.
    ///
    /// # Errors
    /// `Busy` if the disk's queue is full; otherwise the [report](describe) has the reason.
    #[cold]
    #[inline(never)]
    pub fn start(
        &self,
        disk: &BoardDisk<impl DiskDriver>,
        is_replicated: &dyn Fn(&str) -> bool,
    ) -> Result<(), JobError> {
        let mut step = self.0.lock();
        if !matches!(*step, Step::Idle) {
            return Ok(());
        }
        let table = disk.table().ok_or(JobError::NoDisk)?;
        let partition = disk.partition().ok_or(JobError::NoDisk)?;
        match check(disk, &table) {
            Ok(()) => {}
            Err(ConvertObstacle::Unwritable) => return Err(JobError::DiskFailed),
            Err(_) => return Err(JobError::NoSpace),
        }
        let mut uses = VolumeUses::default();
        for (entry, volume) in table.volumes().iter().enumerate() {
            uses.replicated |= u64::from(is_replicated(volume.name().as_str())) << entry;
        }
        let sector = Request::new(uses).encode(&table);
        let mut buffer = DmaBuffer::new(sector.len() as u32).ok_or(JobError::Busy)?;
        buffer.bytes(sector.len()).copy_from_slice(&sector);
        let at = disk.absolute(Sector(
            tail_offset(partition.sectors() * SECTOR_BYTES) / SECTOR_BYTES,
        ));
        if disk
            .transfer(
                BoardIo::Convert,
                Operation::Write,
                at,
                &mut buffer,
                sector.len(),
            )
            .is_err()
        {
            buffer.free();
            return Err(JobError::Busy);
        }
        *step = Step::Writing(buffer);
        Ok(())
    }

    /// Takes the completion of a [`BoardIo::Convert`] request. Returns true if the board must restart now.
    ///
    /// It restarts after a failure too. The request may be on the disk all the same, and must not surprise anybody at
    /// some later boot.
    #[cold]
    #[inline(never)]
    pub fn complete(&self, disk: &BoardDisk<impl DiskDriver>, result: IoResult) -> bool {
        let Step::Writing(buffer) = core::mem::replace(&mut *self.0.lock(), Step::Flushing) else {
            return true;
        };
        buffer.free();
        result.is_err() || !matches!(disk.flush(BoardIo::Convert), Ok(Flush::Underway))
    }
}

/// Adds to the report of a disk with extents what a conversion needs, and what is in its way.
#[cold]
#[inline(never)]
pub fn describe(disk: &BoardDisk<impl DiskDriver>, report: &mut DiskReport) {
    if let Some((table, partition)) = disk.table().zip(disk.partition()) {
        let failure = disk
            .conversion_has_failed()
            .then_some(ConvertObstacle::Failed);
        report.convert_obstacle = check(disk, &table).err().or(failure);
        report.convert_needs_bytes = hearth_convert::extents::needed_bytes(&table, partition);
    }
}

fn check(disk: &BoardDisk<impl DiskDriver>, table: &Table) -> Result<(), ConvertObstacle> {
    let partition = disk
        .partition()
        .filter(|_| !disk.is_read_only() && !disk.has_failed());
    let plan = Plan::new(table, partition.ok_or(ConvertObstacle::Unwritable)?)?;
    match fits_in_memory(plan.label()) {
        true => Ok(()),
        false => Err(ConvertObstacle::NoMemory),
    }
}
