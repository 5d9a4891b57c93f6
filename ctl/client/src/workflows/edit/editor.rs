//! Makes one edit in a guest's table. It refuses only what the checks of a configuration cannot know.

use std::ops::RangeInclusive;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::manifest::{MAX_DISKS, MAX_NICS, Mac};
use cluster_proto::state::types::GuestPolicy;
use hearth_pack::pci::{DISK_NUMBERS, NIC_NUMBERS};
use hearth_pack::{ImageSource, MIN_EDK2_MEMORY_MIB, derived_serial};
use toml_edit::{Array, Table, value};

use super::file::is_in_file;
use super::request::{Edit, NO_ADDRESS, NewDisk, NewNic, Settings};
use super::table::{Device, GuestTable};
use crate::cluster::connection::parse_name;
use crate::cluster::paths::path_text;
use crate::cluster::words::listed;
use crate::operations::policy::{Policy, set};
use crate::operations::replicas::{board_names, boards_of};
use crate::operations::volumes::board_choice::{Candidate, rank};
use crate::operations::volumes::disks::is_known_name;
use crate::operations::volumes::disks::{Disk, disks, unused_name, volume_name};
use crate::plan::executor::refusal;
use crate::workflows::clone::addresses::random_mac;
use crate::workflows::create::entry::check_name;
use crate::workflows::create::image_table::size_text;
use crate::workflows::managed::refuse_departed;
use crate::{Client, ClusterView, Code, Error, Result, Text};

/// A guest, and its table with all that is pending.
pub struct Editor<'a> {
    pub client: &'a mut Client,
    pub view: &'a ClusterView,
    pub guest: GuestId,
    pub table: GuestTable,
}

fn invalid(why: impl Into<Text>) -> Error {
    refusal(Code::InvalidRequest, why)
}

