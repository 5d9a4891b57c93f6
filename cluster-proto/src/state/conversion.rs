//! The volumes of a guest get a second copy, or lose it. That is also how local volumes move with their guest
//! (`docs/concepts/replication.md`).

use super::ClusterState;
use super::definition::Definition;
use super::events::EventKind;
use super::guest::Guest;
use super::records::{Denied, Phase};
use super::replicas::Replicas;
use super::volumes::{Volume, VolumeKind};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::placement::pinned_by_volume;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Where the local volumes are that a description of this guest has on `board`: they may have moved with it since.
    #[must_use]
    pub fn current_home(&self, id: GuestId, board: BoardId) -> BoardId {
        let definition = self.definition(id);
        let moved = definition
            .local_board()
            .filter(|_| definition.described_home == Some(board));
        moved.unwrap_or(board)
    }

    /// Makes [`Self::current_home`] answer for `board` with the board that has the guest's local volumes now.
    ///
    /// # Errors
    /// `Invalid` for a guest without local volumes, `NoBoard` for an unknown board.
    pub(super) fn describe_home(&mut self, id: GuestId, board: BoardId) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        self.board(board).ok_or(Denied::NoBoard)?;
        let home = pinned_by_volume(self, id).ok_or(Denied::Invalid)?;
        let described = Some(board).filter(|it| *it != home);
        let shares_home = |it: &Definition| it.local_board() == Some(home);
        if let Some(pending) = self.pending_mut(id).filter(|it| shares_home(it)) {
            pending.described_home = described;
        }
        let present = self.definition_mut(id).ok_or(Denied::Unknown)?;
        present.described_home = described;
        Ok(id.0)
    }

    /// The boards whose disks have a volume for its guest, or are to.
    #[must_use]
    pub fn boards_of(&self, volume: &Volume) -> BoardSet {
        match volume.kind {
            VolumeKind::Ephemeral => BoardSet(0),
            VolumeKind::Local => BoardSet::of(volume.board),
            VolumeKind::Replicated => {
                let plan = self.plan_of_volume(volume.guest, volume);
                plan.map_or(BoardSet(0), |it| it.boards)
            }
        }
    }

    /// Whether a read-only volume may move with its guest: it is an ISO or a container's image, and no other guest
    /// reads it.
    #[must_use]
    pub fn is_own_image(&self, volume: &Volume) -> bool {
        let is_shared = |it: &Volume| {
            it.guest != volume.guest
                && it.name == volume.name
                && self.boards_of(it).has(volume.board)
        };

        let is_container = self.is_container(volume.guest);
        (is_container || self.machine_options(volume.guest).has_firmware())
            && !self.all_volumes().any(is_shared)
    }

    /// Has the local volumes of a guest that runs kept on another board, too. What its own board has counts, whatever
    /// the other one has.
    ///
    /// # Errors
    /// `NotRunning`, `Invalid` unless it has local volumes and may write to all but its own images, `NoBoard` for a
    /// board that may not have them, `Capacity`.
    pub(super) fn replicate(&mut self, id: GuestId, to: BoardId) -> Result<u16, Denied> {
        self.replicate_from(id, self.settled_owner(id)?, to)
    }

    /// Does what [`replicate`](Self::replicate) does for a guest without an owner. A keeper fills the new copy.
    pub(super) fn replicate_stopped(&mut self, id: GuestId, to: BoardId) -> Result<u16, Denied> {
        self.require_settled_stop(id)?;
        let home = pinned_by_volume(self, id).ok_or(Denied::Invalid)?;
        self.replicate_from(id, home, to)
    }

    fn replicate_from(&mut self, id: GuestId, owner: BoardId, to: BoardId) -> Result<u16, Denied> {
        let local = || self.definition(id).volumes_of_kind(VolumeKind::Local);
        let is_read_twice = |own: &Volume| local().filter(|it| it.name == own.name).count() > 1;
        let is_only_read =
            local().any(|it| it.read_only && (!self.is_own_image(it) || is_read_twice(it)));
        if pinned_by_volume(self, id) != Some(owner) || self.replicas(id).is_some() || is_only_read
        {
            return Err(Denied::Invalid);
        }
        if to == owner || !self.may_host(id, to, owner) {
            return Err(Denied::NoBoard);
        }
        if !self.has_replica_slot(owner) || !self.has_replica_slot(to) {
            return Err(Denied::Capacity);
        }
        *self.replicas_mut(id)? = Replicas {
            boards: [owner, to].into_iter().collect(),
            first: owner,
            forced: true,
            ..Replicas::NONE
        };
        let home = self.definition(id).described_home.unwrap_or(owner);
        self.convert(id, (VolumeKind::Local, VolumeKind::Replicated), home, None);
        self.record_operator_event(EventKind::Relocated, Some(to), Some(id));
        Ok(id.0)
    }

    /// Has the replicated volumes of a guest that runs kept on its board alone. The other copies leave the set by this
    /// log entry.
    ///
    /// # Errors
    /// `NotRunning`, `Moving`, `Invalid` for a guest without such volumes, `LocalVolume` for one that is protected,
    /// `NoData` unless its board is known to have everything.
    pub(super) fn localize(&mut self, id: GuestId) -> Result<u16, Denied> {
        self.localize_on(id, self.settled_owner(id)?)
    }

    /// Does what [`localize`](Self::localize) does for a guest without an owner. The copy on `board` stays.
    pub(super) fn localize_stopped(&mut self, id: GuestId, board: BoardId) -> Result<u16, Denied> {
        self.require_settled_stop(id)?;
        self.localize_on(id, board)
    }

    /// Checks that a guest has no owner and no pending change, and is not a template.
    fn require_settled_stop(&self, id: GuestId) -> Result<(), Denied> {
        if self.guest(id).ok_or(Denied::Unknown)?.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        (!self.is_template(id) && self.pending(id).is_none())
            .then_some(())
            .ok_or(Denied::Invalid)
    }

    fn localize_on(&mut self, id: GuestId, owner: BoardId) -> Result<u16, Denied> {
        let described = self.replicated(id).next().ok_or(Denied::Invalid)?.board;
        if !self.protection_state(id).wanted.allows(VolumeKind::Local) {
            return Err(Denied::LocalVolume);
        }
        let counts = |it: &Replicas| it.forced && it.first == owner;
        if !self.in_sync(id).has(owner) && !self.replicas(id).is_some_and(counts) {
            return Err(Denied::NoData);
        }
        let former = self
            .replicas(id)
            .map_or(BoardSet(0), |it| it.boards | it.former);
        self.note_vacated(id, former, BoardSet::of(owner));
        *self.replicas_mut(id)? = Replicas::NONE;
        let described = Some(described).filter(|it| *it != owner);
        self.convert(
            id,
            (VolumeKind::Replicated, VolumeKind::Local),
            owner,
            described,
        );
        self.record_operator_event(EventKind::Localized, Some(owner), Some(id));
        Ok(id.0)
    }

    /// Whether `next` could leave a guest with a copy that lacks something: it has a local volume that is a replicated
    /// one now. While the guest runs, any copy can fall behind.
    pub(super) fn may_lose_data(&self, id: GuestId, next: &Definition) -> bool {
        let has_ended = self.guest(id).is_some_and(|it| it.phase == Phase::Unowned);
        next.volumes_of_kind(VolumeKind::Local).any(|local| {
            self.replicated(id).any(|it| it.name == local.name)
                && !(has_ended && self.has_data_on(id, local.board))
        })
    }

    /// The board of a guest that runs and does not move. One with a pending change stays as it is: that was made for
    /// its volumes as they are.
    fn settled_owner(&self, id: GuestId) -> Result<BoardId, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if guest.pending.is_some() {
            return Err(Denied::Invalid);
        }
        match (guest.phase, &guest.moving) {
            (Phase::Running, None) => Ok(guest.owner),
            (Phase::Running, Some(_)) => Err(Denied::Moving),
            _ => Err(Denied::NotRunning),
        }
    }

    fn convert(
        &mut self,
        id: GuestId,
        (from, to): (VolumeKind, VolumeKind),
        board: BoardId,
        described_home: Option<BoardId>,
    ) {
        if let Some(definition) = self.definition_mut(id) {
            definition.convert((from, to), board, described_home);
        }
        self.update(id, Guest::advance_revision);
        self.interrupt_keeping(id);
    }

    /// Puts the local volumes of a guest's `next` definition where its present ones have moved to, if it keeps one of
    /// them and names the same board.
    pub fn follow_local_volumes(&self, id: GuestId, next: &mut Definition) {
        if let Some(described) = next.local_board()
            && let home = self.current_home(id, described)
            && home != described
            && next.shares_volume(self.definition(id), VolumeKind::Local)
        {
            next.convert(
                (VolumeKind::Local, VolumeKind::Local),
                home,
                Some(described),
            );
        }
    }
}

impl Definition {
    fn convert(
        &mut self,
        (from, to): (VolumeKind, VolumeKind),
        board: BoardId,
        described_home: Option<BoardId>,
    ) {
        for volume in self.volumes.iter_mut().filter(|it| it.kind == from) {
            (volume.kind, volume.board) = (to, board);
        }
        self.described_home = described_home;
    }
}
