//! The volumes that boards create and grow by themselves (`docs/reference/volumes.md`, "Who creates a volume").
//!
//! A *blank* volume holds only zeros or its template, so any board can create its copy at any time. It stops being
//! blank before anything may write to it, and a missing copy is a loss from then on.

use super::ClusterState;
use super::definition::Definition;
use super::guest::{PendingChange, Revision};
use super::records::{Denied, Phase};
use super::volumes::{VOLUME_MIB_MAX, Volume, VolumeKind};
use crate::ids::{BoardId, BoardSet, GuestId, VolumeId};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The blank volumes of a guest's present and pending definitions.
    pub fn blank_volumes(&self, id: GuestId) -> impl Iterator<Item = &Volume> {
        let volumes = self.definitions_of(id).flat_map(Definition::stored);
        volumes.filter(|it| it.is_blank)
    }

    /// The boards that have yet to confirm their copies of a blank volume.
    #[must_use]
    pub fn boards_creating(&self, volume: &Volume) -> BoardSet {
        let guest = self.guest(volume.guest).filter(|_| volume.is_blank);
        guest.map_or(BoardSet(0), |it| self.boards_of(volume) - it.created_on)
    }

    /// Whether `board` may grow its copy of a volume now. While a guest has an owner, only that may change its volumes,
    /// and replication passes the growth on.
    #[must_use]
    pub fn may_grow(&self, volume: &Volume, board: BoardId) -> bool {
        let id = volume.guest;
        let is_present = self.volumes_of(id).any(|it| it.id == volume.id);
        self.guest(id).is_some_and(|guest| match guest.phase {
            _ if !is_present => true,
            Phase::Unowned => self.keeper(id).is_none(),
            phase => phase == Phase::Running && guest.owner == board && guest.moving.is_none(),
        })
    }

    /// Sets the size that a guest's volume is to have. No copy shrinks, but a smaller size takes a growth back that has
    /// not happened yet.
    ///
    /// # Errors
    /// `Unknown` if the guest does not have that volume, `Invalid` for a size out of range.
    pub(super) fn grow_volume(
        &mut self,
        id: GuestId,
        volume: VolumeId,
        mib: u32,
    ) -> Result<u16, Denied> {
        if !(1..=VOLUME_MIB_MAX).contains(&mib) {
            return Err(Denied::Invalid);
        }
        let is_its = |it: &Definition| it.stored().any(|own| own.id == volume);
        if !self.definitions_of(id).any(is_its) {
            return Err(Denied::Unknown);
        }
        self.update_volume(volume, |it| it.size_mib = mib);
        Ok(id.0)
    }

    /// Takes a board's word that it has its copies of all blank volumes that a guest had at the `expected` revision.
    ///
    /// # Errors
    /// `Changed` for another revision, `Unknown` for another guest or board.
    pub(super) fn confirm_created(
        &mut self,
        id: GuestId,
        expected: Revision,
        board: BoardId,
    ) -> Result<u16, Denied> {
        self.guest_at(id, expected)?;
        self.board(board).ok_or(Denied::Unknown)?;
        self.update(id, |it| it.created_on.set(board, true));
        Ok(id.0)
    }

    /// Ends the blankness of guests' present volumes before they can be written to, which a restore may do at any time.
    /// This runs after each log entry. Nothing writes to the volumes of a pending change.
    pub(super) fn end_created_blanks(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            self.end_blanks_if(id, |state, it| {
                (state.boards_creating(it) & state.first_writers(it)).is_empty()
            });
        }
    }

    /// The boards that must have a guest's present volume before any write to it counts. Others get it by a resync.
    fn first_writers(&self, volume: &Volume) -> BoardSet {
        let set = self.replicas(volume.guest);
        match set.filter(|it| volume.kind == VolumeKind::Replicated && !it.in_sync.is_empty()) {
            Some(set) => set.members(),
            None => self.boards_of(volume),
        }
    }

    /// True if a guest could not start with its pending change, because a board has yet to create one of its volumes.
    /// Those that join its replicated ones need only [one board](Self::pending_change).
    pub(super) fn awaits_blank_volume(&self, id: GuestId) -> bool {
        let pending = self.guest(id).and_then(|it| it.pending);
        let starts_set = pending.is_some_and(|it| it.replicas.is_some());
        let mut volumes = self.pending(id).into_iter().flat_map(Definition::stored);
        volumes.any(|it| {
            (starts_set || it.kind == VolumeKind::Local) && !self.boards_creating(it).is_empty()
        })
    }

    /// Records that something may write to a guest's present volumes.
    pub(super) fn end_blanks(&mut self, id: GuestId) {
        self.end_blanks_if(id, |_, _| true);
    }

    fn end_blanks_if(&mut self, id: GuestId, has_ended: impl Fn(&Self, &Volume) -> bool) {
        while let Some(volume) = self
            .volumes_of(id)
            .find(|it| it.is_blank && has_ended(self, it))
        {
            self.update_volume(volume.id, |it| it.is_blank = false);
        }
    }

    /// After a reform the state may be old, and a guest may have written to any volume since.
    pub(super) fn doubt_blanks(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            let change = self.pending_change(id);
            self.update(id, |guest| guest.pending = change);
        }
        self.volumes_mut().for_each(|it| it.is_blank = false);
    }

    /// A guest's pending change, with all that is known about the boards which have its further volumes. Tools record
    /// the boards that they have uploaded to, and boards confirm the blank volumes.
    pub(super) fn pending_change(&self, id: GuestId) -> Option<PendingChange> {
        let guest = self.guest(id)?;
        let mut change = guest.pending?;
        if self.gained_volumes(id).next().is_none() {
            // A change that only takes volumes away needs nothing of a board that gets a copy later.
            change.provided_on = change.provided_on.map(|_| self.board_set());
        } else if change.replicas.is_none() && self.gained_volumes(id).any(|it| it.is_blank) {
            change.provided_on = match self.gained_volumes(id).all(|it| it.is_blank) {
                true => Some(guest.created_on),
                false => change.provided_on.map(|it| it & guest.created_on),
            };
        }
        Some(change)
    }

    /// Changes a volume in all definitions that have it.
    fn update_volume(&mut self, id: VolumeId, change: impl Fn(&mut Volume)) {
        self.volumes_mut().filter(|it| it.id == id).for_each(change);
    }

    fn volumes_mut(&mut self) -> impl Iterator<Item = &mut Volume> {
        let definitions = self.definitions.iter_mut().flatten();
        definitions.flat_map(|it| &mut it.volumes)
    }
}
