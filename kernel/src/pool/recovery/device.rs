//! The disk as the recovery reads and writes it: one request at a time, through a buffer of its own.

use core::task::{Poll, ready};

use disk_layout::partition;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use platform::disk::{Flush, Operation, SubmitError};
use storage::{AsyncDevice, DiskError, MAX_OPENING_BYTES};

use crate::disk::{BoardDisk, BoardIo, DiskDriver, DmaBuffer, IoResult};

/// The request in flight. It outlives an attempt that is abandoned, since a hung disk may still use the buffer.
pub struct Transfer {
    pub buffer: Option<DmaBuffer>,
    pub result: Option<IoResult>,
}

pub struct RecoveryDevice<D: 'static> {
    disk: &'static BoardDisk<D>,
    partition: Extent,
    transfer: &'static Mutex<Transfer>,
    is_in_flight: bool,
    /// True until a flush has turned out to be needless.
    has_write_cache: bool,
}

impl<D: DiskDriver> RecoveryDevice<D> {
    /// `transfer` must have no request in flight. Returns `None` if there is no memory for its buffer.
    pub fn open(disk: &'static BoardDisk<D>, transfer: &'static Mutex<Transfer>) -> Option<Self> {
        let mut locked = transfer.lock();
        locked.result = None;
        if locked.buffer.is_none() {
            locked.buffer = Some(DmaBuffer::new(MAX_OPENING_BYTES as u32)?);
        }
        Some(Self {
            disk,
            partition: disk.partition()?,
            transfer,
            is_in_flight: false,
            has_write_cache: true,
        })
    }

    /// Finds out whether a boot would look for the pool in the same place. A card that was flashed with other
    /// partitions may still have all of the old pool, label included.
    pub fn poll_has_partition(&mut self) -> Poll<bool> {
        // Like the boot, this takes a disk whose first sector is unreadable for one without partitions.
        let mut first = [0; SECTOR_BYTES as usize];
        let _ = ready!(self.poll_read_at(Sector(0), &mut first));
        let found = partition::find(&first, self.disk.sectors());
        Poll::Ready(found.is_ok_and(|it| {
            it.first() == self.partition.first() && it.sectors() >= self.partition.sectors()
        }))
    }

    fn absolute(&self, offset: u64) -> Sector {
        Sector(self.partition.first().0 + offset / SECTOR_BYTES)
    }

    fn poll_read_at(&mut self, first: Sector, to: &mut [u8]) -> Poll<Result<(), DiskError>> {
        ready!(self.poll_transfer(first, to.len(), None))?;
        let transfer = self.transfer.lock();
        to.copy_from_slice(transfer.buffer.as_ref().ok_or(DiskError)?.read(0, to.len()));
        Poll::Ready(Ok(()))
    }

    /// Takes the result of the request in flight, or has `submit` start one.
    fn poll(
        &mut self,
        submit: &mut dyn FnMut(&mut DmaBuffer) -> Result<Flush, SubmitError>,
    ) -> Poll<Result<(), DiskError>> {
        let Transfer { buffer, result } = &mut *self.transfer.lock();
        if let Some(result) = result.take() {
            self.is_in_flight = false;
            return Poll::Ready(result.map_err(|_| DiskError));
        }
        if !self.is_in_flight {
            match submit(buffer.as_mut().ok_or(DiskError)?) {
                Ok(Flush::Underway) => self.is_in_flight = true,
                Ok(Flush::Needless) => {
                    self.has_write_cache = false;
                    return Poll::Ready(Ok(()));
                }
                Err(SubmitError::Full) => {}
                Err(_) => return Poll::Ready(Err(DiskError)),
            }
        }
        Poll::Pending
    }

    /// Reads `length` bytes into the buffer, or writes `data` if there is any.
    fn poll_transfer(
        &mut self,
        first: Sector,
        length: usize,
        data: Option<&[u8]>,
    ) -> Poll<Result<(), DiskError>> {
        let disk = self.disk;
        self.poll(&mut |buffer| {
            let operation = data.map_or(Operation::Read, |data| {
                buffer.bytes(length).copy_from_slice(data);
                Operation::Write
            });
            let submitted = disk.transfer(BoardIo::Recovery, operation, first, buffer, length);
            submitted.map(|()| Flush::Underway)
        })
    }
}

impl<D: DiskDriver> AsyncDevice for RecoveryDevice<D> {
    fn bytes(&self) -> u64 {
        self.partition.sectors() * SECTOR_BYTES
    }

    fn has_write_cache(&self) -> bool {
        self.has_write_cache
    }

    fn poll_read(&mut self, offset: u64, to: &mut [u8]) -> Poll<Result<(), DiskError>> {
        self.poll_read_at(self.absolute(offset), to)
    }

    fn poll_write(&mut self, offset: u64, data: &[u8]) -> Poll<Result<(), DiskError>> {
        self.poll_transfer(self.absolute(offset), data.len(), Some(data))
    }

    fn poll_flush(&mut self) -> Poll<Result<(), DiskError>> {
        let disk = self.disk;
        self.poll(&mut |_| disk.flush(BoardIo::Recovery))
    }
}
