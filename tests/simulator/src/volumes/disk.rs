//! What the world can do to a board's disk, and what it can see there.
//!
//! Every sector of a volume is filled with one number.

use cluster_proto::ids::Micros;

use super::checksums::{BLOCK_SECTORS, BlockId};
use crate::dice::Dice;

/// The requests that a disk takes at once.
pub const QUEUE_DEPTH: usize = 16;
/// What a rotten sector is filled with. No write has this number.
pub const GARBAGE: u64 = u64::MAX;

/// How a block is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decay {
    /// One of its sectors holds bytes that nobody wrote.
    Rot,
    /// It holds zeros again, as if the disk had kept none of its writes.
    LostWrites,
    /// It cannot be read until it is written again.
    Unreadable,
}

/// The timing and the errors of a disk.
pub struct Drive {
    /// The time.
    pub clock: Micros,
    /// All of the disk's randomness.
    pub dice: Dice,
    /// A request takes less than so many microseconds.
    pub slowness: u64,
    /// The percentage of requests that fail.
    pub failures: u64,
    /// A power cut may keep a write to a pool and lose an earlier one.
    pub tears: bool,
    /// A failed request was a read or a write, so blocks may not match their checksums.
    pub has_failed_a_transfer: bool,
    /// A failed request since the board was switched on was a write or a flush.
    pub has_failed_to_store: bool,
    /// Some of its blocks were damaged on purpose.
    pub has_decayed: bool,
}

impl Drive {
    /// A healthy one.
    pub fn new(seed: u64) -> Self {
        Self {
            clock: Micros(0),
            dice: Dice::new(seed),
            slowness: 500,
            failures: 0,
            tears: true,
            has_failed_a_transfer: false,
            has_failed_to_store: false,
            has_decayed: false,
        }
    }
}

/// The number in each sector of each volume; `None` in a block that is unreadable or fails its checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents(pub Vec<Vec<Option<u64>>>);

impl Contents {
    /// Each sector's volume, index and number.
    pub fn sectors(&self) -> impl Iterator<Item = (usize, usize, Option<u64>)> {
        let volumes = self.0.iter().enumerate();
        volumes.flat_map(|(volume, all)| {
            all.iter()
                .enumerate()
                .map(move |(sector, it)| (volume, sector, *it))
        })
    }

    /// The first bad block among those that `counts` accepts.
    pub fn first_bad(&self, counts: impl Fn(BlockId) -> bool) -> Option<BlockId> {
        let bad = self.sectors().filter(|it| it.2.is_none());
        bad.map(|(volume, sector, _)| (volume, sector / BLOCK_SECTORS))
            .find(|it| counts(*it))
    }

    /// Describes the first sector that differs, in the blocks that both have intact and that `counts` accepts.
    pub fn difference(&self, other: &Self, counts: impl Fn(BlockId) -> bool) -> Option<String> {
        self.sectors().find_map(|(volume, sector, one)| {
            let (one, other) = one.zip(*other.0[volume].get(sector)?)?;
            (one != other && counts((volume, sector / BLOCK_SECTORS))).then(|| {
                format!("sector {sector} of volume {volume}: one has {one}, the other {other}")
            })
        })
    }
}

/// The number that a sector is filled with.
pub fn number(sector: &[u8]) -> u64 {
    u64::from_le_bytes(*sector.first_chunk().expect("a sector"))
}

/// Whether a sector is filled with one number.
pub fn is_uniform(sector: &[u8]) -> bool {
    let word = size_of::<u64>();
    sector.len() >= word && sector[word..] == sector[..sector.len() - word]
}

/// Fills sectors with a number.
pub fn fill(bytes: &mut [u8], number: u64) {
    bytes.copy_from_slice(&number.to_le_bytes().repeat(bytes.len() / size_of::<u64>()));
}
