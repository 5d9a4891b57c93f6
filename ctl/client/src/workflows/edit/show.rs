//! A guest's settings, as a table and as values.

use cluster_proto::manifest::Digest;
use cluster_proto::state::types::Definition;
use hearth_pack::MachineKeys;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::value;

use super::file::is_in_file;
use super::obstacle;
use super::table::{Device, GuestTable, wanted_name};
use crate::cluster::images::is_held;
use crate::cluster::key_guard::Use;
use crate::operations::containers::ContainerSettings;
use crate::workflows::apply::pending_changes;
use crate::{Client, ClusterView, Result, Text};

/// A guest as it will be at its next start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GuestSettings {
    /// Its name.
    pub guest: String,
    /// Its `[[guest]]` table. Added to `cluster.toml`, it describes this very guest.
    pub table: String,
    /// How that differs from the guest that runs.
    pub pending: Vec<String>,
    /// True if the configuration file has it, so that changes go there too.
    pub in_file: bool,
    /// Why it cannot be changed, if that is so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locked: Option<Text>,
    /// Its memory in MiB.
    pub memory_mib: u32,
    /// The number of its vCPUs.
    pub vcpus: u16,
    /// Its priority.
    pub priority: u8,
    /// What happens when it powers itself off: `stop` or `restart`.
    pub on_poweroff: String,
    /// Its kernel's command line; absent if it starts by UEFI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command_line: Option<String>,
    /// Its disks, without cloud-init's seed and the UEFI variables.
    pub disks: Vec<DiskSettings>,
    /// Its NICs.
    pub nics: Vec<NicSettings>,
    /// Its container, if it runs one. It has no `disks` then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerSettings>,
}

/// A guest's disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DiskSettings {
    /// Its name.
    pub name: String,
    /// The serial that the guest sees.
    pub serial: String,
    /// Its volume; absent if it returns to its image at every start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// True for an ISO, or another read-only volume.
    pub is_iso: bool,
    /// Its PCI device number, if the guest has PCI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pci: Option<u8>,
}

/// A guest's NIC.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NicSettings {
    /// Its MAC address.
    pub mac: String,
    /// The address that its board serves by DHCP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The VLAN of which it is an access port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vlan: Option<u16>,
    /// Its PCI device number, if the guest has PCI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pci: Option<u8>,
}

/// Describes a guest as the cluster has it, whatever the configuration file says.
///
/// # Errors
/// There is no such guest, or no board answers.
pub fn show(client: &mut Client, name: &str) -> Result<GuestSettings> {
    let view = client.view()?;
    let guest = view.guest_named(name)?;
    client.permit(&view, guest, Use::Reach)?;
    let newest = view.state.newest_definition(guest);
    let present = view.state.guest(guest).ok_or_else(|| view.no_guest(name))?;
    let mut table = GuestTable::of(client, &view, guest, newest)?;
    // A guest that a command has made counts as configured to be stopped, even while it runs.
    table.keys["wanted"] = value(wanted_name(present.wanted));
    let text = |device: &Device, key| device.text(key).map(String::from);
    let pci = |device: &Device| table.machine.bus.is_pci().then_some(device.pci);
    let disk = |it: &Device| DiskSettings {
        name: text(it, "name").unwrap_or_default(),
        serial: it.id.clone(),
        volume: text(it, "volume"),
        is_iso: it.is_ejectable(),
        pci: pci(it),
    };
    let nic = |it: &Device| NicSettings {
        mac: it.id.clone(),
        address: text(it, "address"),
        vlan: it
            .keys
            .get("vlan")
            .and_then(|it| it.as_integer()?.try_into().ok()),
        pci: pci(it),
    };
    Ok(GuestSettings {
        guest: name.into(),
        table: explain_files(&table.to_toml(), &view, newest).into(),
        pending: pending_changes(&view.state, guest),
        in_file: is_in_file(client, name)?,
        locked: obstacle(&view, guest),
        memory_mib: newest.ram_mib(),
        vcpus: newest.vcpus,
        priority: present.settings.priority,
        on_poweroff: MachineKeys::from(view.state.machine_options(guest))
            .on_poweroff
            .into(),
        command_line: (!table.machine.has_firmware()).then(|| newest.command_line.to_string()),
        disks: table.disks.iter().map(disk).collect(),
        nics: table.nics.iter().map(nic).collect(),
        container: table.known().map(Into::into),
    })
}

/// Adds a comment to each line that names a file, since the cluster does not know which files its images came from.
fn explain_files(table: &str, view: &ClusterView, definition: &Definition) -> Text {
    let explained = |line: &str| {
        let mut images = definition.images();
        let image = images.find(|it| line.ends_with(&format!("/{}\"", Digest(**it))));
        let comment = match image {
            Some(it) if is_held(&view.state, it) => {
                text!(" # `hearth apply` fetches it from the cluster")
            }
            Some(_) => " # no board has it: name your own file".into(),
            None if line.starts_with("iso = \"") && line.ends_with(".iso\"") => {
                " # no such file is needed while the volume exists".into()
            }
            None => "".into(),
        };
        text!("{line}{comment}\n")
    };
    table.lines().map(explained).collect()
}
