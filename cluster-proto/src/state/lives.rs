//! What tells a guest from an earlier one of the same name or slot, and whether it has ever run.

use super::ClusterState;
use super::keeping::Keeping;
use crate::ids::{BoardSet, GuestId, Index};
use crate::wire::codec::record;

record! {
    /// The facts about a guest that outlast its events.
    #[derive(Copy)]
    GuestLife {
        /// The log index of its creation; zero for the first guest of its slot that the state has a record of.
        created_at: Index,
        /// It has had its present name since this log index at the latest.
        named_at: Index,
        /// It has run since it was created.
        has_run: bool,
    }
}

record! {
    /// A guest's life, its keepers and its stop timeout.
    #[derive(Copy)]
    GuestAdditions {
        /// Its creation, and whether it has run.
        life: GuestLife,
        /// What keepers have done since it had an owner.
        keeping: Keeping,
        /// For a successor: the boards that are known to have its new replicated volumes. Empty if none is recorded.
        provided_on: BoardSet,
        /// The boards from which an operator has moved a copy away. What is left there may become a copy again.
        vacated: BoardSet,
        /// Its own time to shut down, in seconds; zero for the default.
        stop_timeout: u16,
    }
}

impl GuestAdditions {
    pub(super) const NONE: Self = Self {
        life: GuestLife {
            created_at: Index(0),
            named_at: Index(0),
            has_run: false,
        },
        keeping: Keeping::NONE,
        provided_on: BoardSet(0),
        vacated: BoardSet(0),
        stop_timeout: 0,
    };
    /// The length of the longest encoding.
    pub(super) const MAX_BYTES: usize = (8 + 8 + 1) + (2 + 4 + 2 + 8) + 8 + 8 + 2;
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    fn life(&self, id: GuestId) -> Option<&GuestLife> {
        self.guest(id).map(|_| &self.additions[id.at()].life)
    }

    /// The log index at which a guest was created. Within an era, no other guest of its slot has the same.
    #[must_use]
    pub fn creation_id(&self, id: GuestId) -> Option<Index> {
        Some(self.life(id)?.created_at)
    }

    /// The latest log index at which a guest may have got its name.
    #[must_use]
    pub fn named_at(&self, id: GuestId) -> Option<Index> {
        Some(self.life(id)?.named_at)
    }

    /// Whether a guest has ever run.
    #[must_use]
    pub fn has_run(&self, id: GuestId) -> Option<bool> {
        Some(self.life(id)?.has_run)
    }

    /// Changes what is recorded about a guest.
    pub(super) fn record_life(&mut self, id: GuestId, change: impl FnOnce(&mut GuestLife, Index)) {
        change(&mut self.additions[id.at()].life, self.index);
    }

    /// Gives a new guest its creation ID.
    pub(super) fn record_creation(&mut self, id: GuestId) {
        self.record_life(id, |life, now| {
            (life.created_at, life.named_at) = (now, now)
        });
    }
}
