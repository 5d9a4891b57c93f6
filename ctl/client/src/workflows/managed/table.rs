//! Writes a template as a configuration that has this cluster's boards and one guest.
//!
//! A template comes from outside the site. Wherever `cluster.toml` would take a path, it gets that of a download or of
//! a temporary file, so that no template can name a file of this machine.

use std::io::Write as _;
use std::path::Path;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::BOARD_GUESTS;
use cluster_proto::placement::{free_mib, pinned_by_volume};
use cluster_proto::state::types::Wanted;
use hearth_common::source::Source;
use hearth_pack::{ImageSource, cloud, written};
use storage::VolumeName;
use tempfile::NamedTempFile;
use toml_edit::{ArrayOfTables, Table, value};

use super::template::{
    CloudInit, DiskTemplate, GuestTemplate, Image, NicTemplate, PowerOffPolicy, Protect, VirtioBus,
};
use crate::operations::load::with_only_guest;
use crate::operations::lock;
use crate::operations::policy::{Policy, set};
use crate::operations::replicas::{names_in, names_of};
use crate::operations::volumes::board_choice::{Candidate, rank};
use crate::operations::volumes::disks::{disk_of, disks, volume_name};
use crate::plan::executor::refusal;
use crate::workflows::create::image_table::list;
use crate::{Client, ClusterView, Code, Error, Result, WithCode as _};

/// A configuration, and the temporary file that it names.
pub struct Configuration {
    pub source: Source,
    _user_data: Option<NamedTempFile>,
}

/// Writes the configuration for the guest `name`, which is `present` unless it is new. It asks for no start or stop.
pub fn configuration(
    client: &mut Client,
    view: &ClusterView,
    (name, present): (&str, Option<GuestId>),
    template: &GuestTemplate,
) -> Result<Configuration> {
    refuse_others(view, name, present, template)?;
    let mut guest = machine_table(client, template)?;
    guest["name"] = value(name);
    if let Some(id) = present {
        // A template has no keys for the failover delay and the check, so the guest keeps those that it has.
        guest.extend(Policy::from(view.state.guest_policy(id)).table());
    }
    let spec = present.and_then(|it| view.state.guest(it));
    if spec.is_none_or(|it| it.settings.wanted == Wanted::Stopped) {
        guest["wanted"] = value("stopped");
    }
    let home = home(client, view, (name, present), template)?;
    set(&mut guest, "board", home.map(|it| view.board_name(it)));

    let macs = present.map_or(Vec::new(), |it| lock::addresses(&view.state, it));
    let nics = template.nics.iter().enumerate();
    let nics = nics.map(|(index, nic)| nic_table(nic, macs.get(index)));
    guest["nic"] = ArrayOfTables::from_iter(nics).into();
    let disks = template.disks.iter();
    let disks = disks.map(|disk| disk_table(client, name, disk));
    guest["disk"] = disks.collect::<Result<ArrayOfTables>>()?.into();
    let user_data = template.cloud.as_ref().and_then(|it| it.user_data.as_ref());
    let user_data = user_data.map(|text| temporary_file(text)).transpose()?;
    if let Some(cloud) = &template.cloud {
        guest["cloud"] = cloud_table(cloud, user_data.as_ref().map(NamedTempFile::path))?.into();
    }

    Ok(Configuration {
        source: with_only_guest(client, guest)?,
        _user_data: user_data,
    })
}

/// Refuses the volumes and MAC addresses of other guests. A configuration is checked only against itself for those.
fn refuse_others(
    view: &ClusterView,
    name: &str,
    present: Option<GuestId>,
    template: &GuestTemplate,
) -> Result<()> {
    let state = &view.state;
    let had = present.map_or(Vec::new(), |it| names_of(state, it));
    for (id, other) in state.all_definitions().filter(|it| Some(it.0) != present) {
        let taken = |what: String| {
            let why = format!("{what} belongs to guest {}", view.guest_name(id));
            Err(refusal(Code::Conflict, why))
        };
        let (volumes, macs) = (names_in(other), Vec::from_iter(other.macs()));
        for disk in template.volumes() {
            let volume = disk.volume_name(name);
            let is_among = |all: &[VolumeName]| all.iter().any(|it| it.as_str() == volume);
            // An adopted guest may go on reading what it has shared.
            let only_reads = is_among(&had) && disk.read_only && disk.size.is_none();
            if is_among(&volumes) && !only_reads {
                return taken(format!("the volume {volume}"));
            }
        }
        let mut wanted = template.nics.iter().filter_map(|it| it.mac.as_ref());
        if let Some(mac) =
            wanted.find(|mac| macs.iter().any(|it| written(it).eq_ignore_ascii_case(mac)))
        {
            return taken(format!("the MAC address {mac}"));
        }
    }
    Ok(())
}

fn machine_table(client: &Client, template: &GuestTemplate) -> Result<Table> {
    let mut table = Table::new();
    table["memory"] = value(template.memory.to_string());
    for (key, image) in [
        ("kernel", &template.kernel),
        ("initrd", &template.initrd),
        ("firmware", &template.firmware),
    ] {
        let path = image.as_ref().map(|it| download(client, it));
        set(&mut table, key, path.transpose()?);
    }
    for (key, number) in [
        ("vcpus", template.vcpus),
        ("priority", template.priority),
        ("apart", template.apart),
    ] {
        set(&mut table, key, number.map(i64::from));
    }
    set(&mut table, "command_line", template.command_line.as_ref());
    set(&mut table, "agent", template.agent);
    let protect = template.protect.map(|it| match it {
        Protect::Snapshot => "snapshot",
        Protect::Memory => "memory",
    });
    let virtio = template.virtio.map(|it| match it {
        VirtioBus::Mmio => "mmio",
        VirtioBus::Pci => "pci",
    });
    let on_poweroff = template.on_poweroff.map(|it| match it {
        PowerOffPolicy::Stop => "stop",
        PowerOffPolicy::Restart => "restart",
    });
    set(&mut table, "protect", protect);
    set(&mut table, "virtio", virtio);
    set(&mut table, "on_poweroff", on_poweroff);
    Ok(table)
}

