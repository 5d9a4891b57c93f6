//! A guest of the cluster state as a `[[guest]]` table.
//!
//! The table spells out whatever a configuration would derive from a name or a position, so that reading it gives the
//! same guest whatever else is changed in it. It names images by their digests, as files of `cluster.firmware`.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::Path;

use cluster_proto::guest_from_state::{ManifestGuest, manifest_guest};
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::manifest::{self, Backing, DEFAULT_PRIORITY, Disk, Name, Nic, Serial};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::{
    Definition, Digest, GuestCheck, MachineOptions, ReplicaRules, SEED_SERIAL, VARIABLES_SERIAL,
    VolumeOptions, Wanted,
};
use hearth_pack::container::KnownContainer;
use hearth_pack::pci::{DISK_NUMBERS, NIC_NUMBERS};
use hearth_pack::{FirmwareStore, MachineKeys, derived_serial, protect, variables_name, written};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, value};

use super::container::ContainerTable;
use crate::operations::containers::definition::known;
use crate::operations::policy::{Policy, set};
use crate::workflows::create::image_table::{list, size_text};
use crate::{Client, ClusterView, Code, Result};

/// A NIC or a disk.
#[derive(Clone)]
pub struct Device {
    /// Its MAC address or its serial.
    pub id: String,
    /// Its device number if the guest has PCI.
    pub pci: u8,
    /// Its keys, without `pci`, `serial` and those that all disks share.
    pub keys: Table,
}

impl Device {
    pub fn text(&self, key: &str) -> Option<&str> {
        self.keys.get(key)?.as_str()
    }

    /// True for an ISO, or another volume that the guest can only read.
    pub fn is_ejectable(&self) -> bool {
        let has = |key| self.keys.contains_key(key);
        has("iso") || has("volume") && has("read_only")
    }
}

/// A guest's table, in parts that can be edited.
#[derive(Clone)]
pub struct GuestTable {
    pub name: String,
    /// The guest's other keys, also those that have their defaults.
    pub keys: Table,
    /// The keys that a request has set, even if to the values that they had.
    pub given: Vec<String>,
    pub nics: Vec<Device>,
    /// Its disks, without cloud-init's seed and the UEFI variables.
    pub disks: Vec<Device>,
    /// Its container, which stands for its kernel, initrd and disks.
    pub container: Option<ContainerTable>,
    pub machine: MachineOptions,
    /// The file of its seed.
    pub seed: Option<String>,
    /// The rules of its replicated volumes, if it has any.
    pub rules: Option<ReplicaRules>,
    /// True if an operator has chosen to keep a single copy of its volumes.
    pub is_single_copy_chosen: bool,
    pub thin_volumes: Vec<String>,
    /// The volume with its UEFI variables.
    variables: Option<String>,
}

impl GuestTable {
    /// Names the board to which the guest's local volumes have moved, so that a new volume is created beside them.
    pub fn follow_local_volumes(&mut self, view: &ClusterView, guest: GuestId) {
        if let Some(home) = pinned_by_volume(&view.state, guest) {
            self.keys["board"] = value(view.board_name(home));
        }
    }

