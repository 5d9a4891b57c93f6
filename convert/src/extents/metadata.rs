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
pub type Bytes = [u8; SECTOR_BYTES as usize];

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

    fn to_bytes(&self) -> Bytes {
        let mut sector = [0; _];
        sector[..8].copy_from_slice(&MAGIC);
        sector[8..12].copy_from_slice(&VERSION.to_le_bytes());
        sector[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        let name = self.name.as_str().as_bytes();
        sector[NAME..NAME + name.len()].copy_from_slice(name);
        sector[PAYLOAD..PAYLOAD + PAYLOAD_BYTES].copy_from_slice(&self.payload);
        let sum = sum(&sector);
        sector[CRC].copy_from_slice(&sum.to_le_bytes());
        sector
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

    /// Gives a volume another mark: the sector that is to be written for that. None if the disk has as many marks as it
    /// can, all of volumes that it `has`.
    pub fn write(
        &mut self,
        name: &VolumeName,
        payload: &[u8; PAYLOAD_BYTES],
        has: impl Fn(&VolumeName) -> bool,
    ) -> Option<(Sector, Bytes)> {
        let is_its = |mark: &Option<Entry>| mark.as_ref().is_some_and(|mark| mark.name == *name);
        let own = self.0.iter().position(is_its);
        let is_free = |mark: &Option<Entry>| mark.as_ref().is_none_or(|mark| !has(&mark.name));
        let at = own.or_else(|| self.0.iter().position(is_free))?;
        let sequence = self.0[at].as_ref().map_or(0, |mark| mark.sequence) + 1;
        let mark = Entry {
            sequence,
            name: name.clone(),
            payload: *payload,
        };
        let place = START[(sequence % 2) as usize];
        let bytes = mark.to_bytes();
        self.0[at] = Some(mark);
        Some((Sector(place.0 + at as u64), bytes))
    }

    /// Where the mark of a volume lies, to be cleared in both places when the volume becomes another.
    pub fn places(&self, name: &VolumeName) -> Option<[Sector; 2]> {
        let mut marks = self.0.iter();
        let at = marks.position(|it| it.as_ref().is_some_and(|mark| mark.name == *name))?;
        Some(START.map(|start| Sector(start.0 + at as u64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk's places, as they are written.
    struct Disk([[u8; REGION_BYTES]; 2]);

    impl Disk {
        fn write(&mut self, (sector, bytes): (Sector, Bytes)) {
            let place = usize::from(sector >= START[1]);
            let at = (sector.0 - START[place].0) as usize * bytes.len();
            self.0[place][at..at + bytes.len()].copy_from_slice(&bytes);
        }

        fn read(&self) -> MetadataTable {
            MetadataTable::read([&self.0[0], &self.0[1]])
        }
    }

    fn name(text: &str) -> VolumeName {
        VolumeName::new(text).unwrap()
    }

    #[test]
    fn what_was_written_is_found_and_a_torn_change_leaves_the_one_before() {
        let mut disk = Disk([[0; REGION_BYTES]; 2]);
        assert_eq!(disk.read(), MetadataTable::NONE);
        let mut marks = MetadataTable::NONE;
        for payload in 1..=5 {
            disk.write(
                marks
                    .write(&name("data"), &[payload; PAYLOAD_BYTES], |_| true)
                    .unwrap(),
            );
            disk.write(
                marks
                    .write(&name("log"), &[payload + 100; PAYLOAD_BYTES], |_| true)
                    .unwrap(),
            );
            assert_eq!(disk.read(), marks);
        }
        let (sector, mut torn) = marks
            .write(&name("data"), &[6; PAYLOAD_BYTES], |_| true)
            .unwrap();
        torn[300] ^= 1;
        disk.write((sector, torn));
        assert_eq!(disk.read().find(&name("data")), Some(&[5; PAYLOAD_BYTES]));
        assert_eq!(disk.read().find(&name("log")), Some(&[105; PAYLOAD_BYTES]));
        let cleared = marks.places(&name("log")).unwrap();
        cleared
            .into_iter()
            .for_each(|sector| disk.write((sector, [0; _])));
        assert_eq!(disk.read().find(&name("log")), None);
    }

    #[test]
    fn a_disk_has_so_many_marks() {
        let mut marks = MetadataTable::NONE;
        let mut disk = Disk([[0; REGION_BYTES]; 2]);
        for at in 0..SECTORS {
            let made = marks.write(&name(&format!("v{at}")), &[0; PAYLOAD_BYTES], |_| true);
            disk.write(made.unwrap());
        }
        assert_eq!(
            marks.write(&name("more"), &[0; PAYLOAD_BYTES], |_| true),
            None
        );
        assert!(
            marks
                .write(&name("v3"), &[1; PAYLOAD_BYTES], |_| true)
                .is_some()
        );
        // That of a volume that is gone makes room.
        let is_there = |it: &VolumeName| *it != name("v5");
        disk.write(
            marks
                .write(&name("more"), &[7; PAYLOAD_BYTES], is_there)
                .unwrap(),
        );
        assert_eq!(disk.read().find(&name("more")), Some(&[7; PAYLOAD_BYTES]));
        assert_eq!(disk.read().find(&name("v5")), None);
    }
}
