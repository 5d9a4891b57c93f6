//! Parses a descriptor chain as a block request (VIRTIO 1.2, section 5.2.6). The header is read once, and the whole
//! request is validated before any of it is executed.
//!
//! A request is a device-readable header of 16 bytes, the data, and a status in the last device-writable byte. The
//! driver may split these into buffers anywhere (section 2.7.4.3), so this module counts bytes rather than buffers.

use super::super::chain::{Chain, Segment};
use super::super::queue::{Queue, QueueError};
use super::config::{Serial, Shape, feature};
use crate::addr::Ipa;
use crate::memory::{GuestMemory, OutOfRange};
use crate::volume::SECTOR_BYTES;

/// The sizes of the header, and of the single range that follows it in a discard or write-zeroes request.
const HEADER_BYTES: u32 = 16;
const RANGE_BYTES: u32 = 16;

/// The request types, VIRTIO_BLK_T_*.
mod kind {
    pub const IN: u32 = 0;
    pub const OUT: u32 = 1;
    pub const FLUSH: u32 = 4;
    pub const GET_ID: u32 = 8;
    pub const DISCARD: u32 = 11;
    pub const WRITE_ZEROES: u32 = 13;
}

/// The flag that lets a write-zeroes request deallocate its range.
const UNMAP: u32 = 1;

/// The value of a request's status byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// VIRTIO_BLK_S_OK.
    Ok = 0,
    /// VIRTIO_BLK_S_IOERR.
    Failed = 1,
    /// VIRTIO_BLK_S_UNSUPP.
    Unsupported = 2,
}

/// A range of sectors that lies within the guest's disk. It may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The first sector.
    pub first: u64,
    /// The number of sectors.
    pub sectors: u64,
}

impl Range {
    fn new(first: u64, sectors: u64, shape: &Shape) -> Result<Self, Status> {
        match first.checked_add(sectors) {
            Some(end) if end <= shape.sectors() => Ok(Self { first, sectors }),
            _ => Err(Status::Failed),
        }
    }

    /// The start in bytes.
    pub fn offset(&self) -> u64 {
        self.first * SECTOR_BYTES
    }

    /// The length in bytes.
    pub fn bytes(&self) -> u64 {
        self.sectors * SECTOR_BYTES
    }
}

/// The operation of a request. The data of a read or write has exactly the range's length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Reads into the writable bytes before the status.
    Read(Range),
    /// Writes the readable bytes after the header.
    Write(Range),
    /// Makes completed writes durable.
    Flush,
    /// Returns the serial number.
    Identify,
    /// Deallocates a range, whose contents are undefined afterwards.
    Discard(Range),
    /// Fills a range with zeros.
    WriteZeroes(Range),
    /// Cannot be executed, and completes with this status.
    Invalid(Status),
}

/// A validated request.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub command: Command,
    status_at: Ipa,
}

/// The chain has no writable byte, so not even an error can be reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl Request {
    /// The placeholder in an unused slot.
    pub const NONE: Self = Self {
        command: Command::Invalid(Status::Failed),
        status_at: Ipa(0),
    };

    /// Parses `chain` for a disk with the capacity and features in `shape`.
    #[inline]
    pub fn parse(chain: &Chain, memory: &GuestMemory, shape: &Shape) -> Result<Self, Malformed> {
        let last = chain.writable().last().ok_or(Malformed)?;
        let command = parse_command(chain, memory, shape).unwrap_or_else(Command::Invalid);
        let status_at = Ipa(last.ipa.0 + u64::from(last.length) - 1);
        Ok(Self { command, status_at })
    }

    /// Writes the status and puts the chain on the used ring. `filled` is true if all writable data was written.
    #[inline]
    pub fn complete(
        &self,
        queue: &mut Queue,
        memory: &GuestMemory,
        chain: &Chain,
        status: Status,
        filled: bool,
    ) -> Result<(), QueueError> {
        memory.write(self.status_at, &[status as u8])?;
        // The used length counts from the first writable byte (section 2.7.8.2), so a status alone does not count.
        let written = if filled { chain.writable_bytes() } else { 0 };
        queue.push(memory, chain.head(), written)
    }
}

