//! What it takes to move a pool to another disk: the ranges to copy, and the two records that tie the disks together.
//!
//! The disk that a board boots from gets a [`Redirect`] in place of its label, and the other a [`DiskMark`] with the
//! same ID. `docs/internals/disk-choice.md` has the steps, and `formats.md` the bytes.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::codec::{Reader, Writer, stamp, verify};
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, Device};
use crate::label::{
    PoolLabel, REDIRECT_TABLE_VERSION, TABLE_LABEL, TABLE_MAGIC, TABLE_OFFSETS, dress_as_table,
    has_unknown_format, holds, tail_offset, write_checked,
};
pub use crate::layout::LABEL_AREA_BYTES;
use crate::layout::{BLOCK_BYTES, CHUNK_BYTES, SECTOR_BYTES};
use crate::pool::Pool;

const REDIRECT_MAGIC: [u8; 8] = *b"HEARTHRD";
const MARK_MAGIC: [u8; 8] = *b"HEARTHDK";
const MARK_OFFSETS: [u64; 2] = [256 << 10, 768 << 10];
const DISK_NAME_BYTES: usize = 128;
const IS_NEW: u8 = 1;
const DISCARDS: u8 = 2;

/// Says that a board's pool and journal are on another disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The [`DiskMark::id`] of that disk.
    pub id: u64,
    /// Its model, for messages.
    pub model: String,
}

/// Says that a disk was given to a board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskMark {
    /// A random number.
    pub id: u64,
    /// True until the board has booted with this disk.
    pub is_new: bool,
    /// Whether the disk is told of freed space.
    pub discard: bool,
    /// The board and its cluster, for messages.
    pub owner: String,
}

/// The fields of either record.
type Fields<Text> = (u64, u8, Text);

fn encode(
    magic: [u8; 8],
    offset: u64,
    (id, flags, text): Fields<&str>,
    checksum: Checksum,
) -> Vec<u8> {
    let mut sector = vec![0; SECTOR_BYTES];
    let text = &text.as_bytes()[..text.len().min(DISK_NAME_BYTES)];
    Writer::body(&mut sector)
        .bytes(&magic)
        .u64(offset)
        .u64(id)
        .u8(flags)
        .bytes(text);
    stamp(&mut sector, checksum);
    sector
}

fn read(
    device: &mut dyn Device,
    magic: [u8; 8],
    offset: u64,
    checksum: Checksum,
) -> Option<Fields<String>> {
    let mut sector = [0; SECTOR_BYTES];
    device.read(offset, &mut sector).ok()?;
    verify(&sector, checksum)?;
    let mut from = Reader::body(&sector);
    if from.array() != magic || from.u64() != offset {
        return None;
    }
    let (id, flags, text) = (from.u64(), from.u8(), from.array::<DISK_NAME_BYTES>());
    let printable = text.into_iter().filter(|it| (b' '..=b'~').contains(it));
    Some((id, flags, printable.map(char::from).collect()))
}

impl Redirect {
    /// Reads a disk's redirect. One at its start outranks a label, but the third copy counts only by itself.
    pub fn find(device: &mut dyn Device, checksum: Checksum) -> Option<Self> {
        if has_unknown_format(device, checksum) {
            return None;
        }
        let [first, second, tail] = Self::copies(device, checksum);
        let mut has_table = |offset| {
            let mut sector = [0; SECTOR_BYTES];
            device.read(offset, &mut sector).is_ok() && sector.starts_with(&TABLE_MAGIC)
        };
        first
            .or(second)
            .or_else(|| tail.filter(|_| !TABLE_OFFSETS.into_iter().any(&mut has_table)))
    }

    fn offsets(device: &dyn Device) -> [u64; 3] {
        let [first, second] = TABLE_OFFSETS.map(|it| it + TABLE_LABEL.start as u64);
        [first, second, tail_offset(device.bytes())]
    }

    fn copies(device: &mut dyn Device, checksum: Checksum) -> [Option<Self>; 3] {
        Self::offsets(device).map(|offset| {
            let (id, _, model) = read(device, REDIRECT_MAGIC, offset, checksum)?;
            Some(Self { id, model })
        })
    }

