//! What tells a guest from an earlier one of the same name or slot, and whether it has ever run. Version 9 records it.

use super::ClusterState;
use crate::ids::{GuestId, Index};
use crate::wire::codec::record;

record! {
    /// The facts about a guest that outlast its events.
    #[derive(Copy)]
    GuestLife {
        /// The log index of its creation; zero if it is older than the cluster's use of version 9.
        created_at: Index,
        /// It has had its present name since this log index at the latest.
        named_at: Index,
        /// It has run since it was created, or since the cluster has used version 9.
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

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    fn life(&self, id: GuestId) -> Option<&GuestLife> {
        let is_recorded = self.is_version_9() && self.guest(id).is_some();
        is_recorded.then(|| &self.additions[id.at()].life)
    }

    /// The log index at which a guest was created. Within an era, no other guest of its slot has the same. It is `None`
    /// for a guest that is older than the cluster's use of version 9.
    #[must_use]
    pub fn creation_id(&self, id: GuestId) -> Option<Index> {
        Some(self.life(id)?.created_at).filter(|it| it.0 != 0)
    }

    /// The latest log index at which a guest may have got its name. It is exact for a guest with a
    /// [creation ID](Self::creation_id), and `None` before the cluster uses version 9.
    #[must_use]
    pub fn named_at(&self, id: GuestId) -> Option<Index> {
        Some(self.life(id)?.named_at)
    }

    /// Whether a guest has ever run; `None` if that would have been before the cluster used version 9.
    #[must_use]
    pub fn has_run(&self, id: GuestId) -> Option<bool> {
        let life = self.life(id)?;
        (life.has_run || life.created_at.0 != 0).then_some(life.has_run)
    }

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
