//! What a board starts a guest from: its memory, images and devices.
//!
//! Definitions lie in a table that guests and their pending changes share, so that a second definition takes space only
//! while it exists.

use heapless::Vec;

use super::ClusterState;
use super::events::EventKind;
use super::machine_options::{CONTAINER_SERIAL, MachineOptions, PowerOffAction, VARIABLES_SERIAL};
use super::nics::Nic;
use super::records::{CommandLine, Denied, Digest, NO_IMAGE};
use super::volumes::{Volume, VolumeKind};
use crate::ids::{BoardId, GuestId};
use crate::limits::SHUTDOWN_TIMEOUT_MAX_S;
use crate::values::devices::{MAX_DISKS, MAX_GUEST_DISKS, MAX_NICS};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, record};

/// The largest memory of a guest, in MiB.
const GUEST_MIB_MAX: u32 = 1 << 20;
const GUEST_VCPUS_MAX: u16 = 64;

record! {
    /// A position in the table of definitions.
    #[derive(Copy)]
    DefinitionSlot {
        /// The position.
        at: u16,
    }
}

/// All of a guest that can change only while it has no owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Definition {
    /// The memory that it takes of a board, in MiB. That includes its flash and its disks' overlays.
    pub memory_mib: u32,
    /// Its vCPUs.
    pub vcpus: u16,
    /// Its kernel, or its firmware.
    pub kernel: Digest,
    /// Its initial RAM disk; zeros for none.
    pub initrd: Digest,
    /// Its kernel's command line.
    pub command_line: CommandLine,
    /// How it boots, and the optional parts of its machine.
    pub machine: MachineOptions,
    /// Whether it has a virtio console besides its PL011.
    pub virtio_console: bool,
    /// Whether it has a source of random numbers.
    pub entropy: bool,
    /// Its own time to shut down, in seconds; zero for the default.
    pub stop_timeout_s: u16,
    /// The board that its configuration names for its local volumes, if they are on another one.
    pub described_home: Option<BoardId>,
    /// Its NICs, in order.
    pub nics: Vec<Nic, MAX_NICS, u8>,
    /// Its disks, in order.
    pub volumes: Vec<Volume, MAX_GUEST_DISKS, u8>,
}

impl Definition {
    /// One with a single vCPU, and without images, NICs or disks.
    #[must_use]
    pub const fn new(memory_mib: u32) -> Self {
        Self {
            memory_mib,
            vcpus: 1,
            kernel: NO_IMAGE,
            initrd: NO_IMAGE,
            command_line: CommandLine::new(),
            machine: MachineOptions::KERNEL,
            virtio_console: false,
            entropy: true,
            stop_timeout_s: 0,
            described_home: None,
            nics: Vec::new(),
            volumes: Vec::new(),
        }
    }

    /// The memory that the guest sees, in MiB.
    #[must_use]
    pub fn ram_mib(&self) -> u32 {
        let overlays = self.volumes.iter().filter_map(|it| it.overlay_mib);
        let others = overlays.fold(self.machine.flash_mib(), u32::saturating_add);
        self.memory_mib.saturating_sub(others)
    }

    /// The images that the guest starts from.
    pub fn images(&self) -> impl Iterator<Item = &Digest> {
        let disks = self.volumes_of_kind(VolumeKind::Ephemeral);
        let all = [&self.kernel, &self.initrd].into_iter();
        all.chain(disks.map(|it| &it.image))
            .filter(|it| **it != NO_IMAGE)
    }

    /// The Ethernet addresses of its NICs, in order.
    pub fn macs(&self) -> impl Iterator<Item = [u8; 6]> {
        self.nics.iter().map(|it| it.mac.octets())
    }

    /// Its volumes of one kind, in order.
    pub fn volumes_of_kind(&self, kind: VolumeKind) -> impl Iterator<Item = &Volume> + Clone {
        self.volumes.iter().filter(move |it| it.kind == kind)
    }

    /// Its replicated volumes, in order.
    pub fn replicated(&self) -> impl Iterator<Item = &Volume> + Clone {
        self.volumes_of_kind(VolumeKind::Replicated)
    }

    /// Its local and replicated volumes, in order.
    pub fn stored(&self) -> impl Iterator<Item = &Volume> + Clone {
        self.volumes.iter().filter(|it| it.is_stored())
    }

