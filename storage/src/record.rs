//! The records of the log, and their encoding in the journal.

use core::ops::Range;

use crate::catalog::{Catalog, Change, NO_SLOT, PROPERTIES_BYTES, Properties};
use crate::codec::{Reader, Writer};
use crate::error::{Error, Result};

/// A point in the log: the number of records before it. An operation's LSN is the point just after its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lsn(pub u64);

pub const DATA_RECORD_BYTES: usize = 24;
/// Metadata is patched in aligned parts of this size.
pub const PATCH_BYTES: usize = 16;
pub const MAX_CHANGE_BYTES: usize = 5 + PROPERTIES_BYTES;

const CREATE: u8 = 4;
const UPDATE: u8 = 5;
const DELETE: u8 = 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    /// A change of the catalog, which is kept beside the record.
    #[default]
    Change,
    /// A block that was written to the staging ring.
    Staged = 1,
    /// One of 16 consecutive records of a whole chunk that was written to free space.
    Direct = 2,
    /// A range that reads as zeros.
    Discard = 3,
    /// A part of some metadata. `block` is the part's number, and the fields after that hold its bytes.
    Patch = 7,
}

impl Operation {
    /// The most space that applying such an operation can allocate, in half chunks. Both copies of one path of a tree
    /// are half a chunk. A discard rewrites only the paths at its ends, since all between them becomes holes.
    #[inline]
    pub fn debt(self) -> u64 {
        match self {
            Self::Change | Self::Patch => 0,
            Self::Direct => 1,
            Self::Discard => 2,
            Self::Staged => 3,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub operation: Operation,
    /// A combination of [`Self::FIRST`], [`Self::GROWS`], [`Self::LOST`] and [`Self::INLINE`].
    pub flags: u8,
    pub slot: u16,
    /// The block in the dataset, or the first one of a discard.
    pub block: u32,
    /// The block on the disk; for a discard, the number of blocks.
    pub address: u32,
    /// For a discard, an estimate of the leaves that applying it reads. With [`Self::INLINE`], the checksum of the
    /// journal's previous sector.
    pub checksum: u32,
    pub position: u64,
}

impl Record {
    /// The first record of an operation, which is charged for all of it.
    pub const FIRST: u8 = 1;
    /// The operation may take space that was not reserved for it.
    pub const GROWS: u8 = 2;
    /// Writing the data failed.
    pub const LOST: u8 = 4;
    /// Its block holds an inline sync. It is also `LOST`, and the next record replaces it, so that nobody reads it.
    pub const INLINE: u8 = 8;

    pub fn patch(slot: u16, part: u32, bytes: &[u8]) -> Self {
        let mut padded = [0; PATCH_BYTES];
        Writer(&mut padded).bytes(bytes);
        let mut from = Reader(&padded);
        Self {
            operation: Operation::Patch,
            flags: 0,
            slot,
            block: part,
            address: from.u32(),
            checksum: from.u32(),
            position: from.u64(),
        }
    }

    pub fn apply_patch(&self, catalog: &mut Catalog) -> Result<()> {
        let mut bytes = [0; PATCH_BYTES];
        Writer(&mut bytes)
            .u32(self.address)
            .u32(self.checksum)
            .u64(self.position);
        let mut parts = catalog.metadata_mut(self.slot)?.chunks_mut(PATCH_BYTES);
        let part = parts.nth(self.block as usize).ok_or(Error::Damaged)?;
        part.copy_from_slice(&bytes[..part.len()]);
        Ok(())
    }

    #[inline]
    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    #[inline]
    pub fn is_write(&self) -> bool {
        matches!(self.operation, Operation::Staged | Operation::Direct)
    }

    /// The blocks of the dataset that a write or discard affects.
    #[inline]
    pub fn blocks(&self) -> Range<u32> {
        self.block
            ..self
                .block
                .saturating_add(if self.is_write() { 1 } else { self.address })
    }

    pub fn encode(&self, change: Option<&Change>, to: &mut Writer<'_>) {
        match change {
            None => {
                let head =
                    self.operation as u64 | u64::from(self.flags) << 8 | u64::from(self.slot) << 16;
                to.three_words([
                    head | u64::from(self.block) << 32,
                    u64::from(self.address) | u64::from(self.checksum) << 32,
                    self.position,
                ]);
            }
            Some(Change::Create { origin, properties }) => {
                properties.encode(to.u8(CREATE).u16(self.slot).u16(origin.unwrap_or(NO_SLOT)))
            }
            Some(Change::Update(properties)) => properties.encode(to.u8(UPDATE).u16(self.slot)),
            Some(Change::Delete) => _ = to.u8(DELETE).u16(self.slot),
        }
    }

    pub fn decode(from: &mut Reader<'_>) -> Option<(Self, Option<Change>)> {
        let kind = from.u8();
        let mut data = [
            Operation::Staged,
            Operation::Direct,
            Operation::Discard,
            Operation::Patch,
        ]
        .into_iter();
        if let Some(operation) = data.find(|it| *it as u8 == kind) {
            let record = Self {
                operation,
                flags: from.u8(),
                slot: from.u16(),
                block: from.u32(),
                address: from.u32(),
                checksum: from.u32(),
                position: from.u64(),
            };
            return Some((record, None));
        }
        let slot = from.u16();
        let change = match kind {
            CREATE => Change::Create {
                origin: Some(from.u16()).filter(|it| *it != NO_SLOT),
                properties: Properties::decode(from)?,
            },
            UPDATE => Change::Update(Properties::decode(from)?),
            DELETE => Change::Delete,
            _ => return None,
        };
        Some((
            Self {
                slot,
                ..Self::default()
            },
            Some(change),
        ))
    }
}
