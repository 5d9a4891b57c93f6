//! A journal on a board's disk: two areas that take turns, each with a header and sectors of records.
//!
//! Every sector starts with its journal's name and ends with a checksum. Records follow one another across sectors,
//! each behind its length. Every write began a new sector.

use cluster_proto::package::Package;
use cluster_proto::wire::auth::cluster_tag;

use super::frozen::checksum::fnv1a;

const SECTOR_BYTES: usize = 512;
const NAME_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 8;
const SECTOR_BODY: usize = SECTOR_BYTES - NAME_BYTES - CHECKSUM_BYTES;
const LENGTH_BYTES: usize = 2;
/// The start of a header, which includes the format number.
const MAGIC: [u8; 12] = *b"HEARTHJB\x01\0\0\0";

/// Returns a sector's name and body, if its checksum is right for its `place` in the area.
fn open(place: usize, sector: &[u8]) -> Option<(u64, &[u8])> {
    let (covered, end) = sector.split_last_chunk::<CHECKSUM_BYTES>()?;
    let (name, body) = covered.split_first_chunk::<NAME_BYTES>()?;
    let checksum = fnv1a(covered) ^ (place as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (checksum.to_le_bytes() == *end).then_some((u64::from_le_bytes(*name), body))
}

/// The first sector of an area.
pub(super) struct Header {
    name: u64,
    /// A newer journal has a higher number.
    number: u64,
    /// The sectors that the snapshot takes. A journal with fewer is damaged.
    initial_sectors: u64,
    /// Digests of the board's number with the cluster's name, its key and its former key. Zero stands for none.
    marks: [u64; 3],
}

impl Header {
    /// Returns the newest journal's header and area.
    pub(super) fn newest(areas: [&mut [u8]; 2]) -> Option<(Self, &mut [u8])> {
        let journals = areas
            .into_iter()
            .filter_map(|area| Some((Self::read(area)?, area)));
        journals.max_by_key(|(header, _)| header.number)
    }

    fn read(area: &[u8]) -> Option<Self> {
        let (name, body) = open(0, area.get(..SECTOR_BYTES)?)?;
        let (words, _) = body.strip_prefix(&MAGIC)?.as_chunks();
        let [number, _package_digest, initial_sectors, marks @ ..] =
            words.first_chunk::<6>()?.map(u64::from_le_bytes);
        Some(Self {
            name,
            number,
            initial_sectors,
            marks,
        })
    }

    /// False for a journal of 0.1.x.
    pub(super) fn has_marks(&self) -> bool {
        self.marks != [0; 3]
    }

    /// True if the board of `package` wrote this journal. One mark is enough, since names and keys can change.
    pub(super) fn shares_mark(&self, package: &Package<'_>) -> bool {
        let board = fnv1a(&[package.board_number().0]).rotate_left(17);
        let has_mark = |bytes: &[u8]| self.marks.contains(&(fnv1a(bytes) ^ board).max(1));
        let keys = [package.key(), package.settings().former_key];
        has_mark(package.cluster().as_str().as_bytes())
            || (keys.iter().flatten()).any(|key| has_mark(&cluster_tag(key, "").to_le_bytes()))
    }

    /// Moves the bodies of the journal's sectors to the start of `area`. Returns `None` if one is damaged or missing.
    pub(super) fn records<'a>(&self, area: &'a mut [u8]) -> Option<Records<'a>> {
        let mut used = 0;
        for place in 1..area.len() / SECTOR_BYTES {
            let start = place * SECTOR_BYTES;
            let sector = &area[start..start + SECTOR_BYTES];
            // The journal ends at zeros, or at a sector of an older journal.
            if sector.iter().all(|byte| *byte == 0) || open(place, sector)?.0 != self.name {
                break;
            }
            let body = start + NAME_BYTES;
            area.copy_within(body..body + SECTOR_BODY, used);
            used += SECTOR_BODY;
        }
        let is_whole = (used / SECTOR_BODY) as u64 >= self.initial_sectors;
        is_whole.then_some(Records {
            bytes: &area[..used],
            at: 0,
        })
    }
}

/// The records of a journal, in order. A last one whose end is missing is left out.
pub(super) struct Records<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        loop {
            let left = SECTOR_BODY - self.at % SECTOR_BODY;
            let length = self.bytes.get(self.at..)?.first_chunk::<LENGTH_BYTES>()?;
            let length = usize::from(u16::from_le_bytes(*length));
            if left >= LENGTH_BYTES && length > 0 {
                let start = self.at + LENGTH_BYTES;
                let record = self.bytes.get(start..start + length)?;
                self.at = start + length;
                return Some(record);
            }
            // A write ended here, and the next one began a new sector.
            self.at += left;
        }
    }
}
