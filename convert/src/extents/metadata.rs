//! What a disk says of its volumes that are replicated: a few bytes for each, which their replication alone
//! understands.
//!
//! They lie in the first MiB, behind the journal's two areas. A mark has a sector in each place; a change writes the
//! older one, with the next number, so a write that is torn leaves the one before. All numbers are little-endian:
//!
//! | offset | bytes | |
//! |---|---|---|
//! | 0 | 8 | `HEARTHRM` |
//! | 8 | 4 | format version, 1 |
//! | 12 | 4 | CRC-32C of the sector, with zeros in place of these 4 bytes |
//! | 16 | 8 | sequence number, from 1; even ones lie in the first place |
//! | 24 | 64 | the volume's name, zeros behind |
//! | 88 | 32 | what the mark says |

use el2_hyp::record::checksum;
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use storage::VolumeName;

/// Where the two places begin.
pub const START: [Sector; 2] = [Sector(1008), Sector(2032)];
/// Sectors of a place, and marks of a disk, at most.
pub const SECTORS: usize = 16;
/// Bytes of a place.
pub const REGION_BYTES: usize = SECTORS * SECTOR_BYTES as usize;
/// Bytes that a mark says.
pub const PAYLOAD_BYTES: usize = 32;

const MAGIC: [u8; 8] = *b"HEARTHRM";
const VERSION: u32 = 1;
const CRC: core::ops::Range<usize> = 12..16;
const NAME: usize = 24;
const PAYLOAD: usize = NAME + 64;

/// A sector's bytes.
type Bytes = [u8; SECTOR_BYTES as usize];

/// A mark.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    sequence: u64,
    name: VolumeName,
    payload: [u8; PAYLOAD_BYTES],
}

impl Entry {
    fn read(sector: &[u8]) -> Option<Self> {
        let sector: &Bytes = sector.try_into().ok()?;
        let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| sector[at + byte]));
        if !sector.starts_with(&MAGIC) || number(8) != VERSION || number(CRC.start) != sum(sector) {
            return None;
        }
        let name = sector[NAME..PAYLOAD].split(|byte| *byte == 0).next()?;
        let (low, high) = (number(16), number(20));
        Some(Self {
            sequence: u64::from(low) | u64::from(high) << 32,
            name: VolumeName::new(core::str::from_utf8(name).ok()?)?,
            payload: sector[PAYLOAD..PAYLOAD + PAYLOAD_BYTES].try_into().ok()?,
        })
    }
}

fn sum(sector: &Bytes) -> u32 {
    let mut covered = *sector;
    covered[CRC].fill(0);
    !checksum::update(!0, &covered)
}

/// The marks of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataTable([Option<Entry>; SECTORS]);

impl MetadataTable {
    /// None.
    pub const NONE: Self = Self([const { None }; SECTORS]);

    /// The marks of a disk that has these bytes in its two places. What is damaged is none.
    pub fn read(places: [&[u8; REGION_BYTES]; 2]) -> Self {
        Self(core::array::from_fn(|at| {
            let at = at * SECTOR_BYTES as usize;
            let read =
                |place: &[u8; REGION_BYTES]| Entry::read(&place[at..at + SECTOR_BYTES as usize]);
            let both = places.map(read).into_iter().flatten();
            both.max_by_key(|mark| mark.sequence)
        }))
    }

    /// What the mark of a volume says, if it has one.
    pub fn find(&self, name: &VolumeName) -> Option<&[u8; PAYLOAD_BYTES]> {
        let mut marks = self.0.iter().flatten();
        marks
            .find(|mark| mark.name == *name)
            .map(|mark| &mark.payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(sequence: u8, payload: u8) -> [u8; REGION_BYTES] {
        let mut sector: Bytes = [0; _];
        sector[..8].copy_from_slice(&MAGIC);
        (sector[8], sector[16]) = (1, sequence);
        sector[NAME..][..4].copy_from_slice(b"data");
        sector[PAYLOAD..][..PAYLOAD_BYTES].fill(payload);
        let sum = sum(&sector);
        sector[CRC].copy_from_slice(&sum.to_le_bytes());
        let mut region = [0; REGION_BYTES];
        region[..sector.len()].copy_from_slice(&sector);
        region
    }

    #[test]
    fn the_newer_sector_counts_unless_it_is_torn() {
        let (mut newer, older) = (region(6, 6), region(5, 5));
        let name = VolumeName::new("data").unwrap();
        let find =
            |places: [&[u8; REGION_BYTES]; 2]| MetadataTable::read(places).find(&name).copied();
        assert_eq!(find([&region(6, 6), &older]), Some([6; PAYLOAD_BYTES]));
        newer[300] ^= 1;
        assert_eq!(find([&newer, &older]), Some([5; PAYLOAD_BYTES]));
        assert_eq!(find([&newer, &newer]), None);
    }
}