    /// The board that has its local volumes.
    #[must_use]
    pub fn local_board(&self) -> Option<BoardId> {
        Some(self.volumes_of_kind(VolumeKind::Local).next()?.board)
    }

    /// True if both definitions have a volume of that kind and of the same name.
    #[must_use]
    pub fn shares_volume(&self, other: &Self, kind: VolumeKind) -> bool {
        let is_shared = |own: &Volume| other.volumes_of_kind(kind).any(|it| it.name == own.name);
        self.volumes_of_kind(kind).any(is_shared)
    }

    /// True if one of its volumes holds the guest's UEFI variables.
    #[must_use]
    pub fn is_variables_volume(&self, volume: &Volume) -> bool {
        self.machine.has_firmware() && volume.serial == VARIABLES_SERIAL
    }

    /// The image with a container guest's settings; `None` for any other guest.
    #[must_use]
    pub fn container_settings(&self) -> Option<&Digest> {
        let mut disks = self.volumes_of_kind(VolumeKind::Ephemeral);
        Some(&disks.find(|it| it.serial == CONTAINER_SERIAL)?.image)
    }

    /// True if the guest runs a container image (docs/internals/containers.md).
    #[must_use]
    pub fn is_container(&self) -> bool {
        self.container_settings().is_some()
    }

    /// True if an operator has chosen to keep a single copy of its volumes.
    #[must_use]
    pub fn is_single_copy_chosen(&self) -> bool {
        let mut volumes = self.volumes.iter();
        volumes.any(|it| it.options.is_single_copy_chosen)
    }

    /// True if a board would build the same machine from both.
    #[must_use]
    pub fn is_same_machine(&self, other: &Self) -> bool {
        let (own, others) = (self.volumes.iter(), other.volumes.iter());
        (self.memory_mib, self.vcpus) == (other.memory_mib, other.vcpus)
            && (&self.kernel, &self.initrd) == (&other.kernel, &other.initrd)
            && self.command_line == other.command_line
            && self.machine.is_same_machine(&other.machine)
            && (self.virtio_console, self.entropy) == (other.virtio_console, other.entropy)
            && self.nics == other.nics
            && own.len() == others.len()
            && own.zip(others).all(|(own, other)| own.is_same_disk(other))
    }

    /// True if every value is in its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        // Only configured disks have templates, and the journal has space for no more.
        let clones = self
            .volumes
            .iter()
            .filter(|it| it.options.template.is_some());
        (1..=GUEST_MIB_MAX).contains(&self.memory_mib)
            && (1..=GUEST_VCPUS_MAX).contains(&self.vcpus)
            && (!self.machine.has_firmware() || self.initrd == NO_IMAGE)
            && self.stop_timeout_s <= SHUTDOWN_TIMEOUT_MAX_S
            && self.nics.iter().all(Nic::is_valid)
            && self.volumes.iter().all(Volume::is_valid)
            && clones.count() <= MAX_DISKS
    }

    /// Writes all but the lists of NICs and volumes, with which it would not fit a page of the state.
    pub(super) fn put_head(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.memory_mib.put(to)?;
        self.vcpus.put(to)?;
        self.kernel.put(to)?;
        self.initrd.put(to)?;
        self.command_line.put(to)?;
        self.machine.put(to)?;
        self.virtio_console.put(to)?;
        self.entropy.put(to)?;
        self.stop_timeout_s.put(to)?;
        self.described_home.put(to)
    }

    pub(super) fn get_head(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            memory_mib: Wire::get(from)?,
            vcpus: Wire::get(from)?,
            kernel: Wire::get(from)?,
            initrd: Wire::get(from)?,
            command_line: Wire::get(from)?,
            machine: Wire::get(from)?,
            virtio_console: Wire::get(from)?,
            entropy: Wire::get(from)?,
            stop_timeout_s: Wire::get(from)?,
            described_home: Wire::get(from)?,
            nics: Vec::new(),
            volumes: Vec::new(),
        })
    }
}

