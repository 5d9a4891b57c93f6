//! Guests' disks, and the volumes or images behind them.

use core::slice::Iter;

use heapless::{String, Vec};

use super::ClusterState;
use super::definition::Definition;
use super::records::{Denied, Digest, NO_IMAGE, Name};
use crate::ids::{BoardId, BoardSet, GuestId, GuestSet, VolumeId};
use crate::limits::{BOARDS_MAX, REPLICAS};
use crate::values::devices::{MAX_DISKS, MAX_GUEST_DISKS, Serial};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, choice, record};

/// The largest volume, in MiB: that of the largest [`DiskSize`](crate::manifest::DiskSize).
pub(super) const VOLUME_MIB_MAX: u32 = 1 << 21;
/// The bits of the first byte of encoded [`VolumeOptions`].
const THIN: u8 = 1 << 0;
const SINGLE_COPY_CHOSEN: u8 = 1 << 1;

choice! {
    /// What happens to a volume's contents when its guest starts elsewhere.
    VolumeKind {
        /// They stay on their board, and the guest with them.
        Local = 0,
        /// They are made from the image at every start.
        Ephemeral = 1,
        /// They are kept in sync on several boards.
        Replicated = 2,
    }
}

record! {
    /// A guest's disk, and the volume behind it.
    Volume {
        /// The volume's ID, unless it is ephemeral. The cluster state fills this in.
        id: VolumeId,
        /// The volume's name.
        name: Name,
        /// The guest in whose definition it is. The cluster state fills this in.
        guest: GuestId,
        /// What becomes of its contents.
        kind: VolumeKind,
        /// Where a local one lies, and a replicated one before its guest has ever run.
        board: BoardId,
        /// An ephemeral one's size in MiB. Boards grow any other that is smaller.
        size_mib: u32,
        /// True while it holds only zeros or its template, so that boards create its copies. In a draft, that asks for
        /// a new volume.
        is_blank: bool,
        /// True while it holds only what the tool has uploaded for a pending change, which it may then upload again.
        is_upload: bool,
        /// The boards that are known to have all of it, until its guest can write to it. The cluster state fills
        /// this in.
        complete_on: CopyBoards,
        /// True if it was added to a set of replicas that has yet to mark all its copies. Their replica metadata may
        /// be another guest's. The cluster state fills this in.
        is_joining: bool,
        /// What an ephemeral one starts from; zeros for none.
        image: Digest,
        /// Whether the guest can only read it.
        read_only: bool,
        /// The memory for what the guest writes to an ephemeral one, in MiB.
        overlay_mib: Option<u32>,
        /// The serial number that the guest sees.
        serial: String<{ Serial::MAX_BYTES }, u8>,
        /// How boards create it.
        options: VolumeOptions,
    }
}

impl Volume {
    /// A writable volume without a size or an image. Its serial number is the start of its name.
    #[must_use]
    pub fn new(name: Name, kind: VolumeKind, board: BoardId) -> Self {
        let serial = name.get(..Serial::MAX_BYTES).unwrap_or(&name);
        Self {
            serial: serial.try_into().unwrap_or_default(),
            id: VolumeId::NONE,
            name,
            guest: GuestId(0),
            kind,
            board,
            size_mib: 0,
            is_blank: false,
            is_upload: false,
            complete_on: CopyBoards::NONE,
            is_joining: false,
            image: NO_IMAGE,
            read_only: false,
            overlay_mib: None,
            options: VolumeOptions::default(),
        }
    }