    /// The table of `guest` with `version`, which is its present or its pending definition.
    pub fn of(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        version: &Definition,
    ) -> Result<Self> {
        let (state, name) = (&view.state, view.guest_name(guest));
        let container = known(client, view, guest, version)?.map(ContainerTable::new);
        let definition = manifest_guest(state, guest, version).map_err(|why| {
            Code::Conflict.error(format!(
                "{name} is not a guest that a board can start ({why:?})"
            ))
        })?;
        let store = FirmwareStore::beside(Path::new(
            client.config().path.file_name().unwrap_or_default(),
        ));
        let file = |digest: &Digest| {
            let path = store.path(&manifest::Digest(*digest).to_string());
            path.display().to_string()
        };
        let mut keys = machine_keys(&definition, &file);
        keys.extend(placement_keys(view, guest, version));
        keys.extend(Policy::from(state.guest_policy(guest)).table());

        let machine = definition.guest.machine;
        let free = |numbers: RangeInclusive<u8>| {
            (*numbers.start()..)
                .filter(move |it| machine.bus.vacant().unbounded_shr((*it).into()) & 1 == 0)
        };
        let nics = definition.guest.nics.iter().zip(free(NIC_NUMBERS));
        let nics = nics.map(|(nic, pci)| Device {
            id: nic.mac.to_string(),
            pci,
            keys: nic_keys(client, nic),
        });
        let mut table = Self {
            name,
            keys,
            given: Vec::new(),
            nics: nics.collect(),
            disks: Vec::new(),
            container,
            machine,
            seed: None,
            rules: state.replica_plan(guest, version).map(|it| it.rules),
            is_single_copy_chosen: version.is_single_copy_chosen(),
            thin_volumes: Vec::new(),
            variables: None,
        };
        if table.container.is_some() {
            table
                .keys
                .retain(|key, _| !["kernel", "initrd", "command_line"].contains(&key));
            return Ok(table);
        }
        let disks = definition.guest.disks.iter().zip(&definition.disks);
        let numbered = disks.zip(&version.volumes).zip(free(DISK_NUMBERS));
        for (((disk, image), volume), pci) in numbered {
            let options = &volume.options;
            if options.is_thin {
                table.thin_volumes.push(volume.name.to_string());
            }
            match (disk.serial.as_str(), image.as_ref().map(file)) {
                (SEED_SERIAL, image @ Some(_)) if machine.has_firmware() => table.seed = image,
                (VARIABLES_SERIAL, None) if machine.has_firmware() => {
                    table.variables = Some(volume.name.to_string());
                }
                (serial, image) => table.disks.push(Device {
                    id: serial.into(),
                    pci,
                    keys: table.disk_keys(disk, image, options),
                }),
            }
        }
        Ok(table)
    }

    fn disk_keys(&self, disk: &Disk, image: Option<String>, options: &VolumeOptions) -> Table {
        let mut keys = Table::from_iter([("name", self.disk_name(disk))]);
        let is_replicated = matches!(disk.backing, Backing::Replicated { .. });
        match &disk.backing {
            Backing::Ephemeral { size, overlay, .. } => {
                set(&mut keys, "image", image);
                keys["raw"] = value(true);
                set(&mut keys, "ephemeral", (!disk.read_only).then_some(true));
                keys["size"] = value(size_text((size.bytes() >> 20) as u32));
                set(&mut keys, "overlay", overlay.map(|it| size_text(it.get())));
                set(&mut keys, "read_only", disk.read_only.then_some(true));
            }
            // Only an ISO can be both replicated and read-only. Its file is not needed while its volume exists.
            Backing::Local { volume } | Backing::Replicated { volume, .. }
                if disk.read_only && (is_replicated || self.machine.has_firmware()) =>
            {
                keys["iso"] = value(format!("{volume}.iso"));
                keys["volume"] = value(volume.as_str());
            }
            Backing::Local { volume } | Backing::Replicated { volume, .. } => {
                keys["volume"] = value(volume.as_str());
                set(&mut keys, "template", options.template.as_deref());
                set(
                    &mut keys,
                    "size",
                    (options.size_mib > 0).then(|| size_text(options.size_mib)),
                );
                let is_default = options.is_thin == options.template.is_some();
                set(&mut keys, "thin", (!is_default).then_some(options.is_thin));
                set(&mut keys, "read_only", disk.read_only.then_some(true));
            }
        }
        let has_copies = is_replicated || self.rules.is_none() && keys.contains_key("volume");
        set(
            &mut keys,
            "copies",
            self.stated_copies().filter(|_| has_copies),
        );
        keys
    }

    /// The `copies` of its volumes. A single one is stated only if it was chosen, since stating it is that choice.
    pub fn stated_copies(&self) -> Option<i64> {
        let replicated = self.rules.map(|it| it.copies.into());
        replicated.or(self.is_single_copy_chosen.then_some(1))
    }

