//! The disk before there are guests: whoever asks waits.

use cluster_proto::service::damage::Subject;
use el2_hyp::addr::{PAGE_SIZE, Pa};
use el2_hyp::arch::timer;
use el2_hyp::volume::metadata::{self, MetadataTable, REGION_BYTES};
use el2_hyp::volume::partition::FirstSector;
use el2_hyp::volume::table::{COPY_BYTES, Condition, Copies, Table, TableError};
use el2_hyp::volume::{SECTOR_BYTES, Sector, partition};
use platform::disk::any::AnyDisk;
use platform::disk::{Disk, Flush, Operation, Segment};

use super::{DmaBuffer, JOURNAL};
use crate::{damage, memory, power, smp, warn};

/// How long the disk may take for one answer, milliseconds. The SD driver gives a bad sector three tries of up to 5 s.
const TIMEOUT_MS: u64 = 20_000;

/// Frames to read to at boot. They go back when this is dropped, unless the disk may still write there.
struct Frames {
    at: Pa,
    pages: usize,
    is_lent: bool,
}

impl Frames {
    /// Room for so many bytes.
    fn new(bytes: usize) -> Result<Self, &'static str> {
        let pages = (bytes as u64).div_ceil(PAGE_SIZE) as usize;
        let pages = pages.next_power_of_two();
        Ok(Self {
            at: memory::allocate(pages).ok_or("no memory to read them")?,
            pages,
            is_lent: false,
        })
    }

    /// Reads what stands at a sector, while nobody else uses the disk.
    fn read(
        &mut self,
        device: &mut AnyDisk,
        first: Sector,
        bytes: &mut [u8],
    ) -> Result<(), &'static str> {
        assert!(bytes.len() as u64 <= self.pages as u64 * PAGE_SIZE);
        let piece = Segment {
            address: self.at.0,
            bytes: bytes.len() as u32,
        };
        self.is_lent = true;
        let is_read = read_now(device, first, piece)?;
        self.is_lent = false;
        if !is_read {
            return Err("it cannot be read");
        }
        // SAFETY: the frames are ours and as long, and the disk is done with them.
        let read = unsafe { core::slice::from_raw_parts(self.at.0 as *const u8, bytes.len()) };
        bytes.copy_from_slice(read);
        Ok(())
    }

    /// Like [`read`](Self::read), but sectors that the disk fails to read come back as zeros. Returns whether
    /// they could be read.
    fn read_or_zeros(
        &mut self,
        device: &mut AnyDisk,
        first: Sector,
        bytes: &mut [u8],
    ) -> Result<bool, &'static str> {
        match self.read(device, first, bytes) {
            // The disk has answered, so it can be asked again.
            Err(_) if !self.is_lent => {
                bytes.fill(0);
                Ok(false)
            }
            other => other.map(|()| true),
        }
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        if !self.is_lent {
            memory::free(self.at, self.pages);
        }
    }
}

/// Reads a sector, while nobody else uses the disk.
pub fn read_sector(device: &mut AnyDisk, at: Sector) -> Option<FirstSector> {
    let mut sector = [0; SECTOR_BYTES as usize];
    let mut frames = Frames::new(sector.len()).ok()?;
    frames.read(device, at, &mut sector).ok()?;
    Some(sector)
}

/// Finds the place for volumes, reads its table, and makes both copies the same, while nobody else uses the disk.
///
/// The table is `None` if it may be outdated. The place is still this board's then, and so is the journal.
pub fn read_table(device: &mut AnyDisk) -> Result<(Sector, Option<Table>), &'static str> {
    let mut frames = Frames::new(COPY_BYTES)?;
    let sectors = device.sectors().0;
    let mut first = [0; SECTOR_BYTES as usize];
    // Without partitions this sector is part of the first copy, and the second may serve.
    let mut is_readable = frames.read_or_zeros(device, Sector(0), &mut first)?;
    let place = partition::find(&first, sectors).map_err(|why| why.text())?;
    let mut copies = Copies::default();
    for (start, bytes) in copies.each_mut() {
        is_readable &= frames.read_or_zeros(device, Sector(place.first().0 + start.0), bytes)?;
    }
    let (mut table, condition) = Table::inspect(&copies, place.sectors()).map_err(|error| {
        if error != TableError::None || !is_readable {
            damage::metadata_damaged(Subject::Table, false);
        }
        "its table is not readable, or it has none (hearth volume init makes one)"
    })?;
    if condition == Condition::MaybeOutdated {
        damage::metadata_damaged(Subject::Table, false);
        return Ok((place.first(), None));
    }
    if condition != Condition::Paired {
        let is_writable = !device.is_read_only();
        let is_repaired = is_writable && write_pair(device, place.first(), &mut table)?;
        if condition == Condition::OneDamaged || is_writable && !is_repaired {
            let outcome = if is_repaired { "is" } else { "cannot be" };
            warn!("disk: one copy of its table was damaged, and {outcome} repaired");
            damage::metadata_damaged(Subject::TableCopy, is_repaired);
        }
    }
    Ok((place.first(), Some(table)))
}

