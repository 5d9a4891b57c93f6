//! Where on a disk the volumes are: all of it, or one partition.
//!
//! The card that a board boots from has partitions, and a pool's label would destroy them. There the pool is in the
//! first partition of the type [`PARTITION_TYPE`], and counts its sectors from the partition's start. A disk without
//! partitions is the pool's as a whole.

use core::fmt;

use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};

use crate::mbr::{self, Entry, PROTECTIVE_TYPE};

/// A smaller partition holds no volume in any format.
const MIN_DISK_SECTORS: u64 = 4096;

/// "Non-FS data": what partitioning tools call bytes that are no file system. None of them makes such a partition
/// unasked, and no system mounts it.
pub const PARTITION_TYPE: u8 = 0xda;

/// An enlarged partition ends on an erase block of 4 MiB.
const ERASE_SECTORS: u64 = (4 << 20) / SECTOR_BYTES;
/// A first sector that starts with this, in the place of boot code, asks a board to take all of the disk for volumes.
/// [`enlarge`] removes it.
pub const GROWTH_MARK: [u8; 8] = *b"HEARTHGR";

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
    mbr::is_table(first) && mbr::entries(first).any(|it| it.is_used())
}

/// The place for volumes on a disk of `sectors` that begins like this.
///
/// # Errors
/// [`PartitionError`]
pub fn find(first: &FirstSector, sectors: u64) -> Result<Extent, PartitionError> {
    if !has_partitions(first) {
        return Extent::new(Sector(0), sectors).ok_or(PartitionError::Small);
    }
    let entry = mbr::entries(first).find(|it| it.kind == PARTITION_TYPE);
    let entry = entry.ok_or(PartitionError::NoPartition)?;
    entry
        .extent(sectors)
        .filter(|it| it.sectors() >= MIN_DISK_SECTORS)
        .ok_or(PartitionError::Unfit)
}

/// The first sector with which the partition for volumes reaches the end of a disk of `sectors`, as far as the table
/// can express that. Returns `None` if the partition cannot get larger, or if another one lies behind it.
pub fn enlarge(first: &FirstSector, sectors: u64) -> Option<FirstSector> {
    let old = find(first, sectors)
        .ok()
        .filter(|_| has_partitions(first))?;
    let index = mbr::entries(first).position(|it| it.kind == PARTITION_TYPE)?;
    let is_out_of_the_way = |(at, entry): (usize, Entry)| match entry.kind {
        0 => true,
        // A GPT has a second table at the disk's end.
        PROTECTIVE_TYPE => false,
        _ => at == index || entry.extent(old.first().0).is_some(),
    };
    let end = sectors.min(u32::MAX.into()) / ERASE_SECTORS * ERASE_SECTORS;
    let length = end.saturating_sub(old.first().0);
    if length <= old.sectors() || !mbr::entries(first).enumerate().all(is_out_of_the_way) {
        return None;
    }
    let mut enlarged = *first;
    if first.starts_with(&GROWTH_MARK) {
        enlarged[..GROWTH_MARK.len()].fill(0);
    }
    mbr::resize(&mut enlarged, index, length as u32);
    Some(enlarged)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::mbr::{ENTRIES, ENTRY_BYTES, FIRST, FLAG, SECTORS, SIGNATURE, TABLE, TYPE};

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
    fn only_the_last_partition_is_enlarged_and_only_as_far_as_the_table_reaches() {
        const VOLUMES: (u8, u32, u32) = (PARTITION_TYPE, 8192, 65536);
        let enlarged = |partitions: &[_], sectors| {
            let first = enlarge(&record(partitions), sectors)?;
            Some(find(&first, sectors).unwrap().sectors())
        };
        assert_eq!(enlarged(&[VOLUMES, (0x0c, 1, 8191)], 100_000), Some(90_112));
        assert_eq!(enlarged(&[VOLUMES], 1 << 40), Some((1 << 32) - 2 * 8192));
        assert_eq!(enlarged(&[VOLUMES], 81_919), None);
        assert_eq!(enlarged(&[VOLUMES, (0x83, 80_000, 1)], 100_000), None);
        assert_eq!(
            enlarged(&[(PROTECTIVE_TYPE, 1, 33), VOLUMES], 100_000),
            None
        );
        assert_eq!(enlarged(&[], 100_000), None);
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