    /// The cluster state has only a disk's serial, which was made from its name and from a name that the guest had.
    fn disk_name(&self, disk: &Disk) -> String {
        let (serial, prefix) = (disk.serial.as_str(), format!("{}-", self.name));
        let volume = match &disk.backing {
            Backing::Local { volume } | Backing::Replicated { volume, .. } => Some(volume.as_str()),
            Backing::Ephemeral { .. } => None,
        };
        // One of full length may end in a digest.
        let whole = Some(serial).filter(|it| it.len() < Serial::MAX_BYTES);
        let candidates = [
            whole.and_then(|it| it.strip_prefix(&prefix)),
            whole.and_then(|it| Some(it.rsplit_once('-')?.1)),
            volume.and_then(|it| it.strip_prefix(&prefix)),
            volume,
        ];
        let is_free = |name: &&str| Name::new(name).is_ok() && !self.has_disk_named(name);
        let found = candidates.into_iter().flatten().find(is_free);
        found.map_or_else(|| self.next_disk_name(), String::from)
    }

    /// What its table does not say of its container.
    pub fn known(&self) -> Option<&KnownContainer> {
        self.container.as_ref().map(|it| &it.known)
    }

    pub fn has_disk_named(&self, name: &str) -> bool {
        let serial = derived_serial(&self.name, name);
        let has_serial = |disk: &Device| serial.as_ref().is_some_and(|it| it.as_str() == disk.id);
        self.disks
            .iter()
            .any(|it| it.text("name") == Some(name) || has_serial(it))
    }

    /// A name like `disk2` that no disk has.
    pub fn next_disk_name(&self) -> String {
        let mut names = (self.disks.len() + 1..).map(|it| format!("disk{it}"));
        names
            .find(|it| !self.has_disk_named(it))
            .expect("there are only a few disks")
    }

    /// The names of its disks' volumes.
    pub fn volumes(&self) -> Vec<&str> {
        self.disks
            .iter()
            .filter_map(|it| it.text("volume"))
            .collect()
    }

    /// All of the guest's own keys but its name.
    pub fn own_keys(&self) -> Table {
        let mut keys = self.keys.clone();
        if self.container.is_some() {
            keys.entry("check").or_insert(value("none"));
        }
        let mut written = self.disks.iter().filter(|it| !it.is_ejectable());
        let derived = written.find_map(|it| variables_name(it.text("volume")?));
        let is_derived = |name: &&str| derived.as_ref().is_none_or(|it| it.as_str() == *name);
        set(
            &mut keys,
            "variables",
            self.variables.as_deref().filter(|it| !is_derived(it)),
        );
        keys
    }

    /// True if leaving a key out gives it this value.
    pub fn is_default(&self, key: &str, item: &Item) -> bool {
        let machine = MachineKeys::from(match self.machine.has_firmware() {
            true => MachineOptions::uefi(self.machine.uuid),
            false => MachineOptions::KERNEL,
        });
        let default = match key {
            "vcpus" => value(1),
            "priority" => value(i64::from(DEFAULT_PRIORITY.0)),
            "apart" | "prefer_apart" => value(0),
            "stay" | "virtio_console" => value(false),
            "acpi" | "entropy" => value(true),
            "allowed" | "after" => value(Array::new()),
            "command_line" => value(""),
            "wanted" => value("running"),
            "protect" => value("none"),
            "virtio" => value(machine.virtio),
            "on_poweroff" => value(machine.on_poweroff),
            "agent" => value(machine.agent || self.container.is_some()),
            "check" if self.container.is_some() => value("container"),
            "failover_delay" => value("0s"),
            "check_startup" => value(format!("{}s", GuestCheck::DEFAULT_STARTUP_S)),
            "check_interval" => value(format!("{}s", GuestCheck::DEFAULT_INTERVAL_S)),
            "check_failures" => value(i64::from(GuestCheck::DEFAULT_FAILURES)),
            _ => return false,
        };
        default.to_string() == item.to_string()
    }