/// Writes both copies of a table. The second is touched only when the first reads back right: it may be the only good
/// one.
///
/// Returns whether that went well. It is an error if the disk does not answer: it may still have the request.
fn write_pair(
    device: &mut AnyDisk,
    start: Sector,
    table: &mut Table,
) -> Result<bool, &'static str> {
    let mut frames = Frames::new(COPY_BYTES)?;
    let mut read_back = alloc::vec![0; COPY_BYTES];
    // After a failure the next change has to start with the same copy again.
    let mut next = table.clone();
    for copy in next.commit_pair() {
        let at = Sector(start.0 + copy.start.0);
        let mut buffer = DmaBuffer::new(COPY_BYTES as u32).ok_or("no memory to write it")?;
        buffer.bytes(COPY_BYTES).copy_from_slice(&*copy.bytes);
        // A disk that does not answer keeps the buffer.
        let is_written = transfer_now(device, Operation::Write, at, buffer.segment(0, COPY_BYTES))?;
        buffer.free();
        let flush = device.flush(JOURNAL).map_err(|_| "it cannot be flushed")?;
        let is_flushed = matches!(flush, Flush::Needless) || wait(device)?;
        frames.read_or_zeros(device, at, &mut read_back)?;
        if !is_written || !is_flushed || read_back != *copy.bytes {
            return Ok(false);
        }
    }
    *table = next;
    Ok(true)
}

/// Reads what it says of its replicated volumes, while nobody else uses the disk.
pub fn read_marks(device: &mut AnyDisk, start: Sector) -> Result<MetadataTable, &'static str> {
    let mut frames = Frames::new(REGION_BYTES)?;
    let mut places = [const { [0; REGION_BYTES] }; 2];
    for (place, first) in places.iter_mut().zip(metadata::START) {
        let first = start.0 + first.0;
        if frames.read_or_zeros(device, Sector(first), place)? {
            continue;
        }
        // A power cut can leave the sector that was being written unreadable. The mark's other sector serves then.
        for (sector, at) in place.chunks_mut(SECTOR_BYTES as usize).zip(first..) {
            frames.read_or_zeros(device, Sector(at), sector)?;
        }
    }
    Ok(MetadataTable::read([&places[0], &places[1]]))
}

/// Reads and waits. A disk that does not answer keeps its memory for ever.
pub fn read_now(device: &mut AnyDisk, first: Sector, to: Segment) -> Result<bool, &'static str> {
    transfer_now(device, Operation::Read, first, to)
}

/// Reads or writes, and waits. Returns whether it went well.
fn transfer_now(
    device: &mut AnyDisk,
    operation: Operation,
    first: Sector,
    piece: Segment,
) -> Result<bool, &'static str> {
    let first = platform::disk::Sector(first.0);
    // SAFETY: the memory was taken for this; nobody refers to it until the disk is done.
    unsafe { device.submit(JOURNAL, operation, first, &[piece]) }
        .map_err(|_| "it cannot be read")?;
    wait(device)
}

/// Waits for the disk's only request. Returns whether it went well.
pub fn wait(device: &mut AnyDisk) -> Result<bool, &'static str> {
    device.kick();
    let deadline = timer::now() + timer::ticks(TIMEOUT_MS * 1000);
    let mut result = None;
    while result.is_none() {
        power::feed_watchdog();
        device
            .completions(1, |_, done| result = Some(done))
            .map_err(|_| "it is broken")?;
        if timer::now() > deadline {
            return Err("it does not answer");
        }
        smp::relax();
    }
    Ok(matches!(result, Some(Ok(()))))
}
