//! Where on a card everything is.

use disk_layout::mbr;
use disk_layout::partition::{self, FirstSector, PARTITION_TYPE};
use disk_layout::slots::{BOOT_TYPE, BootSlots};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use storage::label::MIN_DISK_BYTES;

/// Everything begins and ends on a multiple of this: cards erase in blocks of 4 MiB and less.
const ALIGN: u64 = 4 << 20;
/// For the partition that tells the loader which one to boot from: FAT32 with the smallest clusters.
const START_BYTES: u64 = 64 << 20;
/// The least for each partition to boot from. FAT32 begins at some 256 MiB with clusters of 4 KiB.
const BOOT_MIN: u64 = 512 << 20;
/// More than the largest image and package need.
const BOOT_MAX: u64 = 2 << 30;
/// A board's driver takes cards of more than this (SDHC and SDXC).
const CARD_MIN: u64 = 2 << 30;
/// What a partition table can tell the place of.
const CARD_MAX: u64 = u32::MAX as u64 * SECTOR_BYTES / ALIGN * ALIGN;

/// FAT32 takes less than this fraction of a partition to boot from.
const BOOT_PER_OVERHEAD: u64 = 256;

/// A card's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Bytes of the card that are used.
    pub bytes: u64,
    /// What tells the loader which of the next two to boot from.
    pub start: Extent,
    /// What the board boots, and room for the next.
    pub boot: [Extent; 2],
    /// Volumes, and the board's memory of its cluster.
    pub volumes: Extent,
}

impl Layout {
    /// For a card of `bytes`, whose partition to boot from has `content` bytes in its files.
    ///
    /// # Errors
    /// How many bytes the card must have.
    pub fn new(bytes: u64, content: u64) -> Result<Self, u64> {
        let bytes = (bytes / ALIGN * ALIGN).min(CARD_MAX);
        // The next image and package may be twice as long.
        let boot_bytes = (2 * content).max(BOOT_MIN).next_multiple_of(ALIGN);
        let boot_at = ALIGN + START_BYTES;
        let volumes_at = boot_at + 2 * boot_bytes;
        let least = volumes_at + MIN_DISK_BYTES;
        let least = least.max(CARD_MIN + ALIGN).next_multiple_of(ALIGN);
        let extent =
            |at: u64, length: u64| Extent::new(Sector(at / SECTOR_BYTES), length / SECTOR_BYTES);
        let fits = bytes.checked_sub(volumes_at).filter(|_| bytes >= least);
        let made = fits.and_then(|left| {
            Some(Self {
                bytes,
                start: extent(ALIGN, START_BYTES)?,
                boot: [
                    extent(boot_at, boot_bytes)?,
                    extent(boot_at + boot_bytes, boot_bytes)?,
                ],
                volumes: extent(volumes_at, left)?,
            })
        });
        made.ok_or(least)
    }

    /// The partitions of an existing card of `bytes`, unless they are not those that [`Self::new`] makes.
    pub fn read(first: &FirstSector, bytes: u64) -> Option<Self> {
        let BootSlots { boot, start } = BootSlots::find(first, bytes / SECTOR_BYTES)?;
        let has = |extent: Extent, least: u64| extent.sectors() * SECTOR_BYTES >= least;
        let layout = Self {
            bytes,
            start,
            boot,
            volumes: partition::find(first, bytes / SECTOR_BYTES).ok()?,
        };
        (has(start, START_BYTES) && boot.iter().all(|it| has(*it, BOOT_MIN))).then_some(layout)
    }

    /// The partitions of a card of `bytes` whose table is lost. `starts_volumes` says whether volumes begin at an
    /// offset.
    pub fn recover(bytes: u64, starts_volumes: impl Fn(u64) -> bool) -> Option<Self> {
        let sizes = (BOOT_MIN..=BOOT_MAX).step_by(ALIGN as usize);
        let mut layouts = sizes.map_while(|boot_bytes| Self::new(bytes, boot_bytes / 2).ok());
        layouts.find(|it| starts_volumes(it.volumes.first().0 * SECTOR_BYTES))
    }

    /// The most bytes that the files of the first partition to boot from can have.
    pub fn boot_capacity(&self) -> u64 {
        let bytes = self.boot[0].sectors() * SECTOR_BYTES;
        bytes - bytes / BOOT_PER_OVERHEAD
    }

    /// The card's first sector, with the partitions and a number for the disk.
    pub fn record(&self, id: u32) -> FirstSector {
        let [first, second] = self.boot;
        let partitions = [
            (BOOT_TYPE, self.start),
            (BOOT_TYPE, first),
            (BOOT_TYPE, second),
            (PARTITION_TYPE, self.volumes),
        ];
        // All of them fit: the card ends before `CARD_MAX`.
        mbr::encode(id, &partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn partitions_follow_each_other_to_the_cards_end() {
        for (bytes, content) in [
            (4 * GIB, 1),
            (31_914_983_424, 40 << 20),
            (8 * GIB, 700 << 20),
        ] {
            let card = Layout::new(bytes, content).unwrap();
            let [first, second] = card.boot;
            assert!(first.sectors() * SECTOR_BYTES >= 2 * content);
            let mut end = ALIGN / SECTOR_BYTES;
            for extent in [card.start, first, second, card.volumes] {
                assert_eq!(extent.first().0, end);
                end += extent.sectors();
            }
            assert_eq!(end * SECTOR_BYTES, card.bytes);
            assert!(bytes - card.bytes < ALIGN, "{bytes} {}", card.bytes);
        }
    }

    #[test]
    fn a_card_too_small_is_told_what_is_enough() {
        for content in [1, 600 << 20, 900 << 20] {
            let least = Layout::new(GIB, content).unwrap_err();
            assert!(Layout::new(least, content).is_ok());
            assert_eq!(Layout::new(least - 1, content), Err(least));
        }
        assert!(Layout::new(2 * GIB, 1).is_err(), "an SDSC card");
    }

    #[test]
    fn a_card_too_large_is_used_as_far_as_its_table_reaches() {
        let card = Layout::new(8 << 40, 1).unwrap();
        assert!(card.volumes.first().0 + card.volumes.sectors() <= u32::MAX.into());
    }
}