    /// The NICs' MAC addresses and tables.
    pub fn nic_tables(&self) -> Vec<(String, Table)> {
        self.numbered(&self.nics, NIC_NUMBERS)
    }

    /// The disks' serials and tables, without the keys that all disks share.
    pub fn disk_tables(&self) -> Vec<(String, Table)> {
        let mut all = self.numbered(&self.disks, DISK_NUMBERS);
        for (serial, table) in &mut all {
            let derived = table["name"]
                .as_str()
                .and_then(|it| derived_serial(&self.name, it));
            if derived.is_none_or(|it| it.as_str() != serial) {
                table["serial"] = value(&*serial);
            }
        }
        all
    }

    /// Gives a `pci` to each device that does not directly follow the one before it.
    fn numbered(&self, devices: &[Device], numbers: RangeInclusive<u8>) -> Vec<(String, Table)> {
        let mut next = *numbers.start();
        let table = |device: &Device| {
            let (mut keys, follows) = (device.keys.clone(), device.pci == next);
            next = device.pci + 1;
            if !follows && self.machine.bus.is_pci() {
                keys["pci"] = value(i64::from(device.pci));
            }
            (device.id.clone(), keys)
        };
        devices.iter().map(table).collect()
    }

    /// The whole table, without the keys that have their defaults.
    pub fn to_table(&self) -> Table {
        let mut table = Table::from_iter([("name", &self.name)]);
        let keys = self.own_keys().into_iter();
        table.extend(keys.filter(|(key, item)| !self.is_default(key, item)));
        if let Some(seed) = &self.seed {
            table["cloud"] = Table::from_iter([("seed", seed)]).into();
        }
        if let Some(container) = &self.container {
            let mut keys = container.keys();
            set(&mut keys, "copies", self.stated_copies());
            keys.extend(self.rules.into_iter().flat_map(rule_keys));
            set(&mut table, "nic", self.nics.is_empty().then(Array::new));
            table["container"] = keys.into();
        }
        let mut disks = self.disk_tables();
        let replicated = disks.iter_mut().find(|it| it.1.contains_key("copies"));
        if let Some((rules, (_, disk))) = self.rules.zip(replicated) {
            disk.extend(rule_keys(rules));
        }
        for (key, devices) in [("nic", self.nic_tables()), ("disk", disks)] {
            if !devices.is_empty() {
                table[key] = ArrayOfTables::from_iter(devices.into_iter().map(|it| it.1)).into();
            }
        }
        table
    }

    /// The table as it stands in a file.
    pub fn to_toml(&self) -> String {
        let mut document = DocumentMut::new();
        document["guest"] = ArrayOfTables::from_iter([self.to_table()]).into();
        document.to_string()
    }
}

/// The keys that change only with a restart.
fn machine_keys(definition: &ManifestGuest, file: &dyn Fn(&Digest) -> String) -> Table {
    let (guest, mut keys) = (&definition.guest, Table::new());
    let machine = MachineKeys::from(guest.machine);
    keys["memory"] = value(size_text(guest.memory.get()));
    keys["vcpus"] = value(i64::from(guest.vcpus.get()));
    keys[machine.boot] = value(file(&definition.kernel));
    set(&mut keys, "initrd", definition.initrd.as_ref().map(file));
    match machine.uuid {
        Some(uuid) => {
            keys["uuid"] = value(uuid.to_string());
            keys["acpi"] = value(machine.acpi);
        }
        None => keys["command_line"] = value(guest.command_line.as_str()),
    }
    keys["virtio"] = value(machine.virtio);
    keys["agent"] = value(machine.agent);
    keys["virtio_console"] = value(guest.virtio_console);
    keys["entropy"] = value(guest.entropy);
    keys
}