/// A NIC keeps its `present` MAC address, which another site may have derived.
fn nic_table(nic: &NicTemplate, present: Option<&[u8; 6]>) -> Table {
    let mut table = Table::new();
    set(&mut table, "mac", nic.mac.clone().or(present.map(written)));
    set(&mut table, "address", nic.address.as_ref());
    set(&mut table, "gateway", nic.gateway.map(|it| it.to_string()));
    set(&mut table, "dns", list(&nic.dns));
    set(&mut table, "vlan", nic.vlan.map(i64::from));
    table
}

fn disk_table(client: &Client, guest: &str, disk: &DiskTemplate) -> Result<Table> {
    let mut table = Table::from_iter([("name", &disk.name)]);
    match &disk.image {
        Some(image) if disk.ephemeral => table["image"] = value(download(client, image)?),
        // It is fetched only if the volume does not exist.
        Some(image) => {
            table["image"] = value(image.source()?.to_string());
            table["sha256"] = value(&image.sha256);
        }
        None => {}
    }
    let volume = (!disk.ephemeral).then(|| disk.volume_name(guest));
    set(&mut table, "volume", volume);
    set(&mut table, "ephemeral", disk.ephemeral.then_some(true));
    set(&mut table, "size", disk.size.map(String::from));
    set(&mut table, "overlay", disk.overlay.map(String::from));
    set(&mut table, "copies", disk.copies.map(i64::from));
    set(&mut table, "thin", disk.thin.then_some(true));
    set(&mut table, "read_only", disk.read_only.then_some(true));
    Ok(table)
}

fn cloud_table(cloud: &CloudInit, user_data: Option<&Path>) -> Result<Table> {
    if let Some(secret) = &cloud.user_data_secret_ref {
        return Err(Code::InvalidRequest.error(format!(
            "the user data in Secret {} has not been read",
            secret.name
        )));
    }
    let mut keys = cloud.ssh_keys.iter();
    if let Some(index) = keys.position(|it| !cloud::is_inline_key(it)) {
        return Err(Code::InvalidRequest.error(format!(
            "sshKeys[{index}] is not a public key: give the whole line of a file such as id_ed25519.pub"
        )));
    }
    let mut table = Table::new();
    set(&mut table, "user", cloud.user.as_ref());
    set(&mut table, "ssh_keys", list(&cloud.ssh_keys));
    set(&mut table, "packages", list(&cloud.packages));
    let path = user_data.map(|it| it.display().to_string());
    set(&mut table, "user_data", path);
    Ok(table)
}

fn temporary_file(text: &str) -> Result<NamedTempFile> {
    let write = || {
        let mut file = NamedTempFile::new()?;
        file.write_all(text.as_bytes()).map(|()| file)
    };
    write().map_err(|error| Error::file("write to", &std::env::temp_dir(), error))
}

impl Image {
    /// A digest is refused with anything but an http or https URL.
    fn source(&self) -> Result<ImageSource> {
        ImageSource::new(Path::new(&self.url), Some(&self.sha256)).code(Code::InvalidRequest)
    }
}

/// Fetches an image unless the cache has it, and returns its path.
fn download(client: &Client, image: &Image) -> Result<String> {
    let path = client.fetch_image(&image.source()?)?;
    Ok(path.display().to_string())
}

/// The board for the first copy of a guest's volumes: where they are, or else preferably the one with the most free
/// memory.
fn home(
    client: &mut Client,
    view: &ClusterView,
    (name, present): (&str, Option<GuestId>),
    template: &GuestTemplate,
) -> Result<Option<BoardId>> {
    if template.volumes().next().is_none() {
        return Ok(None);
    }
    let state = &view.state;
    let current = present.and_then(|id| {
        let replicas = state.replicas(id).map(|it| it.first);
        replicas.or_else(|| pinned_by_volume(state, id))
    });
    if current.is_some() {
        return Ok(current);
    }
    let names = template.volumes().map(|it| it.volume_name(name));
    let names: Vec<_> = names.map(|it| volume_name(&it)).collect::<Result<_>>()?;
    let reserved = template.volumes().filter(|it| !it.thin);
    let reserved_mib: u64 = reserved.filter_map(|it| it.size).map(|it| it.0).sum();
    let disks = disks(client, view, &[])?;
    let capacity = |board| {
        (
            state.bound_to(board).count() < BOARD_GUESTS,
            free_mib(state, board),
        )
    };
    let most = disks.iter().map(|it| capacity(it.0)).max();
    let least_busy = disks
        .iter()
        .map(|it| it.0)
        .filter(|it| Some(capacity(*it)) == most);
    let needed_bytes = reserved_mib.saturating_mul(1 << 20);
    let candidates = disks
        .iter()
        .map(|it| Candidate::new(it.0, &it.1, needed_bytes));
    let ranked = rank(view, candidates, least_busy.collect());
    let has_volume = |board: &&BoardId| {
        disk_of(&disks, **board)
            .is_some_and(|disk| names.iter().any(|it| disk.volume(it).is_some()))
    };
    match ranked.iter().find(has_volume).or(ranked.first()) {
        Some(board) => Ok(Some(*board)),
        None => Err(Code::NoSpace.error("no board that answers has a disk for volumes")),
    }
}
