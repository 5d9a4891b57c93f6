//! The driver for an emulated board's own disk, a virtio block device (VIRTIO 1.2, section 5.2).
//!
//! Each request takes one indirect descriptor in the virtqueue. That points into a `Slot`, which holds the header, the
//! status byte, and a descriptor table that chains header, data and status.

use core::array;
use core::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};

use heapless::Vec;

use super::{
    Disk, Failure, Fault, Flush, Interrupts, MAX_SEGMENTS, Operation, SECTOR_BYTES, Sector,
    Segment, SubmitError, Tag,
};
use crate::dma::{self, Memory, PAGE_BYTES, Page, Shared};
use crate::mmio::Mmio;
use crate::virtio::queue::{self, Access, Descriptor, Head, Queue, Rings};
use crate::virtio::{self, Device, Kind, OpenError, Opening, Registers, feature, register};

/// The queue depth.
pub const SLOTS: usize = 64;

const QUEUE: u16 = 0;

/// Features by bit (section 5.2.3).
const SEG_MAX: u64 = 1 << 2;
const RO: u64 = 1 << 5;
const FLUSH: u64 = 1 << 9;
const DISCARD: u64 = 1 << 13;

/// The configuration's fields (section 5.2.4).
const CONFIG_CAPACITY: usize = register::CONFIG;
const CONFIG_SEG_MAX: usize = register::CONFIG + 12;
const CONFIG_MAX_DISCARD_SECTORS: usize = register::CONFIG + 36;

/// Request types (section 5.2.6).
const TYPE_IN: u32 = 0;
const TYPE_OUT: u32 = 1;
const TYPE_FLUSH: u32 = 4;
const TYPE_DISCARD: u32 = 11;
/// Status values. No device writes `STATUS_NONE`, so a status that was left untouched counts as a failure.
const STATUS_OK: u8 = 0;
const STATUS_UNSUPPORTED: u8 = 2;
const STATUS_NONE: u8 = 0xff;

/// The descriptors of one request: the header, the data segments and the status.
const TABLE: usize = MAX_SEGMENTS + 2;

/// `struct virtio_blk_req` without its data, and the request's indirect descriptor table.
#[repr(C, align(64))]
struct Slot {
    table: [Descriptor; TABLE],
    kind: AtomicU32,
    reserved: AtomicU32,
    sector: AtomicU64,
    status: AtomicU8,
    /// The data of a discard: the first sector, then the count with the flags above it.
    range: [AtomicU64; 2],
}

// SAFETY: all fields are atomics, so the device may change them at any time.
unsafe impl Shared for Slot {}

const HEADER_BYTES: u32 = 16;

/// The pages of DMA memory that the driver needs.
pub const PAGES: usize =
    (size_of::<Rings<SLOTS>>() + size_of::<[Slot; SLOTS]>()).div_ceil(PAGE_BYTES) + 1;

/// A virtio disk.
pub struct VirtioDisk<R = Mmio> {
    registers: R,
    queue: Queue<SLOTS>,
    slots: &'static [Slot; SLOTS],
    tags: [Tag; SLOTS],
    free: Vec<Head, SLOTS>,
    sectors: Sector,
    most_segments: usize,
    /// Zero if the device cannot discard.
    max_discard_sectors: u32,
    read_only: bool,
    flushes: bool,
    fault: Option<Fault>,
}

