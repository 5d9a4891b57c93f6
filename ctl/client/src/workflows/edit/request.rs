//! What can be asked of a guest's settings. Paths start in the working directory.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use cluster_proto::manifest::NicAddress;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::containers::{SecretValues, SuppliedFiles};
use crate::operations::policy::Policy;

/// The `address` of a request that leaves a NIC to the network's DHCP server.
pub const NO_ADDRESS: &str = "none";

/// Asks to change a guest. What needs a restart is pending until the guest next starts, and adds to what is pending.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EditRequest {
    /// The guest's name.
    pub guest: String,
    /// What changes.
    pub edit: Edit,
    /// Restart the guest now if the change needs that. It gets time to shut down.
    #[serde(default)]
    pub restart: bool,
}

/// One change of a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[expect(clippy::large_enum_variant, reason = "a request has one edit")]
pub enum Edit {
    /// Changes some of its settings.
    Set {
        /// The values that change.
        #[serde(default)]
        settings: Settings,
        /// Another kernel.
        kernel: Option<PathBuf>,
        /// Another initrd.
        initrd: Option<PathBuf>,
        /// A file whose variables replace all of a container's secrets.
        env_file: Option<PathBuf>,
    },
    /// Adds a disk.
    AddDisk(NewDisk),
    /// Removes the disk with this name, volume or serial. Its volume is kept.
    RemoveDisk(String),
    /// Removes a read-only volume, which needs to be named only if there are several.
    Eject(Option<String>),
    /// Adds a NIC.
    AddNic(NewNic),
    /// Removes the NIC with this MAC address, or at this position from 1.
    RemoveNic(String),
    /// Gives it this name. Its identities, volumes, snapshots and backups stay its own.
    Rename(String),
    /// Drops all changes that are pending.
    Revert,
}

/// A guest's settings. They mean the same as in `cluster.toml`, and what is absent stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ChangedSettings")]
pub struct Settings {
    /// Its memory in MiB.
    pub memory_mib: Option<u32>,
    /// The number of its vCPUs.
    pub vcpus: Option<u8>,
    /// Its kernel's command line.
    pub command_line: Option<String>,
    /// The address that its first NIC gets by DHCP, such as `10.7.0.11/24`; or `none`.
    pub address: Option<String>,
    /// The router that goes with that address.
    pub gateway: Option<String>,
    /// The name servers that go with that address.
    pub dns: Option<Vec<String>>,
    /// Whether it has a port for qemu-guest-agent.
    pub agent: Option<bool>,
    /// When not every guest fits, those with a higher priority run first.
    pub priority: Option<u8>,
    /// The boards that may run it; empty for all.
    pub allowed: Option<Vec<String>>,
    /// Guests with the same number other than 0 never share a board.
    pub apart: Option<u8>,
    /// Guests with the same number other than 0 share a board only if they must.
    pub prefer_apart: Option<u8>,
    /// Whether it is exempt from balancing.
    pub stay: Option<bool>,
    /// `memory`, `snapshot` or `none`.
    pub protect: Option<String>,
    /// What happens when it powers itself off: `stop` or `restart`.
    pub on_poweroff: Option<String>,
    /// Its failover delay and check.
    #[serde(default)]
    pub policy: Policy,
    /// The settings of its container.
    #[serde(default)]
    pub container: ContainerChange,
}

impl Settings {
    /// The change that gives the first NIC this address, router and name servers.
    pub(crate) fn for_nic(nic: &NicAddress) -> Self {
        let text = |it: &[u8; 4]| Ipv4Addr::from(*it).to_string();
        Self {
            address: Some(format!("{}/{}", text(&nic.address), nic.prefix)),
            gateway: nic.gateway.as_ref().map(text),
            dns: Some(nic.dns.iter().map(text).collect()),
            ..Self::default()
        }
    }
}

/// What changes in a container. What is absent stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ContainerChange {
    /// Variables to add or replace, which anybody may see.
    pub env: BTreeMap<String, String>,
    /// Secret variables to add or replace.
    pub secrets: SecretValues,
    /// Variables of either kind to remove.
    pub unset: Vec<String>,
    /// All paths that are kept besides the image's VOLUMEs.
    pub volumes: Option<Vec<String>>,
    /// Shares of a NAS to add or replace: the URL for each path.
    pub shares: BTreeMap<String, String>,
    /// Files to supply, or to supply anew.
    pub files: SuppliedFiles,
    /// The paths of shares to unmount, and of files that are no longer supplied. The container keeps those files.
    pub remove: Vec<String>,
    /// Replaces the image's CMD; empty for the image's own.
    pub command: Option<Vec<String>>,
    /// The same for its ENTRYPOINT.
    pub entrypoint: Option<Vec<String>>,
    /// The same for its USER.
    pub user: Option<String>,
    /// The seconds from its stop signal to SIGKILL.
    pub stop_timeout_s: Option<u32>,
    /// The size of its data volume in MiB, which grows at once.
    pub size_mib: Option<u32>,
}

/// A further disk, which is a volume. It has at most one of `image`, `template` and `iso`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDisk {
    /// Its name, which makes its serial `GUEST-NAME`. The default is `disk2` or the like, or `iso`.
    pub name: Option<String>,
    /// Its size in MiB. The default is that of its contents.
    pub size_mib: Option<u32>,
    /// Its contents, as a file or an http(s) URL.
    pub image: Option<String>,
    /// The template that it is a clone of.
    pub template: Option<String>,
    /// Its contents as a file or URL, which the guest can only read.
    pub iso: Option<String>,
    /// The SHA-256 of the file at the URL.
    pub sha256: Option<String>,
    /// Take the file byte for byte, whatever its format seems to be.
    #[serde(default)]
    pub raw: bool,
    /// Its volume. If that exists, the guest gets it as it is. The default is a new one, called `GUEST-NAME`.
    pub volume: Option<String>,
    /// The copies of a guest's first volume; two by default where the cluster can. Further volumes have the same.
    pub copies: Option<u8>,
}

/// A further NIC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewNic {
    /// Its MAC address. The default is a random one.
    pub mac: Option<String>,
    /// The address that its board serves by DHCP, such as `10.7.0.11/24`.
    pub address: Option<String>,
    /// Makes it an access port of this VLAN.
    pub vlan: Option<u16>,
    /// Puts it into all VLANs instead.
    #[serde(default)]
    pub trunk: bool,
}
