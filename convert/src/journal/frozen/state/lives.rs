//! What tells a guest from an earlier one of the same name or slot, and whether it has ever run. Version 9 records it.

use cluster_proto::ids::{GuestId, Index};

use super::ClusterState;
use crate::journal::frozen::codec::record;

record! {
    /// The facts about a guest that outlast its events.
    #[derive(Copy)]
    GuestLife {
        created_at: Index,
        named_at: Index,
        has_run: bool,
    }
}

impl GuestLife {
    pub(super) const NONE: Self = Self {
        created_at: Index(0),
        named_at: Index(0),
        has_run: false,
    };
}

impl ClusterState {
    /// Changes what is recorded about a guest. Nothing is recorded while a board of version 8 may apply the log.
    pub(super) fn record_life(&mut self, id: GuestId, change: impl FnOnce(&mut GuestLife, Index)) {
        if self.is_version_9() {
            change(&mut self.additions[id.at()].life, self.index);
        }
    }

    /// Gives a new guest its creation ID.
    pub(super) fn record_creation(&mut self, id: GuestId) {
        self.record_life(id, |life, now| {
            (life.created_at, life.named_at) = (now, now)
        });
    }

    /// Starts the records of the guests that exist when the cluster begins to use version 9.
    pub(super) fn record_existing_lives(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.guest(id).is_some() {
                self.record_life(id, |life, now| life.named_at = now);
            }
        }
    }
}
