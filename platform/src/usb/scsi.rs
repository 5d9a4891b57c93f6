//! Builds SCSI commands with their bulk-only wrappers, and parses the answers, which are hostile.
//!
//! Sources: SPC-4, SBC-3, and USB Mass Storage Class Bulk-Only Transport 1.0, chapter 5.

use core::fmt;

use heapless::String;

use crate::disk::Operation;

/// A command descriptor block.
#[derive(Clone, Copy)]
#[repr(C, align(8))]
pub(crate) struct Command {
    bytes: [u8; 16],
    length: u8,
}

/// The length of a command block wrapper.
pub(super) const WRAPPER_BYTES: usize = 31;
/// Some bridges crash unless they are asked for exactly as much mode data as Windows asks for.
pub(super) const MODE_BYTES: usize = 192;
const UNMAP_BYTES: usize = 24;
const BLOCK_LIMITS_PAGE: u8 = 0xb0;

impl Command {
    pub const TEST_UNIT_READY: Self = Self::new([0; 6]);
    pub const REQUEST_SENSE: Self = Self::new([0x03, 0, 0, 0, Sense::BYTES as u8, 0]);
    pub const INQUIRY: Self = Self::new([0x12, 0, 0, 0, Inquiry::BYTES as u8, 0]);
    pub const BLOCK_LIMITS: Self =
        Self::new([0x12, 1, BLOCK_LIMITS_PAGE, 0, Inquiry::BYTES as u8, 0]);
    /// For all pages.
    pub const MODE_SENSE: Self = Self::new([0x1a, 0, 0x3f, 0, MODE_BYTES as u8, 0]);
    /// It returns before the disk has started.
    pub const START_UNIT: Self = Self::new([0x1b, 1, 0, 0, 1, 0]);
    /// It returns when the disk has stopped.
    pub const STOP_UNIT: Self = Self::new([0x1b, 0, 0, 0, 0, 0]);
    pub const READ_CAPACITY_10: Self = Self::new([0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    pub const READ_CAPACITY_16: Self = {
        let mut bytes = [0; 16];
        (bytes[0], bytes[1], bytes[13]) = (0x9e, 0x10, Capacity::LONG_BYTES as u8);
        Self::new(bytes)
    };
    /// For the whole disk.
    pub const SYNCHRONIZE_CACHE: Self = Self::new([0x35, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    /// Its data is an [`unmap_list`].
    pub const UNMAP: Self = Self::new([0x42, 0, 0, 0, 0, 0, 0, 0, UNMAP_BYTES as u8, 0]);

    const fn new<const N: usize>(start: [u8; N]) -> Self {
        let mut bytes = [0; 16];
        bytes.split_at_mut(N).0.copy_from_slice(&start);
        Self {
            bytes,
            length: N as u8,
        }
    }

    /// A READ or WRITE for a disk of `capacity` sectors. Only disks that need the long form are sure to know it.
    #[inline]
    pub fn transfer(operation: Operation, first: u64, count: u16, capacity: u64) -> Self {
        let [short, long]: [u64; 2] = match operation {
            Operation::Read => [0x28, 0x88],
            Operation::Write => [0x2a, 0x8a],
        };
        let count = u64::from(count);
        // In halves, since shifts of 128 bits are slow.
        let (high, low, length) = match capacity > u32::MAX.into() {
            false => (short << 56 | first << 16 | count >> 8, count << 56, 10),
            true => (long << 56 | first >> 16, first << 48 | count << 16, 16),
        };
        let fields = u128::from(high) << 64 | u128::from(low);
        Self {
            bytes: u128::to_be_bytes(fields),
            length,
        }
    }

    /// The little-endian words of its command block wrapper, for logical unit 0.
    #[inline]
    pub fn wrap(&self, tag: u32, operation: Operation, data_bytes: u32) -> [u64; 4] {
        let flags: u64 = if operation == Operation::Read {
            0x80
        } else {
            0
        };
        // The block starts in the last byte of the second word.
        let block = u128::from_le_bytes(self.bytes);
        [
            u64::from(u32::from_le_bytes(*b"USBC")) | u64::from(tag) << 32,
            u64::from(data_bytes)
                | flags << 32
                | u64::from(self.length) << 48
                | (block as u64) << 56,
            (block >> 8) as u64,
            (block >> 72) as u64,
        ]
    }
}

/// The little-endian words of a parameter list that unmaps one range.
pub(crate) fn unmap_list(first: u64, count: u32) -> [u64; UNMAP_BYTES / 8] {
    let lengths = (UNMAP_BYTES as u64 - 2) << 48 | (UNMAP_BYTES as u64 - 8) << 32;
    [lengths, first, u64::from(count) << 32].map(u64::swap_bytes)
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// A command status wrapper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Whether the command has succeeded.
    pub has_passed: bool,
    /// The bytes that the device says it has not processed.
    pub residue: u32,
}

impl Status {
    /// Its length.
    pub const BYTES: usize = 13;

    /// Returns `None` if it is malformed, is for another command, or reports a phase error.
    #[inline]
    pub fn parse(bytes: &[u8], tag: u32) -> Option<Self> {
        let word = |at| field(bytes, at).map(u32::from_le_bytes);
        let is_valid = bytes.len() == Self::BYTES
            && word(0)? == u32::from_le_bytes(*b"USBS")
            && word(4)? == tag;
        let residue = word(8)?;
        (is_valid && bytes[12] <= 1).then(|| Self {
            has_passed: bytes[12] == 0,
            residue,
        })
    }
}

/// Why a command has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sense {
    /// The sense key.
    pub key: u8,
    /// The additional sense code.
    pub code: u8,
    /// Its qualifier.
    pub qualifier: u8,
    /// The error is that of an earlier command, which was reported as successful.
    pub is_deferred: bool,
}

/// What sense data means to the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The command has succeeded after all.
    Recovered,
    NoMedium,
    /// The disk waits for START UNIT.
    Stopped,
    NotReady,
    /// The medium or its capacity has changed.
    Changed,
    /// The disk was reset, or reports another event instead of running the command.
    Attention,
    /// The disk does not know the command in this form.
    Unsupported,
    /// Another attempt would fail too.
    Refused,
    MediumError,
    Other,
}

impl Sense {
    /// How much is asked for.
    pub const BYTES: usize = 18;

    /// Reads the fixed or the descriptor format.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let format = bytes.first()? & 0x7f;
        let (key, [code, qualifier]) = match format {
            0x70 | 0x71 => (bytes.get(2)?, field(bytes, 12).unwrap_or_default()),
            0x72 | 0x73 => (bytes.get(1)?, field(bytes, 2)?),
            _ => return None,
        };
        Some(Self {
            key: key & 0xf,
            code,
            qualifier,
            is_deferred: format & 1 != 0,
        })
    }

    pub(crate) fn condition(self) -> Condition {
        match (self.key, self.code, self.qualifier) {
            _ if self.is_deferred => Condition::Attention,
            (1, ..) => Condition::Recovered,
            (2 | 6, 0x3a, _) => Condition::NoMedium,
            (2, 0x04, 0x02) => Condition::Stopped,
            (2, ..) => Condition::NotReady,
            (6, 0x28, _) | (6, 0x2a, 0x09) => Condition::Changed,
            (6, ..) | (_, 0x29, _) => Condition::Attention,
            (5, 0x20 | 0x24, _) => Condition::Unsupported,
            (5 | 7, ..) => Condition::Refused,
            (3, ..) => Condition::MediumError,
            _ => Condition::Other,
        }
    }
}

impl fmt::Display for Sense {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.key {
            2 => "that it is not ready",
            3 => "a medium error",
            4 => "a hardware error",
            5 => "an illegal request",
            6 => "a reset or a changed medium",
            7 => "that it is write-protected",
            _ => "an error",
        };
        write!(
            f,
            "{what} (sense {:x}/{:02x}/{:02x})",
            self.key, self.code, self.qualifier
        )
    }
}