#[inline(always)]
fn parse_command(chain: &Chain, memory: &GuestMemory, shape: &Shape) -> Result<Command, Status> {
    let header = read(chain, memory, 0).ok_or(Status::Failed)?;
    // The word between these two is reserved.
    let (kind, first) = (header as u32, (header >> 64) as u64);
    match kind {
        kind::IN => sector_range(first, chain.writable_bytes() - 1, shape).map(Command::Read),
        kind::OUT if shape.has(feature::READ_ONLY) => Err(Status::Failed),
        kind::OUT => {
            sector_range(first, chain.readable_bytes() - HEADER_BYTES, shape).map(Command::Write)
        }
        kind::FLUSH => Ok(Command::Flush),
        kind::GET_ID => Ok(Command::Identify),
        kind::DISCARD if shape.has(feature::DISCARD) => {
            let (range, flags) = range(chain, memory, shape)?;
            // Section 5.2.6.2: a discard has no flags.
            (flags == 0)
                .then_some(Command::Discard(range))
                .ok_or(Status::Unsupported)
        }
        kind::WRITE_ZEROES if shape.has(feature::WRITE_ZEROES) => {
            let (range, flags) = range(chain, memory, shape)?;
            (flags & !UNMAP == 0)
                .then_some(Command::WriteZeroes(range))
                .ok_or(Status::Unsupported)
        }
        _ => Err(Status::Unsupported),
    }
}

/// The range that `bytes` of data cover from sector `first`. They must be whole sectors.
#[inline]
fn sector_range(first: u64, bytes: u32, shape: &Shape) -> Result<Range, Status> {
    let bytes = u64::from(bytes);
    if !bytes.is_multiple_of(SECTOR_BYTES) {
        return Err(Status::Failed);
    }
    Range::new(first, bytes / SECTOR_BYTES, shape)
}

/// Reads the range and the flags of a discard or write-zeroes request.
fn range(chain: &Chain, memory: &GuestMemory, shape: &Shape) -> Result<(Range, u32), Status> {
    if chain.readable_bytes() != HEADER_BYTES + RANGE_BYTES {
        return Err(Status::Failed);
    }
    let named = read(chain, memory, HEADER_BYTES).ok_or(Status::Failed)?;
    let (first, sectors, flags) = (named as u64, (named >> 64) as u32, (named >> 96) as u32);
    if sectors > shape.max_clear_sectors() {
        return Err(Status::Failed);
    }
    Ok((Range::new(first, sectors.into(), shape)?, flags))
}

/// Reads 16 bytes at offset `skip` of the chain's readable part, as one little-endian number.
#[inline]
fn read(chain: &Chain, memory: &GuestMemory, skip: u32) -> Option<u128> {
    if let Some(first) = chain.readable().first()
        && skip == 0
        && first.length >= 16
        && let Some(header) = memory.window::<8>(first.ipa, 16)
    {
        // Fast path: real drivers put the header into one aligned buffer.
        let [low, high] = header.load_u64_pair(0).ok()?;
        return Some(u128::from(low) | u128::from(high) << 64);
    }
    let mut bytes = [0; 16];
    let mut reader = chain.reader(memory);
    reader.skip(skip as usize);
    let read = reader.read(&mut bytes).ok()?;
    (read == bytes.len()).then(|| u128::from_le_bytes(bytes))
}

/// The buffers for `length` bytes of a read's data, from byte `from`.
pub fn read_data(chain: &Chain, from: u32, length: u32) -> impl Iterator<Item = Segment> {
    subrange(chain.writable(), from, length)
}

/// The buffers for `length` bytes of a write's data, from byte `from`.
pub fn write_data(chain: &Chain, from: u32, length: u32) -> impl Iterator<Item = Segment> {
    subrange(chain.readable(), HEADER_BYTES + from, length)
}

/// Up to `length` bytes of `segments`, from byte `skip`.
#[inline]
fn subrange(segments: &[Segment], skip: u32, length: u32) -> impl Iterator<Item = Segment> {
    let (mut skip, mut left) = (skip, length);
    segments.iter().filter_map(move |segment| {
        let from = skip.min(segment.length);
        skip -= from;
        let length = (segment.length - from).min(left);
        left -= length;
        (length > 0).then(|| Segment {
            ipa: Ipa(segment.ipa.0 + u64::from(from)),
            length,
        })
    })
}

/// Writes as much of the serial number as fits before the status. Returns true if that fills the buffer.
pub fn identify(chain: &Chain, memory: &GuestMemory, serial: &Serial) -> Result<bool, OutOfRange> {
    let room = chain.writable_bytes() - 1;
    let length = room.min(Serial::BYTES as u32);
    let mut rest = &serial.bytes()[..length as usize];
    for segment in read_data(chain, 0, length) {
        let (now, later) = rest.split_at(segment.length as usize);
        memory.write(segment.ipa, now)?;
        rest = later;
    }
    Ok(length == room)
}
