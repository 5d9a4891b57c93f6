//! A copy of a volume as it was at one moment, while its guest writes.
//!
//! It is copied piece by piece. Whoever wants to write to a piece that was not copied yet waits until it was, and that
//! one is the next.

use alloc::vec::Vec;

use el2_hyp::volume::{Extent, Sector};

/// A bit for each of so many units at most: larger volumes have larger units.
const MAX_UNITS: u64 = 1 << 20;

/// How far a copy is.
pub struct Snapshot {
    source: Extent,
    /// Sectors that are copied at once.
    piece: u64,
    /// Sectors of a unit: some pieces.
    unit: u64,
    /// Units that were copied, a bit each.
    copied: Vec<u64>,
    /// The unit that is being copied, and its sectors that were.
    current: Option<(u64, u64)>,
    /// The first that may not have been copied.
    next: u64,
    /// Who waits for the longest time wants to write there.
    wanted: Option<u64>,
    /// Sectors that were copied.
    done: u64,
}

impl Snapshot {
    /// Begins to copy a volume, so many sectors at once; none if there is no memory for that.
    #[must_use]
    pub fn new(source: Extent, piece: u64) -> Option<Self> {
        let pieces = source.sectors().div_ceil(piece);
        let unit = piece * pieces.div_ceil(MAX_UNITS).next_power_of_two();
        let words = source.sectors().div_ceil(unit).div_ceil(u64::BITS.into()) as usize;
        let mut copied = Vec::new();
        copied.try_reserve_exact(words).ok()?;
        copied.resize(words, 0);
        Some(Self {
            source,
            piece,
            unit,
            copied,
            current: None,
            next: 0,
            wanted: None,
            done: 0,
        })
    }

    /// Whether these sectors of the disk can be written. If not, they can be when the next units were copied.
    pub fn allows(&mut self, first: Sector, sectors: u64) -> bool {
        let Some(written) = Extent::new(first, sectors).filter(|it| it.overlaps(&self.source))
        else {
            return true;
        };
        let start = self.source.first().0;
        let from = written.first().0.saturating_sub(start) / self.unit;
        let last = (written.end().0.min(self.source.end().0) - 1 - start) / self.unit;
        let missing = (from..=last).find(|unit| !self.has(*unit));
        self.wanted = self.wanted.or(missing);
        missing.is_none()
    }

    /// Whether somebody waits for it.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.wanted.is_some()
    }

    /// What to copy next; none when all is.
    pub fn next_part(&mut self) -> Option<Extent> {
        let units = self.source.sectors().div_ceil(self.unit);
        if self.current.is_none() {
            while self.next < units && self.has(self.next) {
                self.next += 1;
            }
            let wanted = self.wanted.take().filter(|unit| !self.has(*unit));
            let unit = wanted.or((self.next < units).then_some(self.next))?;
            self.current = Some((unit, 0));
        }
        let (unit, done) = self.current?;
        let from = unit * self.unit + done;
        let left = (self.unit - done).min(self.source.sectors() - from);
        self.source.part(from, left.min(self.piece))
    }

    /// What [`next_part`](Self::next_part) said was read: it may change. Who waits asks again, the first one first. A
    /// part of another volume changes nothing.
    pub fn read(&mut self, part: Extent) {
        let Some((unit, done)) = self.current.filter(|_| part.overlaps(&self.source)) else {
            return;
        };
        let done = done + part.sectors();
        self.done += part.sectors();
        let whole = self.unit.min(self.source.sectors() - unit * self.unit);
        self.current = Some((unit, done)).filter(|_| done < whole);
        if done >= whole {
            self.copied[(unit / 64) as usize] |= 1 << (unit % 64);
            self.wanted = None;
        }
    }

    /// How many sectors were copied.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.done
    }

    fn has(&self, unit: u64) -> bool {
        self.copied[(unit / 64) as usize] >> (unit % 64) & 1 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(first: u64, sectors: u64) -> Extent {
        Extent::new(Sector(first), sectors).unwrap()
    }

    #[test]
    fn all_is_copied_once_and_what_is_wanted_first() {
        let mut snapshot = Snapshot::new(extent(100, 10), 4).unwrap();
        assert!(snapshot.allows(Sector(90), 10), "another volume's");
        assert!(snapshot.allows(Sector(110), 4));
        let first = snapshot.next_part().unwrap();
        assert_eq!(first, extent(100, 4));
        assert!(!snapshot.allows(Sector(109), 2));
        assert!(!snapshot.allows(Sector(103), 1), "it was not read yet");
        snapshot.read(first);
        assert!(snapshot.allows(Sector(96), 8));
        assert!(!snapshot.allows(Sector(109), 1));
        assert!(!snapshot.allows(Sector(103), 2), "it reaches into the next");
        let rest: Vec<_> = core::iter::from_fn(|| {
            let part = snapshot.next_part()?;
            snapshot.read(part);
            Some(part)
        })
        .collect();
        assert_eq!(rest, [extent(108, 2), extent(104, 4)]);
        assert!(snapshot.allows(Sector(100), 10));
        assert_eq!(snapshot.done(), 10);
    }

    #[test]
    fn who_waits_first_is_served_first() {
        let mut snapshot = Snapshot::new(extent(0, 9), 1).unwrap();
        let first = snapshot.next_part().unwrap();
        assert!(!snapshot.allows(Sector(5), 1) && !snapshot.allows(Sector(7), 1));
        snapshot.read(first);
        // Both ask again, and a newcomer behind them.
        assert!([5, 7, 8].map(|at| snapshot.allows(Sector(at), 1)) == [false; 3]);
        assert_eq!(snapshot.next_part(), Some(extent(5, 1)));
    }

    #[test]
    fn a_large_volume_has_larger_units() {
        let sectors = MAX_UNITS * 3 + 1;
        let mut snapshot = Snapshot::new(extent(0, sectors), 1).unwrap();
        assert_eq!(snapshot.unit, 4);
        assert!(!snapshot.allows(Sector(sectors - 1), 1));
        // The last unit has one sector, the first has four.
        let order = [sectors - 1, 0, 1, 2, 3, 4].map(|at| extent(at, 1));
        for (at, part) in order.into_iter().enumerate() {
            assert_eq!(snapshot.next_part(), Some(part));
            snapshot.read(part);
            assert_eq!(snapshot.allows(Sector(2), 1), at >= 4);
        }
    }

    /// What is copied is what was there at the beginning, whatever is written meanwhile.
    #[test]
    fn the_copy_is_of_one_moment() {
        let mut dice = 1u64;
        let mut roll = |sides: u64| {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (dice >> 33) % sides
        };
        for _ in 0..200 {
            let (sectors, piece) = (1 + roll(200), 1 + roll(9));
            let mut disk: Vec<u64> = (0..sectors).collect();
            let mut copy = disk.clone();
            copy.fill(u64::MAX);
            let mut snapshot = Snapshot::new(extent(0, sectors), piece).unwrap();
            while let Some(part) = snapshot.next_part() {
                for _ in 0..roll(4) {
                    let first = roll(sectors);
                    let count = 1 + roll(sectors - first);
                    if snapshot.allows(Sector(first), count) {
                        disk[first as usize..][..count as usize].fill(u64::MAX - 1);
                    }
                }
                let range = part.first().0 as usize..part.end().0 as usize;
                copy[range.clone()].copy_from_slice(&disk[range]);
                snapshot.read(part);
            }
            assert!(copy.iter().copied().eq(0..sectors));
        }
    }
}
