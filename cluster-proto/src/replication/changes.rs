//! The dirty bitmaps: the regions in which other replicas may differ, so that a resync compares only those.
//!
//! Owner and followers all mark the regions that are written. Periodically the owner flushes all replicas, which is
//! called a **barrier**. Once it has completed, a replica can lack only what was written since it began. The owner
//! starts a barrier only when the previous one has completed on its own disk and on all in-sync followers. A follower
//! thus learns from each barrier what the other disks have, and can take over as the owner.
//!
//! This relies on the owner writing to its disk only after all in-sync followers have the data. Another follower may
//! have received more than this one, and reports that in its [`Tail`](super::status::Tail).

use heapless::Vec;

use super::queue::SectorRange;
use super::{PEERS, SECTOR, SEGMENT};
use crate::ids::{BoardId, BoardSet};
use crate::manifest::MAX_GUEST_VOLUMES;

/// Regions of all volumes, at most: larger volumes have larger ones.
const MAX_REGIONS: u64 = 1 << 20;
/// The least that a region has.
const MIN_REGION_SECTORS: u64 = (SEGMENT / SECTOR) as u64;
/// Barriers in one stream after which the other end knows what the owner's disk may lack.
const KNOWN_AFTER: u8 = 2;

/// How the volumes are divided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions {
    /// Sectors of each: a power of two.
    sectors: u64,
    /// The number of each volume's first.
    firsts: Vec<u64, MAX_GUEST_VOLUMES>,
    count: u64,
}

impl Regions {
    /// Those of volumes with so many sectors.
    #[must_use]
    pub fn of(sizes: &[u64]) -> Self {
        let all: u64 = sizes.iter().sum();
        let sectors = all.div_ceil(MAX_REGIONS).next_power_of_two();
        let mut regions = Self {
            sectors: sectors.max(MIN_REGION_SECTORS),
            firsts: Vec::new(),
            count: 0,
        };
        for size in sizes.iter().take(MAX_GUEST_VOLUMES) {
            let fits = regions.firsts.push(regions.count).is_ok();
            debug_assert!(fits, "there are no more");
            regions.count += size.div_ceil(regions.sectors);
        }
        regions
    }

    /// Words of memory that a map of them takes.
    #[must_use]
    pub fn words(&self) -> usize {
        // Some two million bits at most.
        self.count.div_ceil(u64::BITS.into()) as usize
    }

    /// The regions that a run touches.
    #[inline]
    fn touched(&self, run: &SectorRange) -> core::ops::RangeInclusive<u64> {
        let first = self.firsts.get(usize::from(run.volume)).copied();
        let at = |sector: u64| first.unwrap_or(0) + sector / self.sectors;
        let last = run.first + u64::from(run.sectors.max(1)) - 1;
        at(run.first)..=at(last)
    }
}

/// The regions in which other replicas' disks may differ. It outlives the ends, as long as the board is up. `M` has a
/// bit for each region.
pub struct Changes<M> {
    regions: Regions,
    /// Written since the last barrier began.
    newer: M,
    /// For each of the owner's peers, by its place.
    older: [Older<M>; PEERS],
    /// Nothing was written since the last barrier began.
    is_clean: bool,
    /// How many there were in this stream, as the other end counts them.
    barriers: u8,
    /// Boards that may have got more of a former owner than this one.
    ahead: BoardSet,
}

/// What was written before the last barrier began, and is not known to be on one replica's disk.
struct Older<M> {
    map: M,
    /// Other regions are the same on that disk.
    is_known: bool,
    /// The name of that replica.
    of: u32,
    /// The [barrier number](super::intents) that its disk has at least.
    barrier_number: u32,
}

fn set(map: &mut [u64], region: u64) {
    if let Some(status) = map.get_mut((region / 64) as usize) {
        *status |= 1 << (region % 64);
    }
}

fn has(map: &[u64], region: u64) -> bool {
    let status = map.get((region / 64) as usize);
    status.is_none_or(|status| status >> (region % 64) & 1 != 0)
}

impl<M: AsRef<[u64]> + AsMut<[u64]>> Changes<M> {
    /// Nothing is known yet. `map` makes one of so many words, all zero.
    #[must_use]
    pub fn new(regions: Regions, map: impl Fn(usize) -> M) -> Self {
        let words = regions.words();
        Self {
            regions,
            newer: map(words),
            older: core::array::from_fn(|_| Older {
                map: map(words),
                is_known: false,
                of: 0,
                barrier_number: 0,
            }),
            is_clean: true,
            barriers: 0,
            ahead: BoardSet(0),
        }
    }

    /// Nothing is known any more.
    pub fn forget(&mut self) {
        self.newer.as_mut().fill(0);
        for older in &mut self.older {
            older.map.as_mut().fill(0);
            (older.is_known, older.of, older.barrier_number) = (false, 0, 0);
        }
        (self.is_clean, self.barriers) = (true, 0);
    }

    /// What is known begins with a stream of that board.
    pub fn follow(&mut self, owner: BoardId) {
        self.forget();
        self.ahead = BoardSet::ALL.without(owner);
    }

    /// A board has nothing that this one has not.
    pub fn note_level(&mut self, board: BoardId) {
        self.ahead.set(board, false);
    }

    /// Whether a board may have writes of which this one knows nothing.
    #[must_use]
    pub fn may_be_ahead(&self, board: BoardId) -> bool {
        self.ahead.has(board)
    }

