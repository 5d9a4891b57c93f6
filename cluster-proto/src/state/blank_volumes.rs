//! The volumes that boards create and grow by themselves (`docs/reference/volumes.md`, "Who creates a volume").
//!
//! A *blank* volume holds only zeros or its template, so any board can create its copy at any time. It stops being
//! blank before anything may write to it, and a missing copy is a loss from then on.

use super::ClusterState;
use super::definition::Definition;
use super::detached::VolumeFate;
use super::guest::Revision;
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
        match volume.is_blank {
            true => self.boards_of(volume) - volume.complete_on.boards(),
            false => BoardSet(0),
        }
    }

    /// Whether a guest may write on `board`: its local volumes are there, and the board has confirmed its blank ones.
    /// The leader knew that when it chose the board, but a new definition may have been committed first.
    pub(super) fn has_created_volumes(&self, id: GuestId, board: BoardId) -> bool {
        let mut volumes = self.volumes_of(id);
        self.definition(id)
            .local_board()
            .is_none_or(|it| it == board)
            && !volumes.any(|it| self.boards_creating(it).has(board))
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
        self.change_complete(id, |_, volume| {
            (volume.is_blank).then(|| volume.complete_on.boards() | BoardSet::of(board))
        });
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

    /// True if a guest's board has yet to create a local volume of its pending change.
    pub(super) fn awaits_blank_volume(&self, next: &Definition) -> bool {
        let mut volumes = next.volumes_of_kind(VolumeKind::Local);
        volumes.any(|it| !self.boards_creating(it).is_empty())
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
        self.volumes_mut().for_each(|it| it.is_blank = false);
    }

    /// The same goes for a group's member that seems never to have run. It leaves its volumes behind, and its group
    /// adds another with the next log entry, whose position gives that one other IDs.
    pub(super) fn doubt_new_members(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.is_new_member(id) && self.definition(id).stored().next().is_some() {
                self.remove_guest(id, VolumeFate::Kept);
            }
        }
    }
}