impl Editor<'_> {
    /// Returns the table with the edit.
    pub fn apply(mut self, edit: &Edit) -> Result<GuestTable> {
        match edit {
            Edit::Set {
                settings,
                kernel,
                initrd,
                env_file,
            } => {
                self.set_container(&settings.container, env_file.as_deref())?;
                let mut keys = self.changed_keys(settings)?;
                for (key, file) in [("kernel", kernel), ("initrd", initrd)] {
                    let path = file.as_ref().map(|it| path_text(self.client, it));
                    set(&mut keys, key, path.transpose()?);
                }
                self.set_keys(keys)?;
                self.set_policy(&settings.policy)?;
                self.set_address(settings)?;
            }
            Edit::AddDisk(_) | Edit::RemoveDisk(_) | Edit::Eject(_)
                if self.table.container.is_some() =>
            {
                return Err(invalid(
                    "a container keeps its data on one volume, which can grow and hold further paths",
                ));
            }
            Edit::AddDisk(disk) => self.add_disk(disk)?,
            Edit::RemoveDisk(name) => self.remove_disk(self.find_disk(name)?)?,
            Edit::Eject(name) => self.remove_disk(self.find_iso(name.as_deref())?)?,
            Edit::AddNic(nic) => self.add_nic(nic)?,
            Edit::RemoveNic(name) => self.remove_nic(name)?,
            Edit::Rename(name) => self.rename(name)?,
            Edit::Revert if self.view.state.pending(self.guest).is_none() => {
                let why = format!("{} has no pending changes", self.table.name);
                return Err(refusal(Code::NotFound, why));
            }
            Edit::Revert => {
                return GuestTable::of(
                    self.client,
                    self.view,
                    self.guest,
                    self.view.state.definition(self.guest),
                );
            }
        }
        Ok(self.table)
    }

    fn changed_keys(&self, settings: &Settings) -> Result<Table> {
        let (name, mut keys) = (&self.table.name, Table::new());
        let least_mib = MIN_EDK2_MEMORY_MIB.min(self.view.ram_mib(self.guest));
        if self.table.machine.has_firmware() && settings.memory_mib.is_some_and(|it| it < least_mib)
        {
            return Err(invalid(format!(
                "{name} starts by UEFI, which needs {MIN_EDK2_MEMORY_MIB} MiB. A bare number is MiB: write 2G for 2 GiB"
            )));
        }
        if let Some(allowed) = settings.allowed.as_ref().filter(|it| !it.is_empty()) {
            let holders = boards_of(&self.view.state, self.guest);
            if holders
                .iter()
                .any(|it| !allowed.contains(&self.view.board_name(it)))
            {
                return Err(refusal(
                    Code::Conflict,
                    text!(
                        "the volumes of {name} are on {}: allow those boards, or first move the volumes with `hearth \
                         migrate` or `hearth volume move`",
                        board_names(self.view, holders)
                    ),
                ));
            }
        }
        set(&mut keys, "memory", settings.memory_mib.map(size_text));
        for (key, number) in [
            ("vcpus", settings.vcpus),
            ("priority", settings.priority),
            ("apart", settings.apart),
            ("prefer_apart", settings.prefer_apart),
        ] {
            set(&mut keys, key, number.map(i64::from));
        }
        set(&mut keys, "command_line", settings.command_line.as_ref());
        set(&mut keys, "agent", settings.agent);
        set(
            &mut keys,
            "allowed",
            settings.allowed.as_ref().map(Array::from_iter),
        );
        set(&mut keys, "stay", settings.stay);
        set(&mut keys, "protect", settings.protect.as_ref());
        set(&mut keys, "on_poweroff", settings.on_poweroff.as_ref());
        Ok(keys)
    }

    fn set_keys(&mut self, keys: Table) -> Result<()> {
        let table = &mut self.table;
        let for_kernel = ["kernel", "initrd", "command_line"].map(|it| keys.contains_key(it));
        if table.machine.has_firmware() && for_kernel.contains(&true) {
            return Err(invalid(format!(
                "{} starts by UEFI, so its kernel and command line are on its disk: change them in the guest",
                table.name
            )));
        }
        table.given.extend(keys.iter().map(|it| it.0.to_string()));
        table.keys.extend(keys);
        Ok(())
    }

    fn set_policy(&mut self, policy: &Policy) -> Result<()> {
        let old = self.view.state.guest_policy(self.guest);
        let new = policy.applied_to(old).map_err(invalid)?;
        let keys_of = |it: &GuestPolicy| Policy::from(it).table();
        let old_keys = keys_of(old);
        self.table.keys.retain(|key, _| !old_keys.contains_key(key));
        self.table.keys.extend(keys_of(&new));
        self.table
            .given
            .extend(policy.table().iter().map(|it| it.0.to_string()));
        Ok(())
    }

    fn set_address(&mut self, settings: &Settings) -> Result<()> {
        if settings.address.is_none() && settings.gateway.is_none() && settings.dns.is_none() {
            return Ok(());
        }
        let name = &self.table.name;
        let Some(nic) = self.table.nics.first_mut() else {
            let why = text!("{name} has no NIC: `hearth guest nic add {name}` adds one");
            return Err(refusal(Code::NotFound, why));
        };
        match settings.address.as_deref() {
            Some(NO_ADDRESS) => nic
                .keys
                .retain(|key, _| !["address", "gateway", "dns"].contains(&key)),
            address => set(&mut nic.keys, "address", address),
        }
        let dns = settings.dns.as_ref().map(Array::from_iter);
        set(&mut nic.keys, "gateway", settings.gateway.as_ref());
        set(&mut nic.keys, "dns", dns);
        Ok(())
    }

    fn add_disk(&mut self, disk: &NewDisk) -> Result<()> {
        let guest = self.table.name.clone();
        if self.table.disks.len() == MAX_DISKS {
            return Err(refusal(
                Code::NoSpace,
                text!(
                    "a guest has at most {MAX_DISKS} disks: remove one of {guest}, or grow one with \
                     `hearth volume grow`"
                ),
            ));
        }
        let name = match &disk.name {
            Some(name) => parse_name(name)
                .map_err(|why| invalid(why.to_string()))?
                .to_string(),
            None if disk.iso.is_some() && !self.table.has_disk_named("iso") => "iso".into(),
            None => self.table.next_disk_name(),
        };
        if self.table.has_disk_named(&name) {
            let why = format!("{guest} has a disk {name} already: choose another name");
            return Err(refusal(Code::AlreadyExists, why));
        }
        let serial =
            derived_serial(&guest, &name).ok_or_else(|| invalid("that name makes no serial"))?;
        let disks = disks(self.client, self.view, &[])?;
        let is_taken = |volume: &str| {
            let label = volume_name(volume);
            is_known_name(&self.view.state, volume)
                || label.is_ok_and(|label| disks.iter().any(|it| it.1.volume(&label).is_some()))
        };
        let volume = disk.volume.clone();
        let volume = volume.unwrap_or_else(|| unused_name(&format!("{guest}-{name}"), is_taken));
        let mut keys = Table::from_iter([("name", name), ("volume", volume)]);
        self.set_contents(&mut keys, disk)?;
        if disk.iso.is_none() && disk.template.is_none() {
            keys["thin"] = value(true);
        }
        let copies = self.place_volume(disk, &disks)?;
        // Stating a single copy chooses it.
        let is_stated = copies > 1 || disk.copies.is_some() || self.table.is_single_copy_chosen;
        set(&mut keys, "copies", is_stated.then_some(i64::from(copies)));
        insert(&mut self.table.disks, DISK_NUMBERS, serial.as_str(), keys);
        Ok(())
    }

    fn set_contents(&self, keys: &mut Table, disk: &NewDisk) -> Result<()> {
        let sources = [&disk.image, &disk.template, &disk.iso];
        match sources.into_iter().flatten().count() {
            0 if disk.size_mib.is_none() && disk.volume.is_none() => {
                return Err(invalid(
                    "the disk needs a size, an image, a template, an ISO or a volume that exists",
                ));
            }
            0 | 1 => {}
            _ => {
                return Err(invalid(
                    "a disk has only one of an image, a template and an ISO",
                ));
            }
        }
        for (key, location) in [("image", &disk.image), ("iso", &disk.iso)] {
            match location {
                Some(url) if ImageSource::is_url(url) => keys[key] = value(url),
                Some(file) => keys[key] = value(path_text(self.client, file.as_ref())?),
                None => {}
            }
        }
        set(keys, "template", disk.template.as_ref());
        set(keys, "sha256", disk.sha256.as_ref());
        set(keys, "raw", disk.raw.then_some(true));
        set(keys, "size", disk.size_mib.map(size_text));
        Ok(())
    }

    /// Sets the `board` for a further volume, and returns how many copies it gets.
    fn place_volume(&mut self, disk: &NewDisk, disks: &[(BoardId, Disk)]) -> Result<u8> {
        let (state, name, wanted) = (&self.view.state, &self.table.name, disk.copies);
        if let Some(&volume) = self.table.volumes().first() {
            let copies = self.table.rules.map_or(1, |it| it.copies);
            if wanted.is_some_and(|it| it != copies) {
                return Err(invalid(text!(
                    "all volumes of {name} have the same number of copies, now {copies}: \
                     `hearth volume copies {volume} N` changes that"
                )));
            }
            if copies == 1 {
                self.table.follow_local_volumes(self.view, self.guest);
            }
            return Ok(copies);
        }
        let allowed = state.guest(self.guest).map(|it| it.settings.allowed);
        let may_run = |board: &BoardId| allowed.is_some_and(|it| it.is_empty() || it.has(*board));
        let needed_bytes = disk
            .size_mib
            .map_or(0, |mib| u64::from(mib).saturating_mul(1 << 20));
        let allowed = disks.iter().filter(|it| may_run(&it.0));
        let candidates = allowed.map(|it| Candidate::new(it.0, &it.1, needed_bytes));
        let usable = rank(
            self.view,
            candidates,
            self.view.owner(self.guest).into_iter().collect(),
        );
        let Some(&home) = usable.first() else {
            let why = text!(
                "no board that answers and may run {name} has a disk: see `hearth volume list`"
            );
            return Err(refusal(Code::NoSpace, why));
        };
        self.table.keys["board"] = value(self.view.board_name(home));
        Ok(wanted.unwrap_or(hearth_pack::default_copies(usable.len())))
    }

    fn disk_names(&self, is_listed: impl Fn(&Device) -> bool) -> Vec<String> {
        let disks = self.table.disks.iter().filter(|it| is_listed(it));
        disks
            .filter_map(|it| it.text("name"))
            .map(String::from)
            .collect()
    }

    fn find_disk(&self, wanted: &str) -> Result<usize> {
        let position = |is_it: &dyn Fn(&Device) -> bool| self.table.disks.iter().position(is_it);
        position(&|it| it.text("name") == Some(wanted))
            .or_else(|| position(&|it| it.text("volume") == Some(wanted) || it.id == wanted))
            .ok_or_else(|| {
                let known = match &self.disk_names(|_| true)[..] {
                    [] => "it has none".into(),
                    names => format!("it has {}", listed(names, "and")),
                };
                let why = format!("{} has no disk {wanted}; {known}", self.table.name);
                refusal(Code::NotFound, why)
            })
    }

    fn find_iso(&self, wanted: Option<&str>) -> Result<usize> {
        let (guest, names) = (&self.table.name, self.disk_names(Device::is_ejectable));
        let at = match (wanted, &names[..]) {
            (Some(name), _) => self.find_disk(name)?,
            (None, [only]) => self.find_disk(only)?,
            (None, []) => return Err(refusal(Code::NotFound, format!("{guest} has no ISO"))),
            (None, several) => {
                return Err(invalid(format!(
                    "{guest} has several ISOs: name {}",
                    listed(several, "or")
                )));
            }
        };
        match self.table.disks[at].is_ejectable() {
            true => Ok(at),
            false => Err(invalid(text!(
                "that disk is no ISO: `hearth guest disk remove` removes any disk"
            ))),
        }
    }

    fn remove_disk(&mut self, at: usize) -> Result<()> {
        let table = &mut self.table;
        if table.machine.has_firmware() && table.disks.len() == 1 {
            let why = format!(
                "{} would have no disk to start from: add another first",
                table.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        table.disks.remove(at);
        Ok(())
    }

    fn add_nic(&mut self, nic: &NewNic) -> Result<()> {
        if self.table.nics.len() == MAX_NICS {
            let why =
                format!("a guest has at most {MAX_NICS} NICs: one with `trunk` reaches all VLANs");
            return Err(refusal(Code::NoSpace, why));
        }
        let mac: Mac = match &nic.mac {
            Some(text) => text
                .parse()
                .map_err(|why| invalid(format!("{text:?} cannot be a NIC's address: {why}")))?,
            None => random_mac()?,
        };
        let state = &self.view.state;
        let mut others = state.all_definitions().filter(|it| it.0 != self.guest);
        if let Some((other, _)) = others.find(|it| it.1.nics.iter().any(|nic| nic.mac == mac)) {
            let why = format!(
                "guest {} has the MAC address {mac}: choose another",
                self.view.guest_name(other)
            );
            return Err(refusal(Code::AlreadyExists, why));
        }
        let mut keys = Table::from_iter([("mac", mac.to_string())]);
        set(&mut keys, "address", nic.address.as_ref());
        set(&mut keys, "vlan", nic.vlan.map(i64::from));
        set(&mut keys, "trunk", nic.trunk.then_some(true));
        insert(&mut self.table.nics, NIC_NUMBERS, &mac.to_string(), keys);
        Ok(())
    }

    fn remove_nic(&mut self, wanted: &str) -> Result<()> {
        let (name, nics) = (&self.table.name, &mut self.table.nics);
        let is_it =
            |at: &usize| nics[*at].id.eq_ignore_ascii_case(wanted) || wanted.parse() == Ok(at + 1);
        let Some(at) = (0..nics.len()).find(is_it) else {
            let known = match &Vec::from_iter(nics.iter().map(|it| it.id.clone()))[..] {
                [] => "it has none".into(),
                macs => format!("it has {}", listed(macs, "and")),
            };
            return Err(refusal(
                Code::NotFound,
                format!("{name} has no NIC {wanted}; {known}"),
            ));
        };
        let vlan = |nic: &Device| nic.keys.get("vlan")?.as_integer();
        let removed = vlan(&nics.remove(at));
        if nics.iter().any(|it| vlan(it) == removed) {
            return Ok(());
        }
        let state = &self.view.state;
        let mut services = state
            .services()
            .filter(|it| state.backends(it.0).has(self.guest));
        match services.find(|it| it.1.spec.vlan.map(i64::from) == removed) {
            None => Ok(()),
            Some((_, service)) => Err(refusal(
                Code::Conflict,
                format!(
                    "service {} reaches {name} through that NIC: add another NIC first, \
                     or take {name} out of the service",
                    service.spec.name
                ),
            )),
        }
    }

    fn rename(&mut self, name: &str) -> Result<()> {
        parse_name(name)
            .map_err(|why| invalid(format!("{name:?} cannot be a guest's name: {why}")))?;
        let taken = |why: String| refusal(Code::AlreadyExists, why);
        if self.view.state.guests().any(|it| it.2.name == name) {
            return Err(taken(format!(
                "there is a guest {name} already: choose another name"
            )));
        }
        if is_in_file(self.client, name)? {
            return Err(taken(format!(
                "the configuration has a guest {name} already: choose another name"
            )));
        }
        check_name(&self.view.state, name).map_err(taken)?;
        refuse_departed(self.view, name)?;
        self.table.name = name.into();
        if let Some(container) = &mut self.table.container {
            container.known.guest = name.into();
        }
        Ok(())
    }
}

/// Adds a device behind the others. Once the last PCI number is in use, it takes the first that is vacant.
fn insert(devices: &mut Vec<Device>, mut numbers: RangeInclusive<u8>, id: &str, keys: Table) {
    let next = devices.last().map_or(*numbers.start(), |it| it.pci + 1);
    let pci = match numbers.contains(&next) {
        true => next,
        false => numbers
            .find(|number| devices.iter().all(|it| it.pci != *number))
            .unwrap_or(next),
    };
    let (at, id) = (devices.partition_point(|it| it.pci < pci), id.into());
    devices.insert(at, Device { id, pci, keys });
}