impl Wire for Definition {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.put_head(to)?;
        self.nics.put(to)?;
        self.volumes.put(to)
    }

    #[inline(never)]
    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut definition = Self::get_head(from)?;
        definition.nics = Wire::get(from)?;
        definition.volumes = Wire::get(from)?;
        Ok(definition)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    fn definition_in(&self, slot: DefinitionSlot) -> Option<&Definition> {
        self.definitions.get(usize::from(slot.at))?.as_ref()
    }

    fn definition_in_mut(&mut self, slot: DefinitionSlot) -> Option<&mut Definition> {
        self.definitions.get_mut(usize::from(slot.at))?.as_mut()
    }

    /// The definition with which a guest runs, or would start now. It is empty if there is no such guest.
    #[must_use]
    pub fn definition(&self, id: GuestId) -> &Definition {
        static EMPTY: Definition = Definition::new(0);
        let found = self
            .guest(id)
            .and_then(|it| self.definition_in(it.definition));
        found.unwrap_or(&EMPTY)
    }

    /// The same, to be changed. Outside this crate, that is only for a private copy of the state.
    pub fn definition_mut(&mut self, id: GuestId) -> Option<&mut Definition> {
        self.definition_in_mut(self.guest(id)?.definition)
    }

    /// The definition that waits for a guest's next start.
    #[must_use]
    pub fn pending(&self, id: GuestId) -> Option<&Definition> {
        self.definition_in(self.guest(id)?.pending?.definition)
    }

    pub(super) fn pending_mut(&mut self, id: GuestId) -> Option<&mut Definition> {
        self.definition_in_mut(self.guest(id)?.pending?.definition)
    }

    /// A guest's pending definition, or else its present one.
    #[must_use]
    pub fn newest_definition(&self, id: GuestId) -> &Definition {
        self.pending(id).unwrap_or_else(|| self.definition(id))
    }

    /// A guest's present definition, and then its pending one.
    pub fn definitions_of(&self, id: GuestId) -> impl Iterator<Item = &Definition> + Clone {
        [self.definition(id)].into_iter().chain(self.pending(id))
    }

    /// The present and pending definitions of all guests.
    pub fn all_definitions(&self) -> impl Iterator<Item = (GuestId, &Definition)> {
        self.guests()
            .flat_map(|(id, ..)| self.definitions_of(id).map(move |it| (id, it)))
    }

    /// How a guest boots, and the optional parts of its machine.
    #[must_use]
    pub fn machine_options(&self, id: GuestId) -> MachineOptions {
        self.definition(id).machine
    }

    /// True if a guest runs a container image.
    #[must_use]
    pub fn is_container(&self, id: GuestId) -> bool {
        self.definition(id).is_container()
    }

    /// How many more guests and pending changes the table can hold.
    pub(super) fn free_definition_slots(&self) -> usize {
        self.definitions.iter().filter(|it| it.is_none()).count()
    }

    pub(super) fn free_definition_slot(&self) -> Result<DefinitionSlot, Denied> {
        let at = self.definitions.iter().position(Option::is_none);
        // G is a small capacity, far below 65,536.
        let slot = at.map(|at| DefinitionSlot { at: at as u16 });
        slot.ok_or(Denied::Capacity)
    }

    /// Puts a definition of guest `id` into the table. Outside this crate, that is only for a private copy of the
    /// state.
    #[inline(never)]
    pub fn store_definition(&mut self, slot: DefinitionSlot, id: GuestId, definition: &Definition) {
        if let Some(entry) = self.definitions.get_mut(usize::from(slot.at)) {
            let stored = entry.insert(definition.clone());
            stored.volumes.iter_mut().for_each(|it| it.guest = id);
        }
    }

    pub(super) fn take_definition(&mut self, slot: DefinitionSlot) -> Option<Definition> {
        self.definitions.get_mut(usize::from(slot.at))?.take()
    }

    /// Sets `on_poweroff` in both of a guest's definitions, so that a pending change does not bring the old one back.
    pub(super) fn set_power_off_action(
        &mut self,
        id: GuestId,
        action: PowerOffAction,
    ) -> Result<u16, Denied> {
        let present = self.definition_mut(id).ok_or(Denied::Unknown)?;
        present.machine.on_poweroff = action;
        if let Some(pending) = self.pending_mut(id) {
            pending.machine.on_poweroff = action;
        }
        self.record_operator_event(EventKind::Revised, None, Some(id));
        Ok(id.0)
    }
}
