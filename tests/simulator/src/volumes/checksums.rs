//! The blocks of simulated volumes, and their checksums.

use std::ops::RangeInclusive;

use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{BLOCK, SECTOR};

use super::disk::{is_uniform, number};

/// Sectors of a block.
pub const BLOCK_SECTORS: usize = BLOCK / SECTOR;

/// A volume's number, and the number of one of its blocks.
pub type BlockId = (usize, usize);

/// The blocks that `run` touches.
pub fn blocks_of(run: &SectorRange) -> impl Iterator<Item = BlockId> + use<> {
    let (volume, first) = (usize::from(run.volume), run.first as usize);
    let end = first + run.sectors as usize;
    (first / BLOCK_SECTORS..end.div_ceil(BLOCK_SECTORS)).map(move |block| (volume, block))
}

/// The checksum of a block whose sectors are filled with these numbers.
fn checksum(sectors: impl IntoIterator<Item = u64>) -> u32 {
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