/// Standard INQUIRY data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inquiry {
    /// It is a block device, and not an optical drive, for example.
    pub is_disk: bool,
    /// It is a removable device from before SPC-3. Such sticks may crash on commands that they do not know.
    pub is_old_stick: bool,
    /// Its maker, in printable ASCII.
    pub vendor: String<8>,
    /// Its model, in printable ASCII.
    pub model: String<16>,
}

impl Inquiry {
    /// How much is asked for. Some bridges crash on any other length.
    pub const BYTES: usize = 36;

    /// Returns `None` if it is too short to say what the device is.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        const REMOVABLE: u8 = 0x80;
        const SPC_3: u8 = 5;
        let [kind, flags, version] = field(bytes, 0)?;
        Some(Self {
            is_disk: kind == 0,
            is_old_stick: flags & REMOVABLE != 0 && version < SPC_3,
            vendor: text(bytes, 8),
            model: text(bytes, 16),
        })
    }
}

fn text<const N: usize>(bytes: &[u8], at: usize) -> String<N> {
    let field = field(bytes, at).unwrap_or([0; N]);
    let printable = field.map(|it| if it.is_ascii_graphic() { it } else { b' ' });
    printable
        .trim_ascii()
        .iter()
        .map(|it| char::from(*it))
        .collect()
}

/// A disk's size. Its bytes can be counted in 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The number of sectors.
    pub sectors: u64,
    /// The size of each.
    pub sector_bytes: u32,
}

impl Capacity {
    /// The length of the answer to READ CAPACITY(10).
    pub const SHORT_BYTES: usize = 8;
    /// The length of the answer to READ CAPACITY(16).
    pub const LONG_BYTES: usize = 32;

    /// Reads the answer to READ CAPACITY(10). A disk that is too large for it has 2³² sectors.
    pub fn parse_short(bytes: &[u8]) -> Option<Self> {
        Self::new(
            u32::from_be_bytes(field(bytes, 0)?).into(),
            field(bytes, 4)?,
        )
    }

    /// Reads the answer to READ CAPACITY(16).
    pub fn parse_long(bytes: &[u8]) -> Option<Self> {
        Self::new(u64::from_be_bytes(field(bytes, 0)?), field(bytes, 8)?)
    }

    fn new(last: u64, sector_bytes: [u8; 4]) -> Option<Self> {
        let (sectors, sector_bytes) = (last.checked_add(1)?, u32::from_be_bytes(sector_bytes));
        (sectors.checked_mul(sector_bytes.into())? > 0).then_some(Self {
            sectors,
            sector_bytes,
        })
    }
}

/// Whether the answer to MODE SENSE(6) says that the medium is write-protected.
pub fn is_write_protected(mode: &[u8]) -> bool {
    mode.get(2).is_some_and(|it| it & 0x80 != 0)
}

/// The most sectors of one UNMAP, from the Block Limits page. It is zero if the disk cannot unmap.
pub fn unmap_limit(page: &[u8]) -> u32 {
    let word = |at| field(page, at).map_or(0, u32::from_be_bytes);
    let [_, code, _, length] = word(0).to_be_bytes();
    let (sectors, ranges) = (word(20), word(24));
    if code == BLOCK_LIMITS_PAGE && length >= 24 && ranges > 0 {
        sectors
    } else {
        0
    }
}
