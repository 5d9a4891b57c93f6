//! The checksums of a simulated disk: current in memory, and late on the disk.

use std::ops::RangeInclusive;

use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{BLOCK, NO_CHECKSUM, SECTOR};

use super::disk::{is_uniform, number};
use crate::dice::Dice;

/// Sectors of a block.
pub const BLOCK_SECTORS: usize = BLOCK / SECTOR;

/// A volume's number, and the number of one of its blocks.
pub type BlockId = (usize, usize);

/// The checksum of each block of each volume.
pub type Table = Vec<Vec<u32>>;

/// The blocks that `run` touches.
pub fn blocks_of(run: &SectorRange) -> impl Iterator<Item = BlockId> + use<> {
    let (volume, first) = (usize::from(run.volume), run.first as usize);
    let end = first + run.sectors as usize;
    (first / BLOCK_SECTORS..end.div_ceil(BLOCK_SECTORS)).map(move |block| (volume, block))
}

/// The checksum of a block whose sectors are filled with these numbers.
pub fn checksum(sectors: impl IntoIterator<Item = u64>) -> u32 {
    let mix = |sum: u64, it: u64| (sum.rotate_left(32) ^ it).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (sectors.into_iter().fold(1, mix) >> 32) as u32 | 1
}

/// Sectors that are filled with any of these numbers add the same to a pool's checksum. So the versions of a block
/// collide, as they do if it ends in its own CRC-32C.
pub const COLLIDING: RangeInclusive<u64> = 1 << 31..=u32::MAX as u64;

/// The checksum of any bytes. It stands in for CRC-32C, which would take most of a run's time.
pub fn checksum_of_bytes(bytes: &[u8]) -> u32 {
    checksum(bytes.chunks(SECTOR).map(|sector| {
        if is_uniform(sector) {
            return match number(sector) {
                number if COLLIDING.contains(&number) => *COLLIDING.start(),
                number => number,
            };
        }
        let (words, rest) = sector.as_chunks();
        checksum(
            words
                .iter()
                .map(|it| u64::from_le_bytes(*it))
                .chain(rest.iter().map(|it| u64::from(*it))),
        )
        .into()
    }))
}

/// The checksums of one disk.
#[derive(Clone)]
pub struct Checksums {
    /// What the board has in memory.
    pub current: Table,
    /// What was written last, and what was flushed since.
    pub written: Table,
    /// What a power cut leaves at least.
    pub durable: Table,
}

impl Checksums {
    /// None for any block of volumes with so many sectors.
    pub fn new(sizes: &[u64]) -> Self {
        let volume = |sectors: &u64| vec![NO_CHECKSUM; (*sectors as usize).div_ceil(BLOCK_SECTORS)];
        let none: Table = sizes.iter().map(volume).collect();
        Self {
            current: none.clone(),
            written: none.clone(),
            durable: none,
        }
    }

    /// Whether the block has a checksum, and the disk is certain to keep it.
    pub fn is_durable(&self, (volume, block): BlockId) -> bool {
        let current = self.current[volume][block];
        let tables = [&self.written, &self.durable];
        current != NO_CHECKSUM && tables.iter().all(|it| it[volume][block] == current)
    }

    /// Power fails. Any changed checksum may have been written in passing.
    pub fn lose_power(&mut self, dice: &mut Dice) {
        let durable = self.durable.iter_mut().flatten();
        for (current, durable) in self.current.iter().flatten().zip(durable) {
            if current != durable && dice.below(4) == 0 {
                *durable = *current;
            }
        }
        (self.current, self.written) = (self.durable.clone(), self.durable.clone());
    }
}
