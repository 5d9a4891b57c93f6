//! Which boards have a pool, and how many guests and replicas the tables are used for.

use super::ClusterState;
use crate::ids::{BoardId, BoardSet, Epoch, GENERATION_SHIFT, GuestId};
use crate::limits::FIRST_GUEST_SLOTS;
use crate::wire::codec::record;

record! {
    /// What the cluster knows of its boards' disks.
    #[derive(Copy)]
    BoardDisks {
        /// The boards whose disk has a pool.
        pools: BoardSet,
    }
}

record! {
    /// What a board says about its disk in each heartbeat.
    #[derive(Copy, Default)]
    DiskSummary {
        /// The disk has a pool. Without one, the board has no volumes.
        has_pool: bool,
        /// The space that is neither used nor reserved, in MiB.
        free_mib: u32,
        /// The board's journal works, so it would have its votes after a restart.
        has_journal: bool,
    }
}

impl BoardDisks {
    /// Nothing is known.
    pub const NONE: Self = Self { pools: BoardSet(0) };
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// For how many guests `board` has replicas, or is to have them.
    #[must_use]
    pub fn replica_count(&self, board: BoardId) -> usize {
        let guests = self.guests();
        guests.filter(|it| it.2.replica_boards().has(board)).count()
    }

    /// No guest has ever had a slot from this one on. Scans stop here, so that small clusters do not pay for `G`.
    #[must_use]
    #[inline]
    pub fn guest_slots(&self) -> usize {
        G.min(FIRST_GUEST_SLOTS + usize::from(self.extra_guest_slots))
    }

    /// Extends [`Self::guest_slots`] to include `id`. Call it after filling a slot of [`Self::guests`] directly.
    pub fn use_guest_slot(&mut self, id: GuestId) {
        let extra = id.0.saturating_sub(FIRST_GUEST_SLOTS as u16 - 1);
        let before = self.guest_slots();
        self.extra_guest_slots = self.extra_guest_slots.max(extra);
        // A new era leaves unused slots alone, so they get its first epoch now.
        for at in before..self.guest_slots() {
            let first = Epoch(self.guests[0].epoch.0 >> GENERATION_SHIFT << GENERATION_SHIFT);
            self.guests[at].epoch = self.guests[at].epoch.max(first);
        }
    }

    /// What should be recorded, given the boards' `reports`. A board without a report keeps what is recorded.
    #[must_use]
    pub fn reported_disks(&self, reports: &dyn Fn(BoardId) -> Option<DiskSummary>) -> BoardDisks {
        let has_pool = |board: &BoardId| {
            reports(*board).map_or(self.disks.pools.has(*board), |it| it.has_pool)
        };
        BoardDisks {
            pools: self.board_set().iter().filter(has_pool).collect(),
        }
    }
}