/// Initialises the device, with [`PAGES`] pages of DMA memory. The completion interrupt starts enabled.
///
/// # Errors
/// [`OpenError`]. The device is then inactive, and never touches the memory.
pub fn open<R: Registers>(
    device: Device<R>,
    pages: &'static mut [Page],
) -> Result<VirtioDisk<R>, OpenError> {
    let mut memory = Memory::new(pages);
    let wanted = SEG_MAX | RO | FLUSH | DISCARD | feature::EVENT_INDEX;
    let opening = device.begin(Kind::Block, feature::INDIRECT, wanted)?;
    let (sectors, most_segments) = geometry(&opening)?;
    let (read_only, flushes) = (opening.has(RO), opening.has(FLUSH));
    let max_discard_sectors = match opening.has(DISCARD) && !read_only {
        true => opening.configuration(|registers| registers.read(CONFIG_MAX_DISCARD_SECTORS))?,
        false => 0,
    };
    let (queue, heads) = opening.queue(QUEUE, memory.allocate()?)?;
    let slots = memory.allocate()?;
    Ok(VirtioDisk {
        registers: opening.finish(),
        queue,
        slots,
        tags: [Tag(0); SLOTS],
        free: Vec::from_array(heads),
        sectors,
        most_segments,
        max_discard_sectors,
        read_only,
        flushes,
        fault: None,
    })
}

/// Reads the capacity and the most segments of a request.
fn geometry<R: Registers>(opening: &Opening<R>) -> Result<(Sector, usize), OpenError> {
    let sectors = opening.configuration(|registers| {
        let [low, high] = array::from_fn(|n| u64::from(registers.read(CONFIG_CAPACITY + 4 * n)));
        low | high << 32
    })?;
    if sectors.checked_mul(SECTOR_BYTES).is_none() {
        return Err(OpenError::Configuration);
    }
    // Section 5.2.4 names no default. Like Linux, assume one segment.
    let most = if opening.has(SEG_MAX) {
        opening.configuration(|registers| registers.read(CONFIG_SEG_MAX))?
    } else {
        1
    };
    Ok((Sector(sectors), (most as usize).clamp(1, MAX_SEGMENTS)))
}

impl<R: Registers> VirtioDisk<R> {
    /// Validates `data` and returns its length in sectors.
    #[inline(always)]
    fn measure(&self, data: &[Segment]) -> Result<u64, SubmitError> {
        if data.is_empty() || data.len() > self.most_segments {
            return Err(SubmitError::Shape);
        }
        let mut bytes = 0u64;
        for segment in data {
            if segment.bytes == 0 {
                return Err(SubmitError::Shape);
            }
            // `MAX_SEGMENTS` lengths of 32 bits cannot overflow.
            bytes += u64::from(segment.bytes);
        }
        if bytes.is_multiple_of(SECTOR_BYTES) {
            Ok(bytes / SECTOR_BYTES)
        } else {
            Err(SubmitError::Shape)
        }
    }

    #[inline(always)]
    fn check_range(&self, first: Sector, count: u64) -> Result<(), SubmitError> {
        match first.0.checked_add(count) {
            Some(end) if end <= self.sectors.0 => Ok(()),
            _ => Err(SubmitError::Beyond),
        }
    }

    /// Builds a request in a free slot and adds it to the available ring.
    #[inline(always)]
    fn put(
        &mut self,
        tag: Tag,
        kind: u32,
        first: Sector,
        data: &[Segment],
        access: Access,
    ) -> Result<(), SubmitError> {
        if let Some(fault) = self.fault {
            return Err(SubmitError::Broken(fault));
        }
        let head = self.free.pop().ok_or(SubmitError::Full)?;
        let index = head.index() & (SLOTS - 1);
        let slot = &self.slots[index];
        self.tags[index] = tag;
        slot.kind.store(kind.to_le(), Relaxed);
        slot.sector.store(first.0.to_le(), Relaxed);
        slot.status.store(STATUS_NONE, Relaxed);
        let header = (&raw const slot.kind) as u64;
        slot.table[0].set(header, HEADER_BYTES, Access::DeviceReads, Some(1));
        let mut last = 1;
        for (descriptor, segment) in slot.table[1..].iter().zip(data) {
            last += 1;
            descriptor.set(segment.address, segment.bytes, access, Some(last));
        }
        let status = (&raw const slot.status) as u64;
        slot.table[usize::from(last)].set(status, 1, Access::DeviceWrites, None);
        self.queue
            .descriptor(&head)
            .set_table(dma::address(&slot.table), u32::from(last) + 1);
        self.queue.offer(head);
        Ok(())
    }

