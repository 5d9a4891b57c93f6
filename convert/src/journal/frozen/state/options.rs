//! What the cluster state records about a guest since version 7: its addresses, manager, machine options and more.

use cluster_proto::ids::GuestId;

use super::ClusterState;
use super::addresses::NicAddresses;
use super::backups::BackupRecord;
use super::events::EventKind;
use super::machine_options::{CONTAINER_SERIAL, MachineOptions, PowerOffAction, VARIABLES_SERIAL};
use super::records::{Denied, Digest, GuestSpec, NO_IMAGE, Volume, VolumeKind};
use super::shutdown::Shutdown;
use super::start_order::DependencyList;
use super::volume_options::VolumeOptionList;
use crate::journal::frozen::codec::{choice, record};
use crate::journal::frozen::frame::SERVICES_SINCE;

choice! {
    /// Who manages a guest, service or group. A manager removes only its own.
    Manager {
        File = 0,
        Group = 1,
        Command = 2,
        Api = 3,
        Kubernetes = 4,
        Trial = 5,
    }
}

record! {
    /// A guest's settings that came with version 7.
    GuestOptions {
        addresses: NicAddresses,
        prefer_apart: u8,
        manager: Manager,
        volumes: VolumeOptionList,
        machine: MachineOptions,
        shutdown: Option<Shutdown>,
        backup: BackupRecord,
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

impl ClusterState {
    /// Who manages a guest.
    pub fn manager(&self, id: GuestId) -> Manager {
        self.options
            .get(id.at())
            .map_or(Manager::File, |it| it.manager)
    }

    /// A guest's soft anti-affinity set; zero for none.
    pub fn prefer_apart(&self, id: GuestId) -> u8 {
        self.options.get(id.at()).map_or(0, |it| it.prefer_apart)
    }

    /// How a guest boots, and the optional parts of its machine.
    pub fn machine_options(&self, id: GuestId) -> MachineOptions {
        self.options
            .get(id.at())
            .map_or(MachineOptions::KERNEL, |it| it.machine)
    }

    /// Adds a guest with its machine options. They come with its images and never change, apart from `on_poweroff`, so
    /// every board builds the same machine for it.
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
            self.terms.version = self.terms.version.max(machine.bus.version());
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
    pub fn is_variables_volume(&self, volume: &Volume) -> bool {
        self.machine_options(volume.guest).has_firmware()
            && self.has_serial(volume, VARIABLES_SERIAL)
    }

    /// The image with a container guest's settings; `None` for any other guest.
    pub fn container_settings(&self, id: GuestId) -> Option<&Digest> {
        self.volumes_of(id)
            .find(|it| it.kind == VolumeKind::Ephemeral && self.has_serial(it, CONTAINER_SERIAL))
            .map(|it| &it.image)
    }

    /// True if a guest runs a container image.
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
        self.require_version_7();
        Ok(&mut self.options[id.at()])
    }

    /// Keeps older boards out from here on: they would lose what is about to be recorded.
    pub(super) fn require_version_7(&mut self) {
        self.terms.version = self.terms.version.max(SERVICES_SINCE);
    }
}
