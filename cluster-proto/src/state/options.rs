//! What the cluster state records about a guest: its addresses, manager, machine options and more.

use super::ClusterState;
use super::addresses::NicAddresses;
use super::backups::BackupRecord;
use super::events::EventKind;
use super::machine_options::{CONTAINER_SERIAL, MachineOptions, PowerOffAction, VARIABLES_SERIAL};
use super::records::{Denied, Digest, GuestSpec, NO_IMAGE, Volume, VolumeKind};
use super::shutdown::Shutdown;
use super::start_order::DependencyList;
use super::volume_options::VolumeOptionList;
use crate::ids::GuestId;
use crate::wire::codec::{choice, record};

choice! {
    /// Who manages a guest, service or group. A manager removes only its own.
    Manager {
        /// The configuration file.
        File = 0,
        /// A group, of which the guest is a member or the template.
        Group = 1,
        /// An operator's command.
        Command = 2,
        /// A client of the API.
        Api = 3,
        /// A Kubernetes controller.
        Kubernetes = 4,
        /// A trial restore, which removes the guest again.
        Trial = 5,
    }
}

record! {
    /// A guest's addresses, manager, machine options, shutdown and backup record.
    GuestOptions {
        /// The configured addresses of its NICs.
        addresses: NicAddresses,
        /// Guests with the same number other than zero run on different boards where possible.
        prefer_apart: u8,
        /// Who manages it.
        manager: Manager,
        /// How its volumes are created.
        volumes: VolumeOptionList,
        /// How it boots, and the optional parts of its machine.
        machine: MachineOptions,
        /// The shutdown in flight.
        shutdown: Option<Shutdown>,
        /// Its latest backups and trial restores.
        backup: BackupRecord,
        /// The guests that it starts after.
        after: DependencyList,
    }
}

impl GuestOptions {
    /// Those of a guest of which nothing is recorded.
    pub const NONE: Self = Self {
        addresses: NicAddresses::new(),
        prefer_apart: 0,
        manager: Manager::File,
        volumes: VolumeOptionList::new(),
        machine: MachineOptions::KERNEL,
        shutdown: None,
        backup: BackupRecord::NONE,
        after: DependencyList::new(),
    };
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Who manages a guest.
    #[must_use]
    pub fn manager(&self, id: GuestId) -> Manager {
        self.options
            .get(id.at())
            .map_or(Manager::File, |it| it.manager)
    }

    /// A guest's soft anti-affinity set; zero for none.
    #[must_use]
    pub fn prefer_apart(&self, id: GuestId) -> u8 {
        self.options.get(id.at()).map_or(0, |it| it.prefer_apart)
    }

    /// How a guest boots, and the optional parts of its machine.
    #[must_use]
    pub fn machine_options(&self, id: GuestId) -> MachineOptions {
        self.options
            .get(id.at())
            .map_or(MachineOptions::KERNEL, |it| it.machine)
    }

    /// Adds a guest with its machine options. They come with its images and never change, apart from `on_poweroff`, so
    /// every board builds the same machine for it.
    ///
    /// # Errors
    /// Those of [`Self::create_guest`], and `Invalid` for firmware with an initrd.
    pub(crate) fn create_machine(
        &mut self,
        spec: &GuestSpec,
        machine: &MachineOptions,
    ) -> Result<u16, Denied> {
        if machine.has_firmware() && spec.initrd != NO_IMAGE {
            return Err(Denied::Invalid);
        }
        let id = GuestId(self.create_guest(spec)?);
        if *machine != MachineOptions::KERNEL {
            self.options_mut(id)?.machine = *machine;
        }
        Ok(id.0)
    }

    pub(super) fn set_power_off_action(
        &mut self,
        id: GuestId,
        action: PowerOffAction,
    ) -> Result<u16, Denied> {
        self.options_mut(id)?.machine.on_poweroff = action;
        self.record_operator_event(EventKind::Revised, None, Some(id));
        Ok(id.0)
    }

    /// True if a volume holds its guest's UEFI variables.
    #[must_use]
    #[inline(never)]
    pub fn is_variables_volume(&self, volume: &Volume) -> bool {
        self.machine_options(volume.guest).has_firmware()
            && self.has_serial(volume, VARIABLES_SERIAL)
    }

    /// The image with a container guest's settings; `None` for any other guest.
    #[must_use]
    pub fn container_settings(&self, id: GuestId) -> Option<&Digest> {
        self.volumes_of(id)
            .find(|it| it.kind == VolumeKind::Ephemeral && self.has_serial(it, CONTAINER_SERIAL))
            .map(|it| &it.image)
    }

    /// True if a guest runs a container image (docs/internals/containers.md).
    #[must_use]
    pub fn is_container(&self, id: GuestId) -> bool {
        self.container_settings(id).is_some()
    }

    fn has_serial(&self, volume: &Volume, serial: &str) -> bool {
        let disk = self
            .disk_index(volume)
            .and_then(|at| self.device_spec(volume.guest)?.disks.get(at));
        disk.map_or(volume.name.as_str(), |it| &it.serial) == serial
    }

    /// Puts a guest in a soft anti-affinity set, or with zero in none.
    ///
    /// # Errors
    /// `Unknown` if there is no such guest.
    pub(crate) fn set_prefer_apart(&mut self, id: GuestId, set: u8) -> Result<u16, Denied> {
        self.options_mut(id)?.prefer_apart = set;
        Ok(id.0)
    }

    pub(super) fn set_manager(&mut self, id: GuestId, manager: Manager) -> Result<u16, Denied> {
        if manager == Manager::Group || self.belongs_to_group(id) {
            return Err(Denied::Invalid);
        }
        self.options_mut(id)?.manager = manager;
        Ok(id.0)
    }

    /// True for a group's members and its template.
    pub(super) fn belongs_to_group(&self, id: GuestId) -> bool {
        self.manager(id) == Manager::Group
    }

    pub(super) fn options_mut(&mut self, id: GuestId) -> Result<&mut GuestOptions, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        Ok(&mut self.options[id.at()])
    }
}
