//! Whether boards' disks are ready for a guest. A guest waits for its volumes before it is placed.
//!
//! A disk may have lost what the cluster state counts on, so boards report theirs in their heartbeats. The reports only
//! save failed starts: a board still checks its volumes when it starts a guest, and one that reports nothing is tried.

use super::ClusterState;
use crate::ids::{BoardId, GuestId};
use crate::limits::GUESTS;
use crate::wire::codec::record;

/// What a board's disk has of one guest's volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Nothing is known against a start.
    Ready,
    /// It has all replicated volumes, and no guest has used them yet.
    Unused,
    /// A volume is not there, or is still being made.
    Missing,
    /// All volumes are there, but a resync has not finished with them.
    Incomplete,
}

/// What a board's disk has of the volumes of guests without an owner. Both of a guest's bits together stand for
/// [`Readiness::Incomplete`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VolumeReport {
    /// A bit for each guest that is [`Readiness::Missing`].
    missing: [u32; PARTS],
    /// A bit for each guest that is [`Readiness::Unused`].
    unused: [u32; PARTS],
}

const PART_GUESTS: usize = u32::BITS as usize;
const PARTS: usize = GUESTS.div_ceil(PART_GUESTS);

record! {
    /// As much of a [`VolumeReport`] as fits a heartbeat's note: 32 guests, with a bit for each.
    #[derive(Copy)]
    ReportPart {
        /// The first guest's slot, divided by 32.
        number: u8,
        /// The guests that are [`Readiness::Missing`].
        missing: u32,
        /// The guests that are [`Readiness::Unused`].
        unused: u32,
    }
}

impl VolumeReport {
    /// Nothing is known against any guest.
    pub const READY: Self = Self {
        missing: [0; PARTS],
        unused: [0; PARTS],
    };
    /// Every guest's volumes are missing.
    pub const MISSING: Self = Self {
        missing: [u32::MAX; PARTS],
        ..Self::READY
    };

    /// Adds a guest to the report.
    pub fn add(&mut self, guest: GuestId, readiness: Readiness) {
        let (part, bit) = (guest.at() / PART_GUESTS, 1 << (guest.at() % PART_GUESTS));
        if part >= PARTS {
            return;
        }
        if matches!(readiness, Readiness::Missing | Readiness::Incomplete) {
            self.missing[part] |= bit;
        }
        if matches!(readiness, Readiness::Unused | Readiness::Incomplete) {
            self.unused[part] |= bit;
        }
    }

    /// What the report says of a guest.
    #[must_use]
    pub fn of(&self, guest: GuestId) -> Readiness {
        let bit = 1 << (guest.at() % PART_GUESTS);
        let is_in = |words: &[u32]| {
            words
                .get(guest.at() / PART_GUESTS)
                .is_some_and(|it| it & bit != 0)
        };
        match (is_in(&self.missing), is_in(&self.unused)) {
            (true, true) => Readiness::Incomplete,
            (true, false) => Readiness::Missing,
            (false, true) => Readiness::Unused,
            (false, false) => Readiness::Ready,
        }
    }

    /// The parts that name a guest.
    pub fn parts(&self) -> impl Iterator<Item = ReportPart> {
        let words = (0..).zip(self.missing.iter().zip(&self.unused));
        words
            .map(|(number, (&missing, &unused))| ReportPart {
                number,
                missing,
                unused,
            })
            .filter(|it| it.missing | it.unused != 0)
    }

    /// Takes in a part. One with a number out of range is ignored.
    pub fn merge(&mut self, part: ReportPart) {
        let at = usize::from(part.number);
        if at < PARTS {
            (self.missing[at], self.unused[at]) = (part.missing, part.unused);
        }
    }
}

/// What a guest has to wait for before it can use its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeWait {
    /// This board's disk lacks a volume, or its copy is incomplete.
    Volume(BoardId),
    /// This board is to have a copy, and is not in the cluster.
    Board(BoardId),
}

/// Whether `board` is to have local or replicated volumes of a guest.
#[must_use]
pub fn keeps_volumes<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    state
        .volumes_of(id)
        .any(|it| state.boards_of(it).has(board))
}

/// What keeps a guest from using its volumes on `board` for now, by the boards' `reports`.
///
/// A guest with a known in-sync set waits only for blank volumes: that set decides, and a failover is not held up.
#[must_use]
pub fn volume_wait<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
    reports: &dyn Fn(BoardId) -> VolumeReport,
) -> Option<VolumeWait> {
    let mut volumes = state.volumes_of(id);
    if volumes.any(|it| state.boards_creating(it).has(board)) {
        return Some(VolumeWait::Volume(board));
    }
    let set = state.replicas(id);
    if set.is_some_and(|set| !set.in_sync.is_empty()) || !keeps_volumes(state, id, board) {
        return None;
    }
    match reports(board).of(id) {
        Readiness::Ready => None,
        Readiness::Missing | Readiness::Incomplete => Some(VolumeWait::Volume(board)),
        // The first use needs an answer from every copy, since any of them could hold data.
        Readiness::Unused => {
            let set = set.filter(|set| set.generation == 0 && !set.forced)?;
            set.boards.iter().find_map(|other| {
                if state.tenure(other).0 == 0 {
                    return Some(VolumeWait::Board(other));
                }
                (reports(other).of(id) == Readiness::Missing).then_some(VolumeWait::Volume(other))
            })
        }
    }
}