    /// True if it lies on boards' disks.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        self.kind != VolumeKind::Ephemeral
    }

    /// True if both disks can have one volume: a local one that they only read.
    pub(super) fn can_share_with(&self, other: &Self) -> bool {
        [self, other]
            .iter()
            .all(|it| it.kind == VolumeKind::Local && it.read_only)
    }

    /// True if a guest would get the same disk from both.
    #[must_use]
    pub fn is_same_disk(&self, other: &Self) -> bool {
        (&self.name, self.kind, self.board) == (&other.name, other.kind, other.board)
            && (self.is_stored() || self.size_mib == other.size_mib)
            && self.image == other.image
            && (self.read_only, self.overlay_mib) == (other.read_only, other.overlay_mib)
            && self.serial == other.serial
    }

    pub(super) fn is_valid(&self) -> bool {
        let has_origin = self.size_mib != 0 || self.options.template.is_some();
        self.size_mib <= VOLUME_MIB_MAX
            && self.options.is_valid()
            && (!self.is_blank || self.is_stored() && has_origin)
    }
}

/// Some of the boards that have a volume's copies. A [`BoardSet`] in each volume would not fit the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CopyBoards([u8; REPLICAS]);

impl CopyBoards {
    /// No board.
    pub const NONE: Self = Self([u8::MAX; REPLICAS]);

    /// As many of `boards` as a volume can have copies.
    #[must_use]
    pub fn new(boards: BoardSet) -> Self {
        let mut slots = Self::NONE;
        for (slot, board) in slots.0.iter_mut().zip(boards.iter()) {
            *slot = board.0;
        }
        slots
    }

    /// The boards.
    #[must_use]
    pub fn boards(self) -> BoardSet {
        let boards = self.0.into_iter().map(BoardId);
        boards.filter(|it| it.at() < BOARDS_MAX).collect()
    }
}

impl Wire for CopyBoards {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.0.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let slots = Self(Wire::get(from)?);
        (Self::new(slots.boards()) == slots)
            .then_some(slots)
            .ok_or(Malformed::Range)
    }
}

/// How a volume is created on a pool. It has no effect on a volume that exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct VolumeOptions {
    /// No space is reserved for it.
    pub is_thin: bool,
    /// An operator has chosen to keep a single copy. This counts for all volumes of its guest, and only tools read it.
    pub is_single_copy_chosen: bool,
    /// The template of which it starts as a clone.
    pub template: Option<Name>,
    /// The size of that clone in MiB; zero for the template's own.
    pub size_mib: u32,
}

impl Wire for VolumeOptions {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let flags = flag(self.is_thin, THIN) | flag(self.is_single_copy_chosen, SINGLE_COPY_CHOSEN);
        flags.put(to)?;
        self.template.put(to)?;
        self.size_mib.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let flags = u8::get(from)?;
        if flags & !(THIN | SINGLE_COPY_CHOSEN) != 0 {
            return Err(Malformed::Range);
        }
        Ok(Self {
            is_thin: flags & THIN != 0,
            is_single_copy_chosen: flags & SINGLE_COPY_CHOSEN != 0,
            template: Wire::get(from)?,
            size_mib: Wire::get(from)?,
        })
    }
}

impl VolumeOptions {
    /// True if every value is in its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_label = |name: &Name| crate::values::Name::new(name).is_ok();
        self.size_mib <= VOLUME_MIB_MAX && self.template.as_ref().is_none_or(is_label)
    }

    /// True if these can be one guest's. Only its configured disks have templates, and the journal has space for no
    /// more.
    pub(crate) fn are_valid(list: &[Self]) -> bool {
        list.iter().all(Self::is_valid)
            && list.iter().filter(|it| it.template.is_some()).count() <= MAX_DISKS
    }
}

/// The options of a guest's volumes, in the order of its disks. Those beyond the end have the defaults.
pub type VolumeOptionList = Vec<VolumeOptions, MAX_GUEST_DISKS, u8>;

impl Definition {
    /// Replaces the options of all its volumes.
    pub fn set_volume_options(&mut self, options: &[VolumeOptions]) {
        for (at, volume) in self.volumes.iter_mut().enumerate() {
            volume.options = options.get(at).cloned().unwrap_or_default();
        }
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's volumes, in the order of its disks.
    pub fn volumes_of(&self, guest: GuestId) -> Iter<'_, Volume> {
        self.definition(guest).volumes.iter()
    }

