//! The keeper: an owner without vCPUs, which verifies and resyncs the replicas of a guest that does not run
//! (`docs/reference/replication.md`, "Keepers").
//!
//! The guest stays [`Phase::Unowned`] meanwhile, so whatever can be done to a stopped guest is still allowed, and ends
//! the keeper. A keeper has an ownership epoch of its own, which shuts it out afterwards like any former owner.

use super::ClusterState;
use super::records::{Denied, Phase};
use crate::ids::{BoardId, BoardSet, Epoch, GuestId};
use crate::wire::codec::record;

record! {
    /// What has happened to a guest's replicas since the guest last had an owner.
    #[derive(Copy)]
    Keeping {
        /// The board that keeps them now.
        keeper: Option<BoardId>,
        /// How many of the guest's latest epochs were keepers'.
        epochs: u32,
        /// Counts the changes that make a request to keep them out of date.
        revision: u16,
        /// The boards whose copy could not be shown to be the newest. They are not tried again until something changes.
        refused: BoardSet,
    }
}

impl Keeping {
    pub(super) const NONE: Self = Self {
        keeper: None,
        epochs: 0,
        revision: 0,
        refused: BoardSet(0),
    };
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    fn keeping(&self, id: GuestId) -> Keeping {
        self.guest(id).map_or(Keeping::NONE, |it| it.keeping)
    }

    /// The board that verifies and resyncs a guest's replicas while the guest has no owner.
    #[must_use]
    pub fn keeper(&self, id: GuestId) -> Option<BoardId> {
        self.keeping(id).keeper
    }

    /// The board that may write to a guest's replicas in its present epoch: its owner, or else its keeper.
    #[must_use]
    pub fn replica_writer(&self, id: GuestId) -> Option<BoardId> {
        let owned = self.guest(id).filter(|it| it.phase != Phase::Unowned);
        owned.map(|it| it.owner).or(self.keeper(id))
    }

    /// The epoch of the guest's last owner. Unlike [`epoch`](Self::epoch), it does not grow with keepers.
    #[must_use]
    pub fn run_epoch(&self, id: GuestId) -> Epoch {
        let epochs = self.keeping(id).epochs;
        Epoch(self.epoch(id).0.saturating_sub(epochs.into()))
    }

    /// The value that [`Operation::Keep`](super::types::Operation::Keep) has to name now.
    #[must_use]
    pub fn keeping_revision(&self, id: GuestId) -> u16 {
        self.keeping(id).revision
    }

    /// Whether the boards look after this guest's replicas although it has no owner.
    #[must_use]
    pub fn is_kept_by_boards(&self, id: GuestId) -> bool {
        self.guest(id).is_some_and(|it| it.phase == Phase::Unowned) && self.replicas(id).is_some()
    }

    /// Whether `board` may become a guest's keeper. It takes a copy from which the guest could start.
    #[must_use]
    pub fn may_keep(&self, id: GuestId, board: BoardId) -> bool {
        self.is_kept_by_boards(id)
            && !self.is_shutting_down()
            && self.tenure(board).0 != 0
            && self.has_data_on(id, board)
            && self.replicas(id).is_some_and(|it| it.boards.has(board))
            && !self.keeping(id).refused.has(board)
    }

    /// Whether a keeper could bring a copy in sync now. The disks of the boards in `missing` lack the volumes.
    #[must_use]
    pub fn needs_keeper(&self, id: GuestId, missing: BoardSet) -> bool {
        let Some(set) = self.replicas(id).filter(|_| self.is_kept_by_boards(id)) else {
            return false;
        };
        let present = set.boards & self.joined_boards();
        if set.in_sync.is_empty() {
            // Any disk could have the newest copy, unless an operator has chosen one.
            return set.forced || present - missing == set.boards;
        }
        let intact = self.in_sync(id);
        // Only the other members can show that a restarted board has an old disk.
        let can_verify = !intact.is_empty() || present.covers(set.members());
        let mut unverified = (present - (intact - missing)).iter();
        can_verify && unverified.any(|board| self.obstacle(id, board).is_none())
    }

