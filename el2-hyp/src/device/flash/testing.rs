//! A flash on the heap, with a disk that has a write cache. Tests and the fuzzer share it.

use alloc::vec;
use alloc::vec::Vec;

use super::{Bank, Flash, FlashState, PAGES, Volume};
use crate::addr::Pa;
use crate::device::virtio::block::disk::{BoardDisk, DmaSegment, Flushed, Operation, Refused, Tag};
use crate::machine::VARIABLES_BYTES;
use crate::record::units::Units;
use crate::record::{Decoder, Encoder, MAX_SECTION};
use crate::volume::{Extent, SECTOR_BYTES, Sector};

const BYTES: usize = VARIABLES_BYTES as usize;
/// Where the volume lies on the disk.
const FIRST: Sector = Sector(4096);

enum Request {
    Transfer(Operation, Sector, DmaSegment),
    Flush,
}

/// One volume. It panics at a request beyond its ends, and at a second one in flight.
struct Disk {
    cached: Vec<u8>,
    request: Option<Request>,
    is_full: bool,
}

impl BoardDisk for Disk {
    fn room(&mut self) -> usize {
        usize::from(!self.is_full)
    }

    fn submit(
        &mut self,
        _: Tag,
        operation: Operation,
        first: Sector,
        segments: &[DmaSegment],
    ) -> Result<(), Refused> {
        assert!(
            !self.is_full
                && self
                    .request
                    .replace(Request::Transfer(operation, first, segments[0]))
                    .is_none()
        );
        Ok(())
    }

    fn flush(&mut self, _: Tag) -> Result<Flushed, Refused> {
        assert!(!self.is_full && self.request.replace(Request::Flush).is_none());
        Ok(Flushed::Underway)
    }
}

/// A flash with its memory and its disk.
pub struct Rig {
    /// The device.
    pub flash: Flash,
    /// What the volume holds after a power cut.
    pub durable: Vec<u8>,
    disk: Disk,
    memory: Vec<u32>,
}

impl Rig {
    /// A flash after a reset, on a volume with these contents.
    pub fn new(durable: Vec<u8>) -> Self {
        let mut memory = vec![0_u32; BYTES / 4];
        // SAFETY: the vector has that size, and is dropped after the flash.
        let bank = unsafe { Bank::new(Pa(memory.as_mut_ptr() as u64)) };
        let mut flash = Flash::new(
            bank,
            Extent::new(FIRST, VARIABLES_BYTES / SECTOR_BYTES).and_then(Volume::new),
        );
        flash.reset();
        let disk = Disk {
            cached: durable.clone(),
            request: None,
            is_full: false,
        };
        Self {
            flash,
            durable,
            disk,
            memory,
        }
    }

    /// The bank, as a guest reads it.
    pub fn contents(&self) -> &[u8] {
        // SAFETY: the vector has that size, and the flash cannot change it while `self` is borrowed.
        unsafe { core::slice::from_raw_parts(self.memory.as_ptr().cast(), BYTES) }
    }

    /// Makes the disk report that it has no room, or that it has.
    pub fn set_full(&mut self, is_full: bool) {
        self.disk.is_full = is_full;
    }

    /// See [`Flash::poll`].
    pub fn poll(&mut self) -> core::task::Poll<Result<(), super::Unreadable>> {
        self.flash.poll(&mut self.disk)
    }

    /// Executes or fails the request in flight, if there is one.
    pub fn complete(&mut self, succeeds: bool) {
        match self.disk.request.take().filter(|_| succeeds) {
            Some(Request::Transfer(operation, first, segment)) => {
                let (offset, length) = (
                    ((first.0 - FIRST.0) * SECTOR_BYTES) as usize,
                    segment.bytes as usize,
                );
                assert_eq!(
                    segment.address.0,
                    self.memory.as_ptr() as u64 + offset as u64
                );
                let sectors = &mut self.disk.cached[offset..offset + length];
                // SAFETY: the two lines above have shown that the segment lies in `memory`.
                let pages = unsafe {
                    core::slice::from_raw_parts_mut(segment.address.0 as *mut u8, length)
                };
                match operation {
                    Operation::Read => pages.copy_from_slice(sectors),
                    Operation::Write => sectors.copy_from_slice(pages),
                }
            }
            Some(Request::Flush) => self.durable.copy_from_slice(&self.disk.cached),
            None => {}
        }
        self.flash.complete(succeeds);
    }

    /// Takes a checkpoint. The standby's volume gets only what is durable. Returns the bytes that the pages took.
    pub fn checkpoint(&mut self, standby: &mut Self) -> usize {
        let (buffer, mut sent) = (&mut vec![0; MAX_SECTION], 0);
        let mut next = self.flash.next_unsent(0);
        while let Some(page) = next {
            let mut to = Encoder::new(buffer);
            next = self.flash.write_pages(page, &mut to);
            let length = to.finish().expect("it fits");
            let units = Units::read(&buffer[..length], PAGES.into());
            units
                .and_then(|it| standby.flash.put_pages(it))
                .expect("valid pages");
            sent += length;
        }
        self.flash.state().to_record(&mut Encoder::new(buffer));
        standby
            .flash
            .adopt(FlashState::from_record(&mut Decoder::new(buffer)).expect("a valid state"));
        standby.durable.copy_from_slice(&self.durable);
        standby.disk.cached.copy_from_slice(&self.durable);
        sent
    }
}