    /// Writes the copies that are missing over the disk's labels. The other disk may be used once this has succeeded.
    ///
    /// # Errors
    /// `DiskFailed` if a label, a table or another redirect remains, which could bring old data back.
    pub fn write(&self, device: &mut dyn Device, checksum: Checksum) -> Result<()> {
        let mut written = 0;
        for (copy, offset) in Self::offsets(device).into_iter().enumerate() {
            let sector = encode(REDIRECT_MAGIC, offset, (self.id, 0, &self.model), checksum);
            let (offset, bytes) = match TABLE_OFFSETS.get(copy) {
                Some(start) => (
                    *start,
                    dress_as_table(REDIRECT_TABLE_VERSION, copy, &sector, checksum),
                ),
                None => (offset, sector),
            };
            if holds(device, offset, &bytes) || write_checked(device, offset, &bytes).is_ok() {
                device.flush()?;
                written += 1;
                continue;
            }
            // A copy that has merely rotted on a worn card is harmless.
            let mut left = vec![0; bytes.len()];
            let is_rival = device.read(offset, &mut left).is_ok()
                && left
                    .chunks(SECTOR_BYTES)
                    .zip(bytes.chunks(SECTOR_BYTES))
                    .any(|(left, wanted)| {
                        left != wanted
                            && (left.starts_with(&TABLE_MAGIC) || verify(left, checksum).is_some())
                    });
            ensure(!is_rival, Error::DiskFailed)?;
        }
        ensure(written > 0, Error::DiskFailed)
    }
}

impl DiskMark {
    /// Reads a disk's mark.
    pub fn find(device: &mut dyn Device, checksum: Checksum) -> Option<Self> {
        let (id, flags, owner) = MARK_OFFSETS
            .into_iter()
            .find_map(|it| read(device, MARK_MAGIC, it, checksum))?;
        Some(Self {
            id,
            is_new: flags & IS_NEW != 0,
            discard: flags & DISCARDS != 0,
            owner,
        })
    }

    /// Each copy's offset and bytes.
    #[must_use]
    pub fn copies(&self, checksum: Checksum) -> [(u64, Vec<u8>); 2] {
        let flags = u8::from(self.is_new) * IS_NEW + u8::from(self.discard) * DISCARDS;
        MARK_OFFSETS.map(|it| {
            (
                it,
                encode(MARK_MAGIC, it, (self.id, flags, &self.owner), checksum),
            )
        })
    }

    /// Writes the copies that differ, one at a time. The disk must not have extents.
    ///
    /// # Errors
    /// `DiskFailed`.
    pub fn write(&self, device: &mut dyn Device, checksum: Checksum) -> Result<()> {
        for (offset, bytes) in self.copies(checksum) {
            if !holds(device, offset, &bytes) {
                write_checked(device, offset, &bytes)?;
                device.flush()?;
            }
        }
        Ok(())
    }
}

impl PoolLabel {
    /// True if both labels name the same pool, or copies of it.
    #[must_use]
    pub fn has_id_of(&self, other: &Self) -> bool {
        self.id == other.id
    }

    /// The bytes that hold the pool and the cluster's journal, but none of the labels.
    #[must_use]
    pub fn body(&self) -> Range<u64> {
        LABEL_AREA_BYTES..self.layout.geometry.bytes
    }

    /// The size of the smallest disk that the pool [fits](Self::fits).
    #[must_use]
    pub fn min_disk_bytes(&self) -> u64 {
        self.body().end + BLOCK_BYTES as u64
    }
}

impl Pool {
    /// False if these bytes of the [body](PoolLabel::body) are all free, so that a copy can do without them.
    #[must_use]
    pub fn uses(&self, bytes: Range<u64>) -> bool {
        let mut chunks = bytes.start / CHUNK_BYTES as u64..bytes.end.div_ceil(CHUNK_BYTES as u64);
        chunks.any(|it| !self.space().is_free(it as u32))
    }

    /// How much of its body the pool [uses](Self::uses).
    #[must_use]
    pub fn occupied_bytes(&self) -> u64 {
        let body = self.label().body();
        body.end - body.start - u64::from(self.space().free_chunks) * CHUNK_BYTES as u64
    }
}