    /// Sectors are written.
    pub fn note(&mut self, run: &SectorRange) {
        let (first, last) = self.regions.touched(run).into_inner();
        // A volume that has grown since shares bits with the next one, and always counts as changed beyond the map.
        let mapped = self.newer.as_ref().len() as u64 * u64::from(u64::BITS);
        for region in first..mapped.min(last + 1) {
            set(self.newer.as_mut(), region);
        }
        self.is_clean = false;
    }

    /// Whether nothing was written since the last barrier began.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.is_clean
    }

    /// The member of the set in that place has that name.
    pub fn belong_to(&mut self, at: usize, name: u32) {
        self.older[at].of = name;
    }

    /// The owner begins a barrier.
    pub fn begin_barrier(&mut self) {
        for older in &mut self.older {
            for (older, newer) in older.map.as_mut().iter_mut().zip(self.newer.as_ref()) {
                *older |= newer;
            }
        }
        self.newer.as_mut().fill(0);
        self.is_clean = true;
    }

    /// This disk and that of the peer in that place have what was written before the barrier.
    pub fn end_barrier(&mut self, at: usize) {
        self.older[at].map.as_mut().fill(0);
        self.older[at].is_known = true;
    }

    /// Another end hears that a barrier begins: the one before has ended.
    pub fn on_barrier(&mut self) {
        self.barriers = self.barriers.saturating_add(1);
        for older in &mut self.older {
            older.map.as_mut().copy_from_slice(self.newer.as_ref());
            older.is_known = self.barriers >= KNOWN_AFTER;
        }
        self.newer.as_mut().fill(0);
    }

    /// The disk of the replica in that place has completed the barrier with this number.
    pub(super) fn expect_barrier_number(&mut self, at: usize, barrier_number: u32) {
        self.older[at].barrier_number = barrier_number;
    }

    /// Whether a disk with this barrier number lacks a barrier that the replica in that place had completed.
    pub(super) fn has_gone_back(&self, at: usize, barrier_number: u32) -> bool {
        barrier_number < self.older[at].barrier_number
    }

    /// Whether it is known how the replica in that place differs, if its name is still that which it had in the set.
    #[must_use]
    pub fn knows(&self, at: usize, name: u32) -> bool {
        self.older[at].is_known && name != 0 && self.older[at].of == name
    }

    /// Whether the replica in that place may differ there, if [how it does is known](Self::knows).
    #[must_use]
    pub fn may_differ(&self, at: usize, run: &SectorRange) -> bool {
        let maps = [self.newer.as_ref(), self.older[at].map.as_ref()];
        let mut touched = self.regions.touched(run);
        touched.any(|region| maps.iter().any(|map| has(map, region)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(sizes: &[u64]) -> Changes<std::vec::Vec<u64>> {
        Changes::new(Regions::of(sizes), |words| vec![0; words])
    }

    fn run(volume: u8, first: u64, sectors: u32) -> SectorRange {
        SectorRange {
            volume,
            first,
            sectors,
        }
    }

    #[test]
    fn what_was_written_since_the_last_turn_may_differ() {
        let mut changes = changes(&[1_000, 1_000]);
        changes.belong_to(0, 7);
        changes.note(&run(1, 127, 2));
        changes.begin_barrier();
        changes.note(&run(0, 999, 1));
        assert!(!changes.knows(0, 7), "the turn has not ended");
        let differing = |changes: &Changes<_>| {
            let pieces = (0..2).flat_map(|volume| (0..8).map(move |at| (volume, at)));
            let differs =
                |&(volume, at): &(u8, u64)| changes.may_differ(0, &run(volume, at * 128, 1));
            pieces.filter(differs).collect::<std::vec::Vec<_>>()
        };
        assert_eq!(differing(&changes), [(0, 7), (1, 0), (1, 1)]);
        changes.end_barrier(0);
        assert!(changes.knows(0, 7) && !changes.knows(0, 8) && !changes.is_clean());
        assert_eq!(differing(&changes), [(0, 7)]);
        assert!(
            changes.may_differ(1, &run(1, 127, 1)),
            "that one took no part"
        );
        // One that never ends leaves what it was to make safe.
        changes.begin_barrier();
        changes.begin_barrier();
        assert_eq!(differing(&changes), [(0, 7)]);
        changes.forget();
        assert!(!changes.knows(0, 7) && differing(&changes).is_empty());
    }

    #[test]
    fn the_other_end_knows_it_after_two_turns() {
        let mut changes = changes(&[1_000]);
        changes.belong_to(0, 7);
        changes.note(&run(0, 0, 1));
        changes.on_barrier();
        assert!(!changes.knows(0, 7) && changes.may_differ(0, &run(0, 0, 1)));
        changes.note(&run(0, 300, 1));
        changes.on_barrier();
        assert!(changes.knows(0, 7) && !changes.may_differ(0, &run(0, 0, 1)));
        assert!(changes.may_differ(0, &run(0, 300, 1)));
    }

    #[test]
    fn large_volumes_have_large_regions() {
        for (gib, words) in [(1, 256), (64, 16_384), (65, 8_320), (4_096, 16_384)] {
            assert_eq!(Regions::of(&[gib << 21]).words(), words, "{gib} GiB");
        }
        let regions = Regions::of(&[1, u64::MAX >> 12]);
        assert!(regions.words() <= 32_768);
    }
}
