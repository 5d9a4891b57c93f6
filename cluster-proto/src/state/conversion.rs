//! The volumes of a guest get a second copy, or lose it. That is also how local volumes move with their guest
//! (`docs/concepts/replication.md`).

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Phase, Volume, VolumeKind, Wanted};
use super::replicas::Replicas;
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::placement::pinned_by_volume;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Where the local volumes are that a description of this guest has on `board`: they may have moved with it since.
    #[must_use]
    pub fn current_home(&self, id: GuestId, board: BoardId) -> BoardId {
        let described = self
            .extensions
            .get(id.at())
            .and_then(|it| it.described_home);
        let moved = pinned_by_volume(self, id).filter(|_| described == Some(board));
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
        if let Some(by) = self.successor(id) {
            // It was made for the former description, and has to stay with the volumes too.
            self.inherit_home(id, by);
        }
        self.extensions[id.at()].described_home = Some(board).filter(|it| *it != home);
        Ok(id.0)
    }

    /// The boards whose disks have a volume for its guest, or are to.
    #[must_use]
    pub fn boards_of(&self, volume: &Volume) -> BoardSet {
        match volume.kind {
            VolumeKind::Ephemeral => BoardSet(0),
            VolumeKind::Replicated => self
                .replicas(volume.guest)
                .map_or(BoardSet(0), |it| it.boards),
            // A successor is never wanted running, which spares most guests the search below.
            VolumeKind::Local
                if self
                    .guest(volume.guest)
                    .is_some_and(|it| it.wanted == Wanted::Running) =>
            {
                BoardSet::of(volume.board)
            }
            VolumeKind::Local => {
                let mut guests = self.guests().map(|it| it.0);
                let former = guests.find(|id| self.successor(*id) == Some(volume.guest));
                let former = former.filter(|id| self.share_a_volume(*id, volume.guest));
                BoardSet(
                    former
                        .map_or(volume.board, |id| self.current_home(id, volume.board))
                        .bit(),
                )
            }
        }
    }

    /// Whether two guests have a local volume of the same name.
    fn share_a_volume(&self, one: GuestId, other: GuestId) -> bool {
        let names = |guest| {
            let local = self
                .volumes_of(guest)
                .filter(|it| it.kind == VolumeKind::Local);
            local.map(|it| &it.name)
        };
        names(one).any(|name| names(other).any(|it| it == name))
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
            && !self.volumes.all().any(is_shared)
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
        let is_local = |it: &&Volume| it.guest == id && it.kind == VolumeKind::Local;
        let disks = self
            .device_spec(id)
            .map_or(&[][..], |device_spec| &device_spec.disks);
        let mut volumes = self.volumes_of(id);
        let is_only_read = disks.iter().any(|disk| {
            let volume = volumes.next();
            disk.read_only && volume.is_none_or(|it| is_local(&it) && !self.is_own_image(it))
        });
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
        let extensions = &mut self.extensions[id.at()];
        extensions.replicas = Replicas {
            boards: [owner, to].into_iter().collect(),
            first: owner,
            forced: true,
            ..Replicas::NONE
        };
        let home = extensions.described_home.take().unwrap_or(owner);
        self.convert(id, (VolumeKind::Local, VolumeKind::Replicated), home);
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

    /// Checks that a guest has no owner and no successor, and has volumes of its own.
    fn require_settled_stop(&self, id: GuestId) -> Result<(), Denied> {
        if self.guest(id).ok_or(Denied::Unknown)?.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        (self.has_own_volumes(id) && self.successor(id).is_none())
            .then_some(())
            .ok_or(Denied::Invalid)
    }

    fn localize_on(&mut self, id: GuestId, owner: BoardId) -> Result<u16, Denied> {
        let described = self.replicated(id).next().ok_or(Denied::Invalid)?.board;
        if !self.protection_allows(id, VolumeKind::Local) {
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
        let extensions = &mut self.extensions[id.at()];
        extensions.replicas = Replicas::NONE;
        extensions.described_home = Some(described).filter(|it| *it != owner);
        self.convert(id, (VolumeKind::Replicated, VolumeKind::Local), owner);
        self.record_operator_event(EventKind::Localized, Some(owner), Some(id));
        Ok(id.0)
    }

    /// Whether `by`, in the place of `id`, could be left with a copy that lacks something: it has a local volume that
    /// is a replicated one of `id`. While that runs, any copy can fall behind.
    pub(super) fn may_lose_data(&self, id: GuestId, by: GuestId) -> bool {
        let has_ended = self.guest(id).is_some_and(|it| it.phase == Phase::Unowned);
        self.volumes_of(by).any(|local| {
            local.kind == VolumeKind::Local
                && self.replicated(id).any(|it| it.name == local.name)
                && !(has_ended && self.has_data_on(id, local.board))
        })
    }

    /// The board of a guest that runs and does not move. One with a successor stays as it is: that was made for its
    /// volumes as they are.
    fn settled_owner(&self, id: GuestId) -> Result<BoardId, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if self.successor(id).is_some() {
            return Err(Denied::Invalid);
        }
        match (guest.phase, &guest.moving) {
            (Phase::Running, None) => Ok(guest.owner),
            (Phase::Running, Some(_)) => Err(Denied::Moving),
            _ => Err(Denied::NotRunning),
        }
    }

    fn convert(&mut self, id: GuestId, (from, to): (VolumeKind, VolumeKind), board: BoardId) {
        let volumes = self.volumes.iter_mut().flatten();
        for volume in volumes.filter(|it| it.guest == id && it.kind == from) {
            (volume.kind, volume.board) = (to, board);
        }
        self.interrupt_keeping(id);
    }

    /// The local volumes of `by`, which takes the place of `id`, are where those of `id` have moved to, if it has one
    /// of them and is described with the same board. That board, then.
    pub(super) fn inherit_home(&mut self, id: GuestId, by: GuestId) -> Option<BoardId> {
        let described = pinned_by_volume(self, by)?;
        let home = self.current_home(id, described);
        if home == described || !self.share_a_volume(id, by) {
            return None;
        }
        self.convert(by, (VolumeKind::Local, VolumeKind::Local), home);
        Some(described)
    }
}