    /// The volumes that guests have now.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.guests().flat_map(|it| self.volumes_of(it.0))
    }

    /// The volumes that guests have now or get at their next start. One that a guest keeps is listed twice.
    pub fn all_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.all_definitions().flat_map(|it| &it.1.volumes)
    }

    /// How many more volumes definitions may have.
    pub(super) fn free_volume_slots(&self) -> usize {
        D.saturating_sub(self.all_volumes().count())
    }

    /// The guests with a volume that starts from the template `name`, including those that groups copy.
    #[must_use]
    pub fn template_users(&self, name: &str) -> GuestSet {
        let uses = |volume: &&Volume| volume.options.template.as_deref() == Some(name);
        self.all_volumes().filter(uses).map(|it| it.guest).collect()
    }

    /// Sets the options of a guest's volumes, also in a pending change that keeps them.
    ///
    /// # Errors
    /// `Unknown` if there is no such guest; `Invalid` for a value out of range, and for a guest of a group.
    pub(super) fn set_volume_options(
        &mut self,
        id: GuestId,
        options: &[VolumeOptions],
    ) -> Result<u16, Denied> {
        if self.belongs_to_group(id) || !VolumeOptions::are_valid(options) {
            return Err(Denied::Invalid);
        }
        let mut pending = VolumeOptionList::new();
        for volume in self.pending(id).iter().flat_map(|it| &it.volumes) {
            let own = match self.volumes_of(id).position(|it| it.name == volume.name) {
                Some(at) => options.get(at).cloned().unwrap_or_default(),
                None => volume.options.clone(),
            };
            pending.extend([own]);
        }
        if !VolumeOptions::are_valid(&pending) {
            return Err(Denied::Invalid);
        }
        let present = self.definition_mut(id).ok_or(Denied::Unknown)?;
        present.set_volume_options(options);
        if let Some(definition) = self.pending_mut(id) {
            definition.set_volume_options(&pending);
        }
        Ok(id.0)
    }

    /// Changes a volume in all definitions that have it.
    pub(super) fn update_volume(&mut self, id: VolumeId, change: impl Fn(&mut Volume)) {
        self.volumes_mut().filter(|it| it.id == id).for_each(change);
    }

    /// Records which of its boards have all of a volume.
    pub(super) fn set_complete(&mut self, id: VolumeId, complete: BoardSet) {
        let boards = self.present_and_future_boards(id);
        self.update_volume(id, |it| it.complete_on = CopyBoards::new(complete & boards));
    }

    /// The boards of a guest's volume, with those that a pending change gives it.
    #[must_use]
    pub fn present_and_future_boards(&self, id: VolumeId) -> BoardSet {
        let volumes = self.all_volumes().filter(|it| it.id == id);
        volumes.fold(BoardSet(0), |all, it| all | self.boards_of(it))
    }

    /// Changes the complete copies of a guest's volumes. `change` returns the new ones, or `None` to leave a volume
    /// alone.
    pub(super) fn change_complete(
        &mut self,
        id: GuestId,
        change: impl Fn(&Self, &Volume) -> Option<BoardSet>,
    ) {
        for at in 0..2 * MAX_GUEST_DISKS {
            let volume = self.definitions_of(id).flat_map(|it| it.stored()).nth(at);
            let Some(volume) = volume else { break };
            if let Some(complete) = change(self, volume) {
                self.set_complete(volume.id, complete);
            }
        }
    }

    pub(super) fn volumes_mut(&mut self) -> impl Iterator<Item = &mut Volume> {
        let definitions = self.definitions.iter_mut().flatten();
        definitions.flat_map(|it| &mut it.volumes)
    }

    /// Notes that a definition with volumes has been entered. Boards' earlier reports say nothing about those.
    pub(super) fn note_new_volumes(&mut self, definition: &Definition) {
        if definition.stored().next().is_some() {
            self.volumes_added_at = self.index;
        }
    }
}
