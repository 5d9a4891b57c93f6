//! The volumes that no guest has: those that are kept, and those that boards have yet to delete
//! (`docs/reference/volumes.md`, "Whose data it is").
//!
//! Dropping a record is always safe. Its copies become foreign, and boards leave those alone.

use heapless::Vec;

use super::ClusterState;
use super::records::{Denied, NO_NUMBER, Name};
use super::volumes::{Volume, VolumeKind};
use crate::ids::{BoardId, BoardSet, GuestId, VolumeId};
use crate::limits::ABSENT_VOLUMES;
use crate::values::devices::MAX_GUEST_DISKS;
use crate::wire::codec::{choice, record};

choice! {
    /// What is to become of a volume that no guest has.
    VolumeFate {
        /// It stays until an operator removes it or gives it to a guest.
        Kept = 0,
        /// Its boards delete it, with its snapshots.
        Deleted = 1,
        /// The same, except where it has a snapshot.
        DeletedUnlessSnapshot = 2,
        /// It is kept, but a copy that may have been newer than the remaining ones is gone.
        KeptOutdated = 3,
    }
}

record! {
    /// A volume that no guest has.
    DetachedVolume {
        /// Its ID.
        id: VolumeId,
        /// Its name.
        name: Name,
        /// What is to become of it.
        fate: VolumeFate,
        /// The boards that keep it, or have yet to delete it.
        boards: BoardSet,
        /// Those of them that have all of its data; empty if that is unknown.
        current: BoardSet,
    }
}

impl DetachedVolume {
    /// True unless it is being deleted.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        matches!(self.fate, VolumeFate::Kept | VolumeFate::KeptOutdated)
    }

    /// True if a guest may get old data from any of its copies.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.fate == VolumeFate::KeptOutdated
    }

    /// The boards that may have all of its data.
    #[must_use]
    pub fn newest(&self) -> BoardSet {
        match self.current.is_empty() {
            true => self.boards,
            false => self.current,
        }
    }
}

