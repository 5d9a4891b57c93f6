//! Write intents: the regions of a replica in which checksums may be stale.
//!
//! Checksums reached the disk seconds after their blocks. So a replica's volumes were laid end to end and divided into
//! 64 regions, and a region's bit was on the disk before anything was written there. In the other regions, which are
//! called *settled*, a block that fails its checksum is damaged.

use el2_hyp::volume::Extent;

/// The number of regions.
const REGIONS: u64 = u64::BITS as u64;
/// The size of the smallest region: 64 KiB.
const MIN_REGION_SECTORS: u64 = 128;
/// The bits of a record's first word that hold the [`layout_hash`].
const LAYOUT_MASK: u32 = (1 << 24) - 1;
/// Set in every record. Releases before 0.1.2 left zeros in its place.
const PRESENT: u32 = 1 << 24;

/// What is stored behind a volume's replica metadata.
#[derive(Clone, Copy)]
pub(super) struct IntentRecord {
    /// The regions whose checksums may be stale, one bit each.
    regions: u64,
    /// Identifies the volumes for which `regions` was computed.
    pub layout: u32,
}

impl IntentRecord {
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let head = u32::from_le_bytes(*bytes.first_chunk()?);
        (head & PRESENT != 0).then_some(Self {
            regions: u64::from_le_bytes(*bytes.get(8..)?.first_chunk()?),
            layout: head & LAYOUT_MASK,
        })
    }
}

/// Identifies the places and sizes of a replica's volumes, in their guest's order.
#[must_use]
pub fn layout_hash(extents: &mut dyn Iterator<Item = Extent>) -> u32 {
    let numbers = extents.flat_map(|it| [it.first().0, it.sectors()]);
    // Fibonacci hashing: the high bits depend on all bits of the input.
    let mix = |hash: u64, it: u64| (hash.rotate_left(32) ^ it).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (numbers.fold(0, mix) >> 40) as u32
}

/// The settled regions of one volume.
pub(super) struct SettledRegions {
    /// The sectors of the replica's earlier volumes.
    start: u64,
    region_sectors: u64,
    unsettled: u64,
}

impl SettledRegions {
    /// Those of the volume at `index` among all `volumes` of a replica with this `layout`.
    pub fn new(volumes: &[(Extent, IntentRecord)], index: usize, layout: u32) -> Self {
        let sectors = |count| {
            volumes
                .iter()
                .take(count)
                .map(|it| it.0.sectors())
                .sum::<u64>()
        };
        // A volume that has moved or grown since its record leaves everything unsettled.
        let regions = volumes.iter().map(|it| {
            if it.1.layout == layout {
                it.1.regions
            } else {
                u64::MAX
            }
        });
        let region_sectors = sectors(volumes.len()).div_ceil(REGIONS).next_power_of_two();
        Self {
            start: sectors(index),
            region_sectors: region_sectors.max(MIN_REGION_SECTORS),
            unsettled: regions.fold(0, |all, it| all | it),
        }
    }

    /// Whether the block at this sector of the volume is settled.
    pub fn contains(&self, sector: u64) -> bool {
        let region = ((self.start + sector) / self.region_sectors).min(REGIONS - 1);
        self.unsettled >> region & 1 == 0
    }
}
