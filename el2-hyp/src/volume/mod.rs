//! Where a guest's disk has its bytes.
//!
//! A block device ([`crate::device::virtio::block`]) is made with one of two kinds:
//! - *local*: an [`Extent`] of the sectors that the board offers. It outlives the guest and the board.
//! - *ephemeral*: an [`overlay`] over a read-only image, which lies in memory in [`pieces`]. What the guest writes lies
//!   in memory, and is forgotten when the guest starts anew.
//!
//! Nothing here does input or output.

pub mod overlay;
pub mod pieces;

/// Sectors of a block, the unit of checksums and of a guest's file system.
pub const BLOCK_SECTORS: u64 = 8;

/// Bytes of a sector, the unit in which disks and virtio count, whatever the medium's own is.
pub const SECTOR_BYTES: u64 = 512;

/// The place of a sector on a disk, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sector(pub u64);

/// A run of sectors of a disk: at least one, and its end is a number of a sector, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    first: Sector,
    sectors: u64,
}

impl Extent {
    /// The `sectors` from `first` on; `None` if there are none, or if they end past the last possible sector.
    pub const fn new(first: Sector, sectors: u64) -> Option<Self> {
        match first.0.checked_add(sectors) {
            Some(_) if sectors > 0 => Some(Self { first, sectors }),
            _ => None,
        }
    }

    /// The first sector.
    pub const fn first(&self) -> Sector {
        self.first
    }

    /// How many sectors it has.
    pub const fn sectors(&self) -> u64 {
        self.sectors
    }

    /// The first sector behind it.
    pub const fn end(&self) -> Sector {
        Sector(self.first.0 + self.sectors)
    }

    /// Whether the two share a sector.
    pub const fn overlaps(&self, other: &Self) -> bool {
        self.first.0 < other.end().0 && other.first.0 < self.end().0
    }

    /// The `sectors` from this extent's sector number `from` on, as an extent of the disk; `None` unless all of them
    /// lie in this one.
    #[inline]
    pub const fn part(&self, from: u64, sectors: u64) -> Option<Self> {
        match from.checked_add(sectors) {
            Some(end) if sectors > 0 && end <= self.sectors => Some(Self {
                first: Sector(self.first.0 + from),
                sectors,
            }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_lies_within() {
        let extent = Extent::new(Sector(100), 10).unwrap();
        assert_eq!(extent.part(0, 10), Some(extent));
        assert_eq!(extent.part(9, 1), Extent::new(Sector(109), 1));
        for (from, sectors) in [(0, 11), (10, 1), (0, 0), (u64::MAX, 1), (1, u64::MAX)] {
            assert_eq!(extent.part(from, sectors), None, "{from} {sectors}");
        }
    }

    #[test]
    fn an_extent_is_not_empty_and_ends() {
        assert_eq!(Extent::new(Sector(5), 0), None);
        assert_eq!(Extent::new(Sector(u64::MAX), 1), None);
        assert!(Extent::new(Sector(u64::MAX - 1), 1).is_some());
    }
}
