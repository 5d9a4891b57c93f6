//! The table at the start of a board's disk that says which extents are volumes, and their names.
//!
//! It lies there twice, each copy 8 KiB with a sequence number and a CRC-32C of its own; the copy with the higher
//! number counts. A change writes one copy and then the other ([`Table::commit_pair`]). So a write that is torn
//! anywhere leaves the old table or the new one, and afterwards either copy is enough ([`Table::inspect`]).
//!
//! A disk is somebody else's bytes: [`Table::read`] trusts nothing. A copy whose checksum is wrong is as if it were not
//! there; a copy that is whole and still breaks a rule (volumes that overlap, that leave the disk, that have one name)
//! is an error of the whole table, since falling back to an older one could give a guest the sectors of another.

#[cfg(test)]
mod building;
mod codec;
mod pair;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
pub use pair::Condition;
use storage::VolumeName;

/// Bytes of one copy.
pub const COPY_BYTES: usize = 8 << 10;
/// Sectors of one copy.
pub const COPY_SECTORS: u64 = COPY_BYTES as u64 / SECTOR_BYTES;
/// Where the copies start: far apart, so that a damaged spot of the medium seldom takes both.
pub const COPY_START: [Sector; 2] = [Sector(0), Sector(1024)];
/// The first sector that a volume may have: 1 MiB into the disk.
pub const DATA_START: Sector = Sector(2048);
/// Volumes that are made start on a multiple of this and have a multiple of it: 1 MiB, which suits flash memory.
pub const UNIT_SECTORS: u64 = 2048;
/// Every extent starts on a multiple of this and has a multiple of it, so that a guest's blocks of 4 KiB are the
/// disk's, too.
pub const BLOCK_SECTORS: u64 = 8;
/// Most volumes of a disk.
pub const MAX_VOLUMES: usize = 63;

/// Where the board's cluster keeps its journal: two areas of the first MiB that neither a copy of the table nor a
/// volume has.
pub const JOURNAL_START: [Sector; 2] = [Sector(16), Sector(1040)];
/// Sectors of one of them. The release that made the first journals had 16 more, which it never filled.
pub const JOURNAL_SECTORS: u64 = 992;

const _: () = assert!(
    COPY_START[0].0 + COPY_SECTORS <= JOURNAL_START[0].0
        && JOURNAL_START[0].0 + JOURNAL_SECTORS <= super::metadata::START[0].0
        && super::metadata::START[0].0 + super::metadata::SECTORS as u64 <= COPY_START[1].0
        && COPY_START[1].0 + COPY_SECTORS <= JOURNAL_START[1].0
        && JOURNAL_START[1].0 + JOURNAL_SECTORS <= super::metadata::START[1].0
        && super::metadata::START[1].0 + super::metadata::SECTORS as u64 <= DATA_START.0
        && DATA_START.0.is_multiple_of(UNIT_SECTORS)
        && UNIT_SECTORS.is_multiple_of(BLOCK_SECTORS)
);

/// The bytes of one copy, as they are on the disk.
pub type CopyBytes = [u8; COPY_BYTES];

/// Both copies, as they were read from the disk.
pub struct Copies([Box<CopyBytes>; 2]);

impl Default for Copies {
    /// Zeros, to be filled.
    fn default() -> Self {
        Self([codec::zeros(), codec::zeros()])
    }
}

impl Copies {
    /// Where each copy starts on the disk, and its bytes.
    pub fn each_mut(&mut self) -> impl Iterator<Item = (Sector, &mut CopyBytes)> {
        COPY_START
            .into_iter()
            .zip(self.0.iter_mut().map(Box::as_mut))
    }
}

/// A volume of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    name: VolumeName,
    extent: Extent,
    read_only: bool,
}

impl Volume {
    /// Its name, which no other volume of the disk has.
    pub fn name(&self) -> &VolumeName {
        &self.name
    }

    /// Where it lies.
    pub fn extent(&self) -> Extent {
        self.extent
    }

    /// Whether guests may only read it.
    pub fn is_read_only(&self) -> bool {
        self.read_only
    }
}

/// A disk's table of volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The number of the newest copy; 0 before the first is written.
    sequence: u64,
    disk_sectors: u64,
    volumes: Vec<Volume>,
}