    fn complete(
        &mut self,
        budget: usize,
        done: &mut impl FnMut(Tag, Result<(), Failure>),
    ) -> Result<usize, queue::Fault> {
        let count = usize::from(self.queue.ready()?).min(budget);
        for _ in 0..count {
            let (head, _) = self.queue.take()?;
            let index = head.index() & (SLOTS - 1);
            let outcome = match self.slots[index].status.load(Relaxed) {
                STATUS_OK => Ok(()),
                STATUS_UNSUPPORTED => Err(Failure::Unsupported),
                _ => Err(Failure::Medium),
            };
            // The free list can hold every head.
            let _ = self.free.push(head);
            done(self.tags[index], outcome);
        }
        Ok(count)
    }

    /// Records a violation of the virtqueue rules, and resets the device so that it stops accessing memory.
    fn give_up_on_fault<T>(&mut self, outcome: Result<T, queue::Fault>) -> Result<T, Fault> {
        outcome.map_err(|fault| {
            virtio::reset(&self.registers);
            *self.fault.insert(fault.into())
        })
    }
}

impl<R: Registers> Disk for VirtioDisk<R> {
    fn sectors(&self) -> Sector {
        self.sectors
    }

    fn is_read_only(&self) -> bool {
        self.read_only
    }

    fn most_segments(&self) -> usize {
        self.most_segments
    }

    fn room(&self) -> usize {
        self.free.len()
    }

    #[inline(always)]
    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        self.check_range(first, self.measure(data)?)?;
        match operation {
            Operation::Read => self.put(tag, TYPE_IN, first, data, Access::DeviceWrites),
            Operation::Write if self.read_only => Err(SubmitError::ReadOnly),
            Operation::Write => self.put(tag, TYPE_OUT, first, data, Access::DeviceReads),
        }
    }

    fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError> {
        if !self.flushes {
            return Ok(Flush::Needless);
        }
        self.put(tag, TYPE_FLUSH, Sector(0), &[], Access::DeviceReads)?;
        Ok(Flush::Underway)
    }

    fn can_discard(&self) -> bool {
        self.max_discard_sectors > 0
    }

    fn discard(&mut self, tag: Tag, first: Sector, count: u32) -> Result<(), SubmitError> {
        if !(1..=self.max_discard_sectors).contains(&count) {
            return Err(SubmitError::Shape);
        }
        self.check_range(first, count.into())?;
        // This is the slot that `put` takes.
        let head = self.free.last().ok_or(SubmitError::Full)?;
        let range = &self.slots[head.index() & (SLOTS - 1)].range;
        range[0].store(first.0.to_le(), Relaxed);
        range[1].store(u64::from(count).to_le(), Relaxed);
        let data = Segment {
            address: range.as_ptr() as u64,
            bytes: size_of_val(range) as u32,
        };
        self.put(tag, TYPE_DISCARD, Sector(0), &[data], Access::DeviceReads)
    }

    fn kick(&mut self) {
        if self.queue.publish() {
            virtio::notify(&self.registers, QUEUE);
        }
    }

    fn completions(
        &mut self,
        budget: usize,
        mut done: impl FnMut(Tag, Result<(), Failure>),
    ) -> Result<usize, Fault> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        let outcome = self.complete(budget, &mut done);
        self.give_up_on_fault(outcome)
    }

    fn listen(&mut self) -> Result<bool, Fault> {
        if let Some(fault) = self.fault {
            return Err(fault);
        }
        let outcome = self.queue.listen(1);
        self.give_up_on_fault(outcome)
    }

    fn suppress(&mut self) {
        self.queue.suppress();
    }

    fn acknowledge_interrupt(&self) -> Interrupts {
        virtio::acknowledge(&self.registers)
    }
}
