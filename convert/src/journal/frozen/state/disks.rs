//! The formats of the boards' disks, and the limits that follow from them.

use cluster_proto::ids::{BoardId, BoardSet, Epoch, GuestId};

use super::ClusterState;
use crate::journal::frozen::codec::record;
use crate::journal::frozen::limits::{
    BASE_GUESTS, BASE_REPLICAS, BASE_VOLUMES, BOARD_REPLICAS, GENERATION_SHIFT, GUESTS, VOLUMES,
};

record! {
    /// What the cluster knows of its boards' disks. Nothing is recorded before version 7 is in use.
    #[derive(Copy)]
    BoardDisks {
        pools: BoardSet,
        extents: BoardSet,
        has_raised_limits: bool,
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

impl ClusterState {
    /// How many guests the cluster may have now.
    pub fn guest_limit(&self) -> usize {
        if self.disks.has_raised_limits {
            GUESTS
        } else {
            GUESTS.min(BASE_GUESTS)
        }
    }

    /// How many volumes the cluster may have now.
    pub fn volume_limit(&self) -> usize {
        if self.disks.has_raised_limits {
            VOLUMES
        } else {
            VOLUMES.min(BASE_VOLUMES)
        }
    }

    /// For how many guests `board` may have replicas now.
    pub fn replica_limit(&self, board: BoardId) -> usize {
        match self.disks.has_raised_limits && !self.disks.extents.has(board) {
            true => BOARD_REPLICAS,
            false => BASE_REPLICAS,
        }
    }

    /// For how many guests `board` has replicas, or is to have them.
    pub fn replica_count(&self, board: BoardId) -> usize {
        let extensions = self.outfits[..self.guest_slots()].iter();
        extensions
            .filter(|it| it.replicas.boards.has(board))
            .count()
    }

    /// No guest has ever had a slot from this one on. Scans stop here, so that small clusters do not pay for `GUESTS`.
    pub fn guest_slots(&self) -> usize {
        GUESTS.min(BASE_GUESTS + usize::from(self.extra_guest_slots))
    }

    /// Extends `Self::guest_slots` to include `id`. Call it after filling a slot of `Self::guests` directly.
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

    /// Records the disks' formats. Limits that were raised stay so, since guests may depend on them.
    pub(super) fn record_disks(&mut self, disks: BoardDisks) {
        self.require_version_7();
        self.disks = BoardDisks {
            has_raised_limits: disks.has_raised_limits || self.disks.has_raised_limits,
            ..disks
        };
    }
}