/// A copy that is to be written, and then flushed, for a change to count.
pub struct CopyWrite {
    /// Where it goes.
    pub start: Sector,
    /// What is written there.
    pub bytes: Box<CopyBytes>,
}

/// Why a disk has no table that can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableError {
    /// Neither copy begins with the magic number: this disk was never made ready.
    None,
    /// There is a table, but the checksums of both copies are wrong.
    Damaged,
    /// The table's format is of another version.
    Version(u32),
    /// The table is of a disk with this many sectors, more than there are.
    Disk(u64),
    /// It says that it has this many volumes, more than fit.
    TooMany(u32),
    /// This entry, from 0, breaks a rule.
    Entry(usize, EntryError),
    /// Bytes that must be zero are not.
    NotZero,
}

/// What is wrong with an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryError {
    /// Its name is no DNS label.
    Name,
    /// Another entry, this one, has its name.
    NameTwice(usize),
    /// It is empty, begins within the table, or is not in whole blocks of 4 KiB.
    Extent,
    /// It ends past the disk.
    Outside,
    /// It shares sectors with this entry.
    Overlap(usize),
    /// It has flags that this version does not know.
    Flags(u32),
}

impl Table {
    /// The table of a disk of `disk_sectors`, from both copies as they are there.
    ///
    /// # Errors
    /// [`TableError`], if there is none that is whole, or if the newest that is whole breaks a rule.
    pub fn read(copies: &Copies, disk_sectors: u64) -> Result<Self, TableError> {
        let newest = copies
            .0
            .iter()
            .enumerate()
            .filter_map(|(place, bytes)| codec::whole(bytes, place))
            .max_by_key(|whole| whole.sequence());
        match newest {
            Some(whole) => whole.decode(disk_sectors),
            None if copies.0.iter().any(|copy| codec::has_magic(copy)) => Err(TableError::Damaged),
            None => Err(TableError::None),
        }
    }

    /// Sectors of the disk.
    pub fn disk_sectors(&self) -> u64 {
        self.disk_sectors
    }

    /// The number of the newest copy.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The volumes, in no particular order.
    pub fn volumes(&self) -> &[Volume] {
        &self.volumes
    }

    /// The volume called `name`.
    pub fn find(&self, name: &VolumeName) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == *name)
    }

    /// The next copy to write. Until it is written and flushed, the disk has the table that was committed before.
    ///
    /// This leaves the other copy outdated: prefer [`commit_pair`](Self::commit_pair).
    fn commit(&mut self) -> CopyWrite {
        // A number that only a forger reaches stays, and is read by nobody.
        self.sequence = self.sequence.saturating_add(1);
        CopyWrite {
            start: COPY_START[codec::place_of(self.sequence)],
            bytes: codec::encode(self),
        }
    }
}

impl fmt::Display for TableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => write!(f, "the disk has no table of volumes"),
            Self::Damaged => write!(f, "both copies of the table of volumes are damaged"),
            Self::Version(version) => {
                write!(
                    f,
                    "the table of volumes has version {version}; this program knows {}",
                    codec::VERSION
                )
            }
            Self::Disk(sectors) => {
                write!(
                    f,
                    "the table of volumes is of a disk of {sectors} sectors; this one is smaller"
                )
            }
            Self::TooMany(count) => write!(
                f,
                "the table claims {count} volumes; at most {MAX_VOLUMES} fit"
            ),
            Self::Entry(index, error) => write!(f, "entry {index} of the table of volumes {error}"),
            Self::NotZero => write!(
                f,
                "the table of volumes has bytes where this version has none"
            ),
        }
    }
}

impl fmt::Display for EntryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name => write!(f, "has a name that is no label"),
            Self::NameTwice(other) => write!(f, "has the name of entry {other}"),
            Self::Extent => write!(
                f,
                "is empty, begins within the table, or is not in blocks of 4 KiB"
            ),
            Self::Outside => write!(f, "ends past the disk"),
            Self::Overlap(other) => write!(f, "shares sectors with entry {other}"),
            Self::Flags(flags) => write!(f, "has unknown flags ({flags:#x})"),
        }
    }
}

impl core::error::Error for TableError {}
