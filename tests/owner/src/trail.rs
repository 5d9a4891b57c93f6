//! What a whole volume must hold, given the stamp in its first sector.
//!
//! A guest also writes each stamp into a sector that no other stamp has. A volume therefore holds a *trail*: the stamp
//! of its first sector, the one that this has replaced, and so on. All its other sectors are zeros, or what a
//! converted volume has held.

use std::collections::BTreeMap;
use std::iter::successors;

use crate::oracle::{NO_STAMP, SECTOR_BYTES, Stamp, sector_with, stamp_in};

/// The sectors after the first of the smallest volume, which has 2 MiB.
const SECTORS: u64 = 4_095;
/// Spreads the stamps over all chunks. It has no factor in common with [`SECTORS`].
const STRIDE: u64 = 2_531;

struct Write {
    /// The stamp that the first sector had before.
    replaced: Stamp,
    /// Until it is, either of its two sectors may be there without the other.
    is_flushed: bool,
}

#[derive(Default)]
pub struct Trails {
    writes: BTreeMap<Stamp, Write>,
    /// What volumes held before the stamp with which their trails begin, unless that was zeros.
    origins: BTreeMap<Stamp, Vec<u8>>,
}

fn sector_of(stamp: Stamp) -> u64 {
    1 + stamp * STRIDE % SECTORS
}

impl Trails {
    /// Notes that a guest is about to write `stamp`, and returns its sector.
    pub fn begin(&mut self, stamp: Stamp, replaced: Stamp) -> u64 {
        assert!(stamp < SECTORS, "the history has more writes than sectors");
        let is_flushed = false;
        self.writes.insert(
            stamp,
            Write {
                replaced,
                is_flushed,
            },
        );
        sector_of(stamp)
    }

    pub fn note_flush(&mut self, stamp: Stamp) {
        self.writes
            .entry(stamp)
            .and_modify(|it| it.is_flushed = true);
    }

    pub fn set_origin(&mut self, stamp: Stamp, image: Vec<u8>) {
        self.origins.insert(stamp, image);
    }

    /// Describes the first sector of `volume` that does not fit its trail.
    pub fn find_mistake(&self, volume: &[u8]) -> Option<String> {
        let earlier = |it: &Stamp| Some(self.writes.get(it)?.replaced);
        let mut trail = Vec::from_iter(successors(Some(stamp_in(volume)), earlier));
        let origin = trail.pop().and_then(|it| self.origins.get(&it));
        let trail = BTreeMap::from_iter(trail.into_iter().map(|it| (sector_of(it), it)));
        let is_unflushed = |it| self.writes.get(&it).is_some_and(|write| !write.is_flushed);
        let zeros = sector_with(NO_STAMP);
        let mut sectors = (0..).zip(volume.chunks(SECTOR_BYTES)).skip(1);
        sectors.find_map(|(number, bytes)| {
            let (found, expected) = (stamp_in(bytes), trail.get(&number).copied());
            let original = origin.and_then(|it| it.chunks(SECTOR_BYTES).nth(number as usize));
            let is_untouched =
                bytes == original.unwrap_or(&zeros) && expected.is_none_or(is_unflushed);
            let may_be_there =
                expected == Some(found) || is_unflushed(found) && sector_of(found) == number;
            let is_right = is_untouched || may_be_there && bytes == sector_with(found);
            (!is_right).then(|| format!("sector {number} has {found} instead of {expected:?}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(first: Stamp, trail: &[Stamp]) -> Vec<u8> {
        let mut sectors = vec![sector_with(NO_STAMP); 1 + SECTORS as usize];
        sectors[0] = sector_with(first);
        for stamp in trail {
            sectors[sector_of(*stamp) as usize] = sector_with(*stamp);
        }
        sectors.concat()
    }

    #[test]
    fn a_volume_has_the_flushed_writes_of_its_own_past_and_no_others() {
        let mut trails = Trails::default();
        // The volume was rolled back from 3 to 2, and 5 was cut short.
        for (stamp, replaced) in [(2, NO_STAMP), (3, 2), (4, 2)] {
            trails.begin(stamp, replaced);
            trails.note_flush(stamp);
        }
        trails.begin(5, 4);
        let is_whole =
            |first, trail: &[Stamp]| trails.find_mistake(&volume(first, trail)).is_none();
        assert!(is_whole(4, &[2, 4]) && is_whole(4, &[2, 4, 5]) && is_whole(5, &[2, 4]));
        assert!(!is_whole(4, &[4]) && !is_whole(4, &[2, 3, 4]) && !is_whole(2, &[2, 4]));
        let mut torn = volume(2, &[2]);
        torn[1_000] = 1;
        assert!(trails.find_mistake(&torn).is_some());
    }
}
