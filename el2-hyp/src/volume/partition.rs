//! Where on a disk the volumes are: all of it, or one partition.
//!
//! The card that a board boots from has partitions, and the table of volumes would destroy them. There the volumes are
//! in the first partition of the type [`PARTITION_TYPE`], and their table counts its sectors from the partition's
//! start. A disk without partitions is the volumes' as a whole.
//!
//! Source: the UEFI Specification 2.10, section 5.2.1 (the legacy MBR).

use core::fmt;

use super::table::MIN_DISK_SECTORS;
use super::{Extent, SECTOR_BYTES, Sector};

/// "Non-FS data": what partitioning tools call bytes that are no file system. None of them makes such a partition
/// unasked, and no system mounts it.
pub const PARTITION_TYPE: u8 = 0xda;

/// Where the master boot record has its table, bytes of an entry, and entries.
const TABLE: usize = 446;
const ENTRY_BYTES: usize = 16;
const ENTRIES: usize = 4;
/// An entry's flag, type, first sector and sectors.
const FLAG: usize = 0;
const TYPE: usize = 4;
const FIRST: usize = 8;
const SECTORS: usize = 12;
/// The last two bytes.
const SIGNATURE: [u8; 2] = [0x55, 0xaa];

/// The bytes of a disk's first sector.
pub type FirstSector = [u8; SECTOR_BYTES as usize];

/// Why a disk has no place for volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionError {
    /// It has partitions, and none for volumes.
    NoPartition,
    /// The partition for volumes ends past the disk, or is too small for any.
    Unfit,
    /// The disk is smaller than any table.
    Small,
}

impl PartitionError {
    /// The reason, in words about the disk.
    pub const fn text(self) -> &'static str {
        match self {
            Self::NoPartition => "it has partitions, and none of type da (Non-FS data) for volumes",
            Self::Unfit => "its partition for volumes ends past the disk, or is too small",
            Self::Small => "it is too small",
        }
    }
}

impl fmt::Display for PartitionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// Whether a disk that begins like this has partitions.
pub fn has_partitions(first: &FirstSector) -> bool {
    // A file system's own first sector has the signature, too, and code where the table would be.
    first.ends_with(&SIGNATURE)
        && entries(first).all(|entry| entry[FLAG] & 0x7f == 0)
        && entries(first).any(|entry| entry[TYPE] != 0)
}

/// The place for volumes on a disk of `sectors` that begins like this.
///
/// # Errors
/// [`PartitionError`]
pub fn find(first: &FirstSector, sectors: u64) -> Result<Extent, PartitionError> {
    if !has_partitions(first) {
        return Extent::new(Sector(0), sectors).ok_or(PartitionError::Small);
    }
    let entry = entries(first).find(|entry| entry[TYPE] == PARTITION_TYPE);
    let entry = entry.ok_or(PartitionError::NoPartition)?;
    extent(entry, sectors)
        .filter(|it| it.sectors() >= MIN_DISK_SECTORS)
        .ok_or(PartitionError::Unfit)
}

/// The type of an entry's partition; 0 if there is none.
pub(super) fn kind(entry: &[u8]) -> u8 {
    entry[TYPE]
}

/// The place of an entry's partition, if it lies on a disk of `sectors` and behind its first one.
pub(super) fn extent(entry: &[u8], sectors: u64) -> Option<Extent> {
    let number = |at: usize| u64::from(u32::from_le_bytes([0, 1, 2, 3].map(|n| entry[at + n])));
    let (first, length) = (number(FIRST), number(SECTORS));
    let fits = first > 0 && first + length <= sectors;
    Extent::new(Sector(first), length).filter(|_| fits)
}

/// The table's entries.
pub(super) fn entries(first: &FirstSector) -> impl Iterator<Item = &[u8]> {
    first[TABLE..].chunks_exact(ENTRY_BYTES).take(ENTRIES)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A first sector with partitions: type, first sector, sectors.
    fn record(partitions: &[(u8, u32, u32)]) -> FirstSector {
        let mut sector = [0; 512];
        for (n, (kind, first, sectors)) in partitions.iter().enumerate() {
            let entry = &mut sector[TABLE + n * ENTRY_BYTES..][..ENTRY_BYTES];
            entry[TYPE] = *kind;
            entry[FIRST..SECTORS].copy_from_slice(&first.to_le_bytes());
            entry[SECTORS..].copy_from_slice(&sectors.to_le_bytes());
        }
        sector[510..].copy_from_slice(&SIGNATURE);
        sector
    }

    #[test]
    fn a_disk_without_partitions_is_a_place_as_a_whole() {
        let whole = Extent::new(Sector(0), 9000).unwrap();
        assert_eq!(find(&[0; 512], 9000), Ok(whole));
        // A table of volumes; and a file system, which the reader of the table finds wanting.
        let mut table = [0; 512];
        table[..8].copy_from_slice(b"HEARTHVT");
        assert_eq!(find(&table, 9000), Ok(whole));
        let mut boot = [0x90; 512];
        boot[510..].copy_from_slice(&SIGNATURE);
        assert_eq!(find(&boot, 9000), Ok(whole));
        assert!(!has_partitions(&boot) && !has_partitions(&record(&[])));
    }

    #[test]
    fn volumes_are_in_the_first_partition_of_their_type() {
        let boot = (0x0c, 2048, 4096);
        let card = record(&[boot, (0xda, 8192, 8192), (0xda, 16384, 8192)]);
        assert_eq!(
            find(&card, 1 << 20),
            Ok(Extent::new(Sector(8192), 8192).unwrap())
        );
        assert_eq!(
            find(&record(&[boot]), 1 << 20),
            Err(PartitionError::NoPartition)
        );
        // A GPT's protective record.
        let protective = record(&[(0xee, 1, u32::MAX)]);
        assert_eq!(find(&protective, 1 << 20), Err(PartitionError::NoPartition));
    }

    #[test]
    fn a_partition_lies_on_the_disk_and_has_room() {
        for (first, sectors) in [(0, 8192), (2048, 4095), (2048, 8193), (u32::MAX, u32::MAX)] {
            let card = record(&[(0xda, first, sectors)]);
            assert_eq!(
                find(&card, 2048 + 8192),
                Err(PartitionError::Unfit),
                "{first} {sectors}"
            );
        }
        assert!(find(&record(&[(0xda, 2048, 8192)]), 2048 + 8192).is_ok());
    }

    proptest! {
        /// Whatever a disk begins with: its place for volumes lies on it.
        #[test]
        fn a_place_lies_on_the_disk(entries: [[u8; ENTRY_BYTES]; ENTRIES], flags: bool, sectors in 1..1u64 << 33) {
            let mut first = [0; 512];
            first[TABLE..510].copy_from_slice(entries.as_flattened());
            if flags {
                (0..ENTRIES).for_each(|n| first[TABLE + n * ENTRY_BYTES + FLAG] &= 0x80);
                first[TABLE + TYPE] = PARTITION_TYPE;
            }
            first[510..].copy_from_slice(&SIGNATURE);
            if let Ok(place) = find(&first, sectors) {
                prop_assert!(place.end().0 <= sectors);
                prop_assert!(place.sectors() == sectors || place.first().0 > 0);
            }
        }
    }
}
