//! Which volume a name stands for, and what a dataset on a board's disk is to the cluster
//! (`docs/reference/volumes.md`, "Whose data it is").

use super::ClusterState;
use super::definition::Definition;
use super::detached::{DetachedVolume, VolumeFate};
use super::volumes::{CopyBoards, Volume, VolumeKind};
use crate::checksum::fnv1a;
use crate::ids::{BoardId, BoardSet, GuestId, VolumeId};
use crate::values::devices::MAX_GUEST_DISKS;

/// What a board's dataset is to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRole {
    /// It is a copy of a volume that this guest has, or gets with its pending change.
    Attached(GuestId),
    /// It is a copy of a volume that no guest has.
    Kept,
    /// The board has to delete it.
    Deleted {
        /// It stays if it has a snapshot.
        unless_snapshot: bool,
    },
    /// It is what is left of a volume whose copies are on other boards.
    Former,
    /// The cluster does not know it.
    Foreign,
}

impl Volume {
    /// True if the dataset of its name, which has this ID, is a copy of it. Ask only for a board that is to have one.
    #[must_use]
    pub fn owns_dataset(&self, id: VolumeId) -> bool {
        id == self.id || id == VolumeId::NONE && self.id.is_inherited()
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The guest's volume of this name that has a copy on one of `boards`.
    #[must_use]
    pub fn attached_on(&self, name: &str, boards: BoardSet) -> Option<&Volume> {
        self.all_volumes()
            .find(|it| it.name == name && !(self.boards_of(it) & boards).is_empty())
    }

    /// The newest kept volume of this name that has a copy on one of `boards`.
    fn kept_on(&self, name: &str, boards: BoardSet) -> Option<&DetachedVolume> {
        (self.kept_named(name)).rfind(|it| !(it.boards & boards).is_empty())
    }

    /// The ID of the attached or else the kept volume of this name that has a copy on one of `boards`.
    #[must_use]
    pub fn volume_on(&self, name: &str, boards: BoardSet) -> Option<VolumeId> {
        let attached = self.attached_on(name, boards).map(|it| it.id);
        attached.or_else(|| Some(self.kept_on(name, boards)?.id))
    }

    /// The ID of the dataset `name` of `board`, which is `marked` with that ID or with none.
    ///
    /// A dataset without an ID comes from an earlier release or an offline command. It counts only for an
    /// [inherited](VolumeId::is_inherited) volume that has, or has had, a copy on that board.
    #[must_use]
    pub fn dataset_id(&self, board: BoardId, name: &str, marked: VolumeId) -> VolumeId {
        if marked != VolumeId::NONE {
            return marked;
        }
        let has_left = |it: &&Volume| it.name == name && self.has_had_copy(it.guest, board);
        let id = self.volume_on(name, BoardSet::of(board));
        id.or_else(|| self.volumes().find(has_left).map(|it| it.id))
            .filter(|it| it.is_inherited())
            .unwrap_or(VolumeId::NONE)
    }

    /// What the dataset `name` of `board` is to the cluster. `id` is its [ID](Self::dataset_id).
    #[must_use]
    pub fn copy_role(&self, board: BoardId, name: &str, id: VolumeId) -> CopyRole {
        let mut role = CopyRole::Foreign;
        for volume in self.all_volumes().filter(|it| it.is_stored()) {
            match volume.id == id && volume.name == name {
                true if self.boards_of(volume).has(board) => {
                    return CopyRole::Attached(volume.guest);
                }
                true => role = CopyRole::Former,
                false => {}
            }
        }
        // A copy that is wanted again outlives an earlier order to delete it.
        for record in self
            .detached
            .iter()
            .filter(|it| it.id == id && it.name == name)
        {
            role = match (record.is_kept(), record.boards.has(board)) {
                (true, true) => return CopyRole::Kept,
                (true, false) if role == CopyRole::Foreign => CopyRole::Former,
                (_, false) => role,
                (false, true) => CopyRole::Deleted {
                    unless_snapshot: record.fate == VolumeFate::DeletedUnlessSnapshot,
                },
            };
        }
        role
    }

    /// Gives the volumes of a definition for a guest their IDs. A name stands for the volume that has it on the same
    /// boards, first among the guest's own, and otherwise for a new one. A blank volume is never a kept one.
    /// `replica_boards` are those of the replicated volumes.
    pub(super) fn identify_volumes(
        &self,
        (guest, name): (Option<GuestId>, &str),
        definition: &mut Definition,
        replica_boards: BoardSet,
    ) {
        for volume in &mut definition.volumes {
            volume.complete_on = CopyBoards::NONE;
            volume.is_joining = false;
            // A new guest can write to its volumes at once.
            volume.is_upload &= guest.is_some();
            let boards = match volume.kind {
                VolumeKind::Ephemeral => {
                    volume.id = VolumeId::NONE;
                    continue;
                }
                VolumeKind::Local => BoardSet::of(volume.board),
                VolumeKind::Replicated => replica_boards,
            };
            let own = guest.into_iter().flat_map(|it| self.definitions_of(it));
            let mut own = own.flat_map(Definition::stored);
            let known = own
                .find(|it| it.name == volume.name && !(self.boards_of(it) & boards).is_empty())
                .or_else(|| self.attached_on(&volume.name, boards));
            if let Some(known) = known {
                volume.id = known.id;
                (volume.size_mib, volume.is_blank) = (known.size_mib, known.is_blank);
                volume.is_upload = known.is_upload;
                // What was known when a guest got the volume is out of date.
                let is_used = !known.is_blank && self.volumes().any(|it| it.id == known.id);
                if !is_used || known.is_joining && Some(known.guest) == guest {
                    volume.complete_on = known.complete_on;
                }
                continue;
            }
            match self
                .kept_on(&volume.name, boards)
                .filter(|_| !volume.is_blank)
            {
                Some(kept) => {
                    volume.id = kept.id;
                    volume.complete_on = CopyBoards::new(kept.current & boards);
                }
                None => volume.id = self.new_volume_id(name, &volume.name),
            }
        }
    }

    /// Gives all volumes their IDs, in a state that was converted from one without them.
    pub fn identify_inherited_volumes(&mut self) {
        for slot in 0..G {
            for at in 0..MAX_GUEST_DISKS {
                let definition = self.definitions[slot].as_ref();
                let volume = definition.and_then(|it| it.volumes.get(at));
                let id = volume.and_then(|it| self.inherited_id(it));
                if let Some((id, definition)) = id.zip(self.definitions[slot].as_mut()) {
                    definition.volumes[at].id = id;
                }
            }
        }
    }

    /// Guests that share a volume, and a guest's two definitions, take the ID of the first that names it.
    fn inherited_id(&self, volume: &Volume) -> Option<VolumeId> {
        let first = self.attached_on(&volume.name, self.boards_of(volume))?;
        Some(VolumeId::inherited(
            &self.guest(first.guest)?.name,
            &volume.name,
        ))
    }

    /// The ID of a volume that the present log entry creates, or that the boot package describes.
    fn new_volume_id(&self, guest: &str, volume: &str) -> VolumeId {
        match self.index.0 {
            0 => VolumeId::inherited(guest, volume),
            _ => VolumeId::from_random(self.new_uid(guest).0 ^ fnv1a(volume.as_bytes())),
        }
    }
}

impl VolumeId {
    /// That of a dataset which has none yet, and of an ephemeral disk.
    pub const NONE: Self = Self(0);
    /// A dataset has space for so many bits.
    const BITS: u32 = 56;
    /// Set in every ID, so that none is zero.
    const VALID: u64 = 1 << (Self::BITS - 1);
    const INHERITED: u64 = 1 << (Self::BITS - 2);

    /// The ID of a new volume.
    #[must_use]
    pub const fn from_random(bits: u64) -> Self {
        Self(Self::VALID | (bits ^ bits >> u32::BITS) & (Self::INHERITED - 1))
    }

    /// The ID of a guest's volume in a boot package or in an earlier release's state. It is the same on all boards, and
    /// whenever the cluster is founded.
    #[must_use]
    pub fn inherited(guest: &str, volume: &str) -> Self {
        let seeds = [guest, volume].map(|it| fnv1a(it.as_bytes()).to_le_bytes());
        Self(Self::from_random(fnv1a(seeds.as_flattened())).0 | Self::INHERITED)
    }

    /// True if the volume's datasets may be older than its ID.
    #[must_use]
    pub const fn is_inherited(self) -> bool {
        self.0 & Self::INHERITED != 0
    }

    /// True if a dataset can be marked with it.
    #[must_use]
    pub const fn is_valid(self) -> bool {
        self.0 >> (Self::BITS - 1) == 1
    }
}
