//! The partitions that a board boots from: one that it uses, one that is free for the next image, and the sector by
//! which its loader chooses.
//!
//! `hearth flash` makes such a card for a Raspberry Pi. Its first partition has a file for the loader alone,
//! `autoboot.txt`, whose text is one of those that a [`BootChoice`] has. A board that is upgraded over the network
//! writes to the partition that it did not boot from, and to that one sector, and nowhere else.
//!
//! Source: the Raspberry Pi's documentation, `autoboot.txt`; the FAT specification (Microsoft, 2000) for where a file
//! system's first file lies.

use crate::mbr;
use crate::partition::{self, FirstSector};
use el2_hyp::volume::{Extent, Sector};

/// A file system that loaders read: FAT32, found by sector numbers.
pub const BOOT_TYPE: u8 = 0x0c;
/// The partitions that hold what a board boots, by the loader's count, which begins with 1.
pub const SLOTS: [u8; 2] = [2, 3];
/// Bytes of `autoboot.txt`, whatever it says: so it is changed by writing one sector.
pub const CHOICE_BYTES: usize = 128;

/// What a loader is told to boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootChoice {
    /// This partition of [`SLOTS`], by its place there. Every loader understands it.
    Usual(usize),
    /// That one, and the other after a restart with the wish to try it. Loaders before October 2022 do not know the
    /// section in which the other stands, and would take it for the usual one: so this is written for those alone that
    /// say that they do, and only while something is tried.
    Trial(usize),
}

impl BootChoice {
    const ALL: [Self; 4] = [
        Self::Usual(0),
        Self::Usual(1),
        Self::Trial(0),
        Self::Trial(1),
    ];

    /// The file, in the sector that holds it.
    #[must_use]
    pub fn sector(self) -> FirstSector {
        let text: &[u8] = match self {
            Self::Usual(0) => b"boot_partition=2",
            Self::Usual(_) => b"boot_partition=3",
            Self::Trial(0) => {
                b"[all]\ntryboot_a_b=1\nboot_partition=2\n[tryboot]\nboot_partition=3"
            }
            Self::Trial(_) => {
                b"[all]\ntryboot_a_b=1\nboot_partition=3\n[tryboot]\nboot_partition=2"
            }
        };
        let mut sector = [0; 512];
        sector[..CHOICE_BYTES].fill(b'\n');
        sector[..text.len()].copy_from_slice(text);
        sector
    }

    /// What a sector says; none if it is another.
    #[must_use]
    pub fn read(sector: &FirstSector) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.sector() == *sector)
    }

    /// The partition that is booted after any restart without a wish.
    #[must_use]
    pub const fn usual(self) -> usize {
        match self {
            Self::Usual(slot) | Self::Trial(slot) => slot,
        }
    }
}

/// Where they are on a card.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootSlots {
    /// Those of [`SLOTS`].
    pub boot: [Extent; 2],
    /// The partition with the choice.
    pub start: Extent,
}

impl BootSlots {
    /// The partitions of a disk of `sectors` that begins like this; none if it is no such card.
    #[must_use]
    pub fn find(first: &FirstSector, sectors: u64) -> Option<Self> {
        if !partition::has_partitions(first) {
            return None;
        }
        let mut found =
            mbr::entries(first).map(|it| it.extent(sectors).filter(|_| it.kind == BOOT_TYPE));
        let mut next = || found.next().flatten();
        let all = [next()?, next()?, next()?];
        // Writing to one never reaches another, nor the volumes.
        let volumes = partition::find(first, sectors).ok();
        let others = |n: usize| all[n + 1..].iter().chain(&volumes);
        let apart = (0..all.len()).all(|n| others(n).all(|other| !all[n].overlaps(other)));
        let [start, one, other] = all;
        apart.then_some(Self {
            boot: [one, other],
            start,
        })
    }

    /// The sector of the choice, in a partition that begins like this: the first file's in its file system. It is the
    /// one if [`BootChoice::read`] says so.
    #[must_use]
    pub fn choice(&self, begins: &FirstSector) -> Option<Sector> {
        let short = |at: usize| u64::from(u16::from_le_bytes([begins[at], begins[at + 1]]));
        let (cluster, reserved, tables) = (u64::from(begins[13]), short(14), u64::from(begins[16]));
        let table = short(36) | short(38) << 16;
        // The first cluster has the root's entries, the second the first file.
        let at = reserved + tables * table + cluster;
        (at < self.start.sectors()).then(|| Sector(self.start.first().0 + at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_one_sector_and_read_as_it_was_written() {
        for choice in BootChoice::ALL {
            let sector = choice.sector();
            assert_eq!(BootChoice::read(&sector), Some(choice));
            assert!(sector[CHOICE_BYTES..].iter().all(|byte| *byte == 0));
            let mut other = sector;
            other[CHOICE_BYTES - 1] = b'#';
            assert_eq!(BootChoice::read(&other), None);
        }
        assert_eq!(BootChoice::read(&[0; 512]), None);
    }

    /// A first sector with partitions: type, first sector, sectors.
    fn record(partitions: &[(u8, u32, u32)]) -> FirstSector {
        let mut sector = [0; 512];
        for (n, (kind, first, sectors)) in partitions.iter().enumerate() {
            let entry = &mut sector[446 + n * 16..][..16];
            entry[4] = *kind;
            entry[8..12].copy_from_slice(&first.to_le_bytes());
            entry[12..].copy_from_slice(&sectors.to_le_bytes());
        }
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        sector
    }

    #[test]
    fn only_a_card_with_three_partitions_in_a_row_has_slots() {
        let good = [
            (0x0c, 100, 100),
            (0x0c, 200, 50),
            (0x0c, 300, 50),
            (0xda, 400, 9),
        ];
        let found = BootSlots::find(&record(&good), 1000).unwrap();
        assert_eq!(found.boot[1], Extent::new(Sector(300), 50).unwrap());
        assert_eq!(BootSlots::find(&record(&good[..2]), 1000), None);
        assert_eq!(BootSlots::find(&record(&good), 349), None);
        let into_volumes = [good[0], good[1], good[2], (0xda, 349, 5000)];
        assert_eq!(BootSlots::find(&record(&into_volumes), 10_000), None);
        for wrong in [
            (0x0c, 249, 50),
            (0x83, 300, 50),
            (0x0c, 0, 50),
            (0x0c, 300, 0),
        ] {
            let card = [good[0], good[1], wrong];
            assert_eq!(BootSlots::find(&record(&card), 1000), None, "{wrong:?}");
        }
    }

    #[test]
    fn the_choice_lies_in_its_partition() {
        let slots = BootSlots::find(
            &record(&[(0x0c, 100, 100), (0x0c, 200, 50), (0x0c, 300, 50)]),
            1000,
        );
        let slots = slots.unwrap();
        let mut begins = [0; 512];
        (begins[13], begins[14], begins[16], begins[36]) = (1, 32, 2, 20);
        assert_eq!(slots.choice(&begins), Some(Sector(100 + 32 + 40 + 1)));
        begins[38] = 1;
        assert_eq!(slots.choice(&begins), None);
        assert_eq!(slots.choice(&[0xff; 512]), None);
    }
}