/// The volumes of which a board has nothing to keep or to delete.
pub type AbsentVolumes = Vec<VolumeId, ABSENT_VOLUMES, u8>;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The volumes that are kept without a guest, oldest first.
    pub fn kept_volumes(&self) -> impl DoubleEndedIterator<Item = &DetachedVolume> {
        self.detached.iter().filter(|it| it.is_kept())
    }

    /// Those of them that have this name.
    pub fn kept_named(&self, name: &str) -> impl DoubleEndedIterator<Item = &DetachedVolume> {
        self.kept_volumes().filter(move |it| it.name == name)
    }

    /// The boards that have yet to delete a volume of this name.
    #[must_use]
    pub fn boards_deleting(&self, name: &str) -> BoardSet {
        let deleted = self.detached.iter().filter(|it| !it.is_kept());
        deleted
            .filter(|it| it.name == name)
            .fold(BoardSet(0), |all, it| all | it.boards)
    }

    /// Enters a volume that an operator has created or adopted, or replaces what is known of its copies. It may be one
    /// that a guest gets at its next start.
    ///
    /// # Errors
    /// `InUse` if a guest has it now, `Invalid` for anything but a kept volume on known boards.
    pub(super) fn record_volume(&mut self, volume: &DetachedVolume) -> Result<u16, Denied> {
        let is_valid = volume.is_kept()
            && volume.id.is_valid()
            && !volume.name.is_empty()
            && self.board_set().covers(volume.boards)
            && volume.boards.covers(volume.current);
        if !is_valid {
            return Err(Denied::Invalid);
        }
        if self.all_volumes().any(|it| it.id == volume.id) {
            return (self.record_complete(volume.id, volume.current)).map(|()| NO_NUMBER);
        }
        self.detached
            .retain(|it| !(it.is_kept() && it.id == volume.id));
        // A pool has one dataset of each name.
        self.forget_copies(volume.boards, |it| it.is_kept() && it.name == volume.name);
        self.push_detached(volume.clone());
        self.tidy_detached();
        Ok(NO_NUMBER)
    }

    /// Has `boards` delete their copies of a kept volume. They may include boards that have only a former copy.
    ///
    /// # Errors
    /// `Unknown` if no such volume is kept, which is also the case once a guest has it.
    pub(super) fn delete_volume(
        &mut self,
        id: VolumeId,
        name: &Name,
        boards: BoardSet,
    ) -> Result<u16, Denied> {
        let is_it = |it: &DetachedVolume| it.is_kept() && it.id == id && it.name == *name;
        let kept = self.detached.iter().find(|it| is_it(it));
        let holders = kept.ok_or(Denied::Unknown)?.boards | self.disks.pools;
        self.forget_copies(boards, is_it);
        self.push_detached(DetachedVolume {
            id,
            name: name.clone(),
            fate: VolumeFate::Deleted,
            boards: boards & holders & self.board_set(),
            current: BoardSet(0),
        });
        self.tidy_detached();
        Ok(NO_NUMBER)
    }

    /// Takes a board's word that it has nothing of these volumes to keep or to delete.
    pub(super) fn confirm_absent(&mut self, board: BoardId, volumes: &[VolumeId]) -> u16 {
        let board = BoardSet::from_iter([board].into_iter().filter(|it| it.at() < B));
        // A copy that was recorded again during its deletion is kept, and only the deletion is settled.
        for id in volumes {
            let is_deleted = |it: &DetachedVolume| !it.is_kept() && it.boards.covers(board);
            let ends_deletion = self
                .detached
                .iter()
                .any(|it| it.id == *id && is_deleted(it));
            self.lose_copies(board, |it| it.id == *id && it.is_kept() != ends_deletion);
        }
        NO_NUMBER
    }

    /// After a reform the records may be old. A guest may have written to any copy since, also to one that was to be
    /// deleted.
    pub(super) fn doubt_detached(&mut self) {
        self.detached.retain_mut(|it| {
            it.current = BoardSet(0);
            it.is_kept()
        });
    }

    /// Like [`forget_copies`](Self::forget_copies), for copies that nobody has chosen to give up. Unless the complete
    /// copies of a kept volume are known, each of those may have been the only one.
    pub(super) fn lose_copies(
        &mut self,
        boards: BoardSet,
        is_meant: impl Fn(&DetachedVolume) -> bool,
    ) {
        for record in self.detached.iter_mut().filter(|it| is_meant(it)) {
            if record.is_kept() && record.current.is_empty() && !(record.boards & boards).is_empty()
            {
                record.fate = VolumeFate::KeptOutdated;
            }
        }
        self.forget_copies(boards, is_meant);
    }

    /// Takes `boards` out of the records that `is_meant` selects, and drops those that have no board left.
    fn forget_copies(&mut self, boards: BoardSet, is_meant: impl Fn(&DetachedVolume) -> bool) {
        self.detached.retain_mut(|it| {
            if is_meant(it) {
                if it.is_kept() && boards.covers(it.newest()) {
                    it.fate = VolumeFate::KeptOutdated;
                }
                (it.boards, it.current) = (it.boards - boards, it.current - boards);
            }
            !it.boards.is_empty()
        });
    }

    /// Records all of a guest's volumes with this fate, before it gives up some or all of them.
    /// [`tidy_detached`](Self::tidy_detached) then drops the records of those that a guest still has.
    #[inline(never)]
    pub(super) fn detach_volumes(&mut self, guest: GuestId, fate: VolumeFate) {
        let present = self.definition(guest).stored().count();
        for at in 0..2 * MAX_GUEST_DISKS {
            let mut volumes = self.definitions_of(guest).flat_map(|it| it.stored());
            let Some(volume) = volumes.nth(at) else {
                break;
            };
            let known = self.current_copies(volume, at < present);
            let current = known.unwrap_or_default() & self.board_set();
            let boards = self.boards_of(volume) | current;
            let record = DetachedVolume {
                id: volume.id,
                name: volume.name.clone(),
                fate: match fate {
                    VolumeFate::Kept if known.is_some() && current.is_empty() => {
                        VolumeFate::KeptOutdated
                    }
                    _ => fate,
                },
                boards: match fate {
                    VolumeFate::Kept => boards,
                    _ => (boards | self.disks.pools) & self.board_set(),
                },
                current,
            };
            drop(volumes);
            if self
                .detached
                .iter()
                .all(|it| it.id != record.id || !it.is_kept())
            {
                self.push_detached(record);
            }
        }
    }

    /// The boards that have all data of a volume in its guest's present or pending definition, if that is known.
    #[must_use]
    pub fn current_copies(&self, volume: &Volume, is_present: bool) -> Option<BoardSet> {
        match volume.kind {
            VolumeKind::Local => Some(BoardSet::of(volume.board)),
            _ if !is_present || volume.is_blank => {
                Some(volume.complete_on.boards()).filter(|it| !it.is_empty())
            }
            _ => (self.replicas(volume.guest)?.is_decided()).then(|| self.with_data(volume.guest)),
        }
    }

    fn push_detached(&mut self, volume: DetachedVolume) {
        if self.detached.is_full() {
            self.evict_detached();
        }
        if !volume.boards.is_empty() {
            _ = self.detached.push(volume);
        }
    }

    /// Drops the records of kept volumes that a guest has, and then as many as exceed the limit for all volumes.
    #[inline(never)]
    pub(super) fn tidy_detached(&mut self) {
        for at in (0..self.detached.len()).rev() {
            let record = &self.detached[at];
            if record.is_kept() && self.all_volumes().any(|it| it.id == record.id) {
                self.detached.remove(at);
            }
        }
        let slots = self.free_volume_slots();
        while self.detached.len() > slots {
            self.evict_detached();
        }
    }

    /// Drops the oldest deletion, or else the oldest kept volume.
    fn evict_detached(&mut self) {
        let at = self.detached.iter().position(|it| !it.is_kept());
        if !self.detached.is_empty() {
            self.detached.remove(at.unwrap_or(0));
        }
    }
}