    /// Whether a rollback or restore may replace a stopped guest's data on one board. Tools force that copy first, and
    /// a keeper may have put the others back into the in-sync set since.
    pub(crate) fn may_replace_contents(&self, id: GuestId) -> bool {
        let Keeping { keeper, epochs, .. } = self.keeping(id);
        keeper.is_none() && (epochs == 0 || self.replicas(id).is_none_or(|it| it.forced))
    }

    /// Whether a keeper may be overwriting the copy on `board`, which would then hold a mix of old and new data.
    pub(super) fn is_keeper_overwriting(&self, id: GuestId, board: BoardId) -> bool {
        self.keeper(id).is_some_and(|it| self.in_sync(id).has(it))
            && self.replicas(id).is_some_and(|it| it.on(board).is_none())
            && self.tenure(board).0 != 0
            && self.obstacle(id, board).is_none()
    }

    /// Makes `board` a guest's keeper, in the next epoch.
    ///
    /// # Errors
    /// `Outdated` if the epoch or the revision has changed, `NoData` unless the board [may keep](Self::may_keep) it.
    pub(super) fn begin_keeping(
        &mut self,
        id: GuestId,
        (epoch, revision): (Epoch, u16),
        board: BoardId,
    ) -> Result<u16, Denied> {
        let known = self.keeping(id);
        if (self.epoch(id), known.revision, known.keeper) != (epoch, revision, None) {
            return Err(Denied::Outdated);
        }
        if !self.may_keep(id, board) {
            return Err(Denied::NoData);
        }
        self.guests[id.at()].epoch = Epoch(epoch.0 + 1);
        let keeping = &mut self.guest_mut(id).ok_or(Denied::Unknown)?.keeping;
        (keeping.keeper, keeping.epochs) = (Some(board), known.epochs.saturating_add(1));
        Ok(id.0)
    }

    /// Ends the keeper of `epoch` at its own request.
    ///
    /// # Errors
    /// `Outdated` if it has ended already.
    pub(super) fn end_keeping(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        is_outdated: bool,
    ) -> Result<u16, Denied> {
        let keeper = self.keeper(id).filter(|_| self.epoch(id) == epoch);
        let keeper = keeper.ok_or(Denied::Outdated)?;
        let keeping = &mut self.guest_mut(id).ok_or(Denied::Unknown)?.keeping;
        keeping.keeper = None;
        keeping.refused.set(keeper, is_outdated);
        Ok(id.0)
    }

    /// Ends a guest's keeper and voids the requests for one, because its volumes or their current copy have changed.
    pub(super) fn interrupt_keeping(&mut self, id: GuestId) {
        if let Some(keeping) = self.guest_mut(id).map(|it| &mut it.keeping) {
            (keeping.keeper, keeping.refused) = (None, BoardSet(0));
            keeping.revision = keeping.revision.wrapping_add(1);
        }
    }

    /// Lets all copies be tried again wherever `board` has one, since it may have come back with another disk.
    pub(super) fn forget_refusals(&mut self, board: BoardId) {
        for guest in self.guests_mut().filter(|it| it.replicas.boards.has(board)) {
            guest.keeping.refused = BoardSet(0);
        }
    }

    /// Ends the keepers whose guest has got an owner, or whose board has lost its tenure or its copy.
    pub(super) fn reconcile_keepers(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.keeping(id) == Keeping::NONE {
                continue;
            }
            if self.guest(id).is_some_and(|it| it.phase != Phase::Unowned) {
                self.update(id, |it| it.keeping = Keeping::NONE);
            } else if self.keeper(id).is_some_and(|it| !self.may_keep(id, it)) {
                self.update(id, |it| it.keeping.keeper = None);
            }
        }
    }
}
