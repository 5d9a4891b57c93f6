//! Whether boards' disks are ready for a guest. A guest waits for its volumes before it is placed.
//!
//! The cluster state does not know what is on the disks, so each board reports that in its heartbeats. The reports only
//! save failed starts: a board still checks its volumes when it starts a guest, and one that reports nothing is tried.

use super::ClusterState;
use super::records::VolumeKind;
use crate::ids::{BoardId, GuestId};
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
}

record! {
    /// What a board's disk has of the volumes of guests without an owner: a bit for each guest, by its number.
    #[derive(Copy)]
    VolumeReport {
        /// The guests that are [`Readiness::Missing`].
        missing: u64,
        /// The guests that are [`Readiness::Unused`].
        unused: u64,
    }
}

impl VolumeReport {
    /// Nothing is known against any guest.
    pub const READY: Self = Self {
        missing: 0,
        unused: 0,
    };
    /// Every guest's volumes are missing.
    pub const MISSING: Self = Self {
        missing: u64::MAX,
        unused: 0,
    };

    /// Guests from number 64 on have no bit, and count as ready.
    fn bit(guest: GuestId) -> u64 {
        1_u64.checked_shl(guest.0.into()).unwrap_or(0)
    }

    /// Adds a guest to the report.
    pub fn add(&mut self, guest: GuestId, readiness: Readiness) {
        match readiness {
            Readiness::Ready => {}
            Readiness::Unused => self.unused |= Self::bit(guest),
            Readiness::Missing => self.missing |= Self::bit(guest),
        }
    }

    /// What the report says of a guest.
    #[must_use]
    pub fn of(&self, guest: GuestId) -> Readiness {
        match Self::bit(guest) {
            bit if self.missing & bit != 0 => Readiness::Missing,
            bit if self.unused & bit != 0 => Readiness::Unused,
            _ => Readiness::Ready,
        }
    }
}

/// What a guest has to wait for before it can use its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeWait {
    /// This board's disk lacks a volume.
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
    let mut volumes = state.volumes.iter().flatten();
    volumes.any(|it| {
        it.guest == id && it.kind != VolumeKind::Ephemeral && state.boards_of(it).has(board)
    })
}

/// What keeps a guest from using its volumes on `board` for now, by the boards' `reports`.
///
/// A guest with a known in-sync set waits for nothing here: that set decides, and a failover is not held up.
#[must_use]
pub fn volume_wait<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
    reports: &dyn Fn(BoardId) -> VolumeReport,
) -> Option<VolumeWait> {
    let set = state.replicas(id);
    if set.is_some_and(|set| !set.in_sync.is_empty()) || !keeps_volumes(state, id, board) {
        return None;
    }
    match reports(board).of(id) {
        Readiness::Ready => None,
        Readiness::Missing => Some(VolumeWait::Volume(board)),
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
