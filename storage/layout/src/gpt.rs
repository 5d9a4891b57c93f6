//! The GUID partition table of a disk with sectors of 512 bytes. Its checksums are not verified, and it may hold
//! anything.
//!
//! Source: the UEFI Specification 2.10, section 5.3.

use core::ops::Range;

use el2_hyp::volume::SECTOR_BYTES;

/// What the header begins with. It is the disk's second sector.
pub const MAGIC: &[u8] = b"EFI PART";

/// The header's fields.
const TABLE_START: Range<usize> = 72..80;
const ENTRY_COUNT: Range<usize> = 80..84;
const ENTRY_BYTES: Range<usize> = 84..88;
/// An entry's fields.
const TYPE: Range<usize> = 0..16;
const FIRST: Range<usize> = 32..40;
const LAST: Range<usize> = 40..48;

fn number(bytes: &[u8], field: Range<usize>) -> Option<u64> {
    let digits = bytes.get(field)?.iter();
    Some(digits.rfold(0, |sum, byte| sum << u8::BITS | u64::from(*byte)))
}

/// The byte offset of each entry that a header announces. There may be billions, so the caller must bound them.
pub fn entry_offsets(header: &[u8]) -> impl Iterator<Item = u64> + use<> {
    let [start, count, bytes] =
        [TABLE_START, ENTRY_COUNT, ENTRY_BYTES].map(|it| number(header, it).unwrap_or(0));
    (0..count).map(move |index| {
        start
            .saturating_mul(SECTOR_BYTES)
            .saturating_add(index * bytes)
    })
}

/// A partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its first sector.
    pub first: u64,
    /// The sector behind its last one.
    pub end: u64,
}

impl Entry {
    /// Reads the entry that `bytes` begin with. Returns `None` if it is unused or cut short.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let entry = Self {
            first: number(bytes, FIRST)?,
            end: number(bytes, LAST)?.saturating_add(1),
        };
        bytes[TYPE].iter().any(|it| *it != 0).then_some(entry)
    }
}
