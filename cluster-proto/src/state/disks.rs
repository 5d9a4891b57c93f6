//! The formats of the boards' disks, and the limits that follow from them.
//!
//! A cluster starts with the *base limits*: earlier releases enforce them, and they fit the journal of a disk with
//! extents. They are raised for good once the cluster has neither.

use super::ClusterState;
use super::records::Denied;
use crate::ids::{BoardId, BoardSet, Epoch, GENERATION_SHIFT, GuestId};
use crate::limits::{BASE_GUESTS, BASE_REPLICAS, BASE_VOLUMES, BOARD_REPLICAS};
use crate::wire::codec::record;

record! {
    /// What the cluster knows of its boards' disks. Nothing is recorded before version 7 is in use.
    #[derive(Copy)]
    BoardDisks {
        /// The boards whose disk has a pool.
        pools: BoardSet,
        /// The boards whose disk has extents.
        extents: BoardSet,
        /// True if the base limits no longer apply.
        has_raised_limits: bool,
    }
}

record! {
    /// What a board says about its disk in each heartbeat. With neither format, it has no disk for volumes.
    #[derive(Copy, Default)]
    DiskSummary {
        /// The disk has a pool.
        has_pool: bool,
        /// The disk has extents.
        has_extents: bool,
        /// The space that is neither used nor reserved, in MiB.
        free_mib: u32,
    }
}

impl BoardDisks {
    /// Nothing is known.
    pub const NONE: Self = Self {
        pools: BoardSet(0),
        extents: BoardSet(0),
        has_raised_limits: false,
    };
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// How many guests the cluster may have now.
    #[must_use]
    pub fn guest_limit(&self) -> usize {
        if self.disks.has_raised_limits {
            G
        } else {
            G.min(BASE_GUESTS)
        }
    }

    /// How many volumes the cluster may have now.
    #[must_use]
    pub fn volume_limit(&self) -> usize {
        if self.disks.has_raised_limits {
            D
        } else {
            D.min(BASE_VOLUMES)
        }
    }

    /// For how many guests `board` may have replicas now.
    #[must_use]
    pub fn replica_limit(&self, board: BoardId) -> usize {
        match self.disks.has_raised_limits && !self.disks.extents.has(board) {
            true => BOARD_REPLICAS,
            false => BASE_REPLICAS,
        }
    }

    /// For how many guests `board` has replicas, or is to have them.
    #[must_use]
    pub fn replica_count(&self, board: BoardId) -> usize {
        let extensions = self.outfits[..self.guest_slots()].iter();
        extensions
            .filter(|it| it.replicas.boards.has(board))
            .count()
    }

    /// True if there can be no further guest or volume, or no further replica on some board.
    pub(crate) fn is_at_a_limit(&self) -> bool {
        self.guests().count() >= self.guest_limit()
            || self.volumes.all().count() >= self.volume_limit()
            || self.boards().any(|it| !self.has_replica_slot(it.0))
    }

    /// No guest has ever had a slot from this one on. Scans stop here, so that small clusters do not pay for `G`.
    #[must_use]
    #[inline]
    pub fn guest_slots(&self) -> usize {
        G.min(BASE_GUESTS + usize::from(self.extra_guest_slots))
    }

    /// Extends [`Self::guest_slots`] to include `id`. Call it after filling a slot of [`Self::guests`] directly.
    pub fn use_guest_slot(&mut self, id: GuestId) {
        let extra = id.0.saturating_sub(BASE_GUESTS as u16 - 1);
        let before = self.guest_slots();
        self.extra_guest_slots = self.extra_guest_slots.max(extra);
        // Snapshots leave unused slots out, since earlier releases lack them. So they get the era's first epoch now.
        for at in before..self.guest_slots() {
            let first = Epoch(self.guests[0].epoch.0 >> GENERATION_SHIFT << GENERATION_SHIFT);
            self.guests[at].epoch = self.guests[at].epoch.max(first);
        }
    }

    /// What should be recorded, given the boards' `reports`. A board without a report keeps its recorded format.
    #[must_use]
    pub fn reported_disks(&self, reports: &dyn Fn(BoardId) -> Option<DiskSummary>) -> BoardDisks {
        let (mut disks, mut may_raise) = (BoardDisks::NONE, true);
        for (board, _) in self.boards() {
            let report = reports(board);
            disks.pools.set(
                board,
                report.map_or(self.disks.pools.has(board), |it| it.has_pool),
            );
            disks.extents.set(
                board,
                report.map_or(self.disks.extents.has(board), |it| it.has_extents),
            );
            // Earlier releases report nothing.
            may_raise &= report.is_some_and(|it| !it.has_extents);
        }
        disks.has_raised_limits = self.disks.has_raised_limits || may_raise;
        disks
    }

    /// Records the disks' formats. Limits that were raised stay so, since guests may depend on them.
    pub(super) fn record_disks(&mut self, disks: BoardDisks) {
        self.require_version_7();
        self.disks = BoardDisks {
            has_raised_limits: disks.has_raised_limits || self.disks.has_raised_limits,
            ..disks
        };
    }

    /// Makes a change to an initial state, and raises the limits only if it needs that. A configuration within the base
    /// limits thus gives the same state as in earlier releases.
    pub(crate) fn raising_limits(
        &mut self,
        change: &dyn Fn(&mut Self) -> Result<u16, Denied>,
    ) -> Result<u16, Denied> {
        match change(self) {
            Err(Denied::Capacity) => {
                self.require_version_7();
                self.disks.has_raised_limits = true;
                change(self)
            }
            result => result,
        }
    }
}