/// The keys that say where and when a guest runs.
fn placement_keys(view: &ClusterView, guest: GuestId, version: &Definition) -> Table {
    let (state, mut keys) = (&view.state, Table::new());
    let Some(spec) = state.guest(guest).map(|it| &it.settings) else {
        return keys;
    };
    let allowed = spec.allowed.iter().filter(|it| state.board(*it).is_some());
    let after = state.dependencies(guest).iter();
    set(
        &mut keys,
        "board",
        home(view, guest, version).map(|it| view.board_name(it)),
    );
    keys["allowed"] = value(Array::from_iter(allowed.map(|it| view.board_name(it))));
    keys["after"] = value(Array::from_iter(after.map(|it| view.guest_name(it))));
    keys["wanted"] = value(wanted_name(spec.wanted));
    keys["priority"] = value(i64::from(spec.priority));
    keys["apart"] = value(i64::from(spec.apart));
    keys["prefer_apart"] = value(i64::from(state.prefer_apart(guest)));
    keys["stay"] = value(state.is_to_stay(guest));
    keys["protect"] = value(protect::name(state.protection_state(guest).wanted));
    keys["on_poweroff"] = value(MachineKeys::from(state.machine_options(guest)).on_poweroff);
    keys
}

pub fn wanted_name(wanted: Wanted) -> &'static str {
    match wanted {
        Wanted::Running => "running",
        Wanted::Stopped => "stopped",
    }
}

/// The `board` of a guest with volumes. For local ones that have moved it is the board that its configuration still
/// names, so that the cluster goes on recognising that.
fn home(view: &ClusterView, guest: GuestId, version: &Definition) -> Option<BoardId> {
    let (state, allowed) = (&view.state, view.state.guest(guest)?.settings.allowed);
    let may_run = |board: &BoardId| {
        state.board(*board).is_some() && (allowed.is_empty() || allowed.has(*board))
    };
    if let Some(set) = state.replica_plan(guest, version) {
        let mut boards = [set.first].into_iter().chain(set.boards.iter());
        return boards.find(may_run).or(Some(set.first));
    }
    let home = version.local_board()?;
    Some(version.described_home.filter(may_run).unwrap_or(home))
}

fn nic_keys(client: &Client, nic: &Nic) -> Table {
    let (mut keys, rules) = (Table::from_iter([("mac", nic.mac.to_string())]), &nic.rules);
    if let Some(settings) = &nic.address {
        let address = Ipv4Addr::from(settings.address);
        let usual = client.outline.nic_address(address, settings.prefix);
        let text = |it: &[u8; 4]| Ipv4Addr::from(*it).to_string();
        keys["address"] = value(format!("{address}/{}", settings.prefix));
        if settings.gateway != usual.gateway {
            set(&mut keys, "gateway", settings.gateway.as_ref().map(text));
        }
        if settings.dns != usual.dns {
            keys["dns"] = value(Array::from_iter(settings.dns.iter().map(text)));
        }
    }
    set(&mut keys, "macs", rules.any.then_some("any"));
    set(
        &mut keys,
        "macs",
        list(&Vec::from_iter(rules.macs.iter().map(written))),
    );
    set(&mut keys, "multicast", rules.multicast.map(i64::from));
    set(&mut keys, "vlan", rules.vlan.map(i64::from));
    set(&mut keys, "trunk", rules.trunk.then_some(true));
    set(&mut keys, "xdp", rules.xdp.then_some(true));
    keys
}

/// The rules that differ from their defaults.
fn rule_keys(rules: ReplicaRules) -> Table {
    let (usual, mut keys) = (ReplicaRules::DEFAULT, Table::new());
    if rules.min_copies != usual.min_copies {
        keys["min_copies"] = value(i64::from(rules.min_copies));
    }
    if rules.patience_s != usual.patience_s {
        keys["replica_timeout"] = value(format!("{}s", rules.patience_s));
    }
    if rules.replace_after_s != usual.replace_after_s {
        keys["replace_after"] = value(format!("{}s", rules.replace_after_s));
    }
    keys
}
