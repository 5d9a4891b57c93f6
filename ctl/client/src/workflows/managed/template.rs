//! Definitions of guests and services that hold at any site. Their keys are written as in Kubernetes' manifests.

use std::borrow::Cow;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use cluster_proto::limits::{
    CHECK_PATH_BYTES, DNS_SERVERS, REPLICAS, SERVICE_BACKENDS, SERVICE_PORTS,
    SHUTDOWN_TIMEOUT_MAX_S,
};
use cluster_proto::manifest::{CommandLine, MAX_DISKS, MAX_NICS, Name, VcpuCount};
use cluster_proto::state::types::FLASH_MEMORY_MIB;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::operations::services::PortProtocol;

const NAME_PATTERN: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";
const MAX_URL_BYTES: usize = 2_048;
const MAX_USER_DATA_BYTES: usize = 64 << 10;
const SECRET_NAME_PATTERN: &str = "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$";
const MAX_SECRET_NAME_BYTES: usize = 253;
const MAX_CLOUD_ENTRIES: usize = 64;
const MAX_VLAN: u16 = 4_094;
/// The units of a size, each 1,024 times the one before.
const UNITS: [&str; 3] = ["Mi", "Gi", "Ti"];

/// A guest. Where a key has the name of one in `cluster.toml`, it has that meaning and default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GuestTemplate {
    /// Its memory, an even number of MiB.
    pub memory: Mebibytes,
    /// The number of its vCPUs. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = VcpuCount::MAX))]
    pub vcpus: Option<u8>,
    /// Whether it runs. The default is Running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// Its kernel. Without one it boots from its disks by UEFI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kernel: Option<Image>,
    /// The kernel's initial RAM disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initrd: Option<Image>,
    /// The kernel's command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = CommandLine::MAX_BYTES))]
    pub command_line: Option<String>,
    /// Its UEFI firmware. The default is the one that it has, and at first the EDK2 of the operator's machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firmware: Option<Image>,
    /// What cloud-init sets up at its first start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cloud: Option<CloudInit>,
    /// Its NICs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_NICS))]
    pub nics: Vec<NicTemplate>,
    /// Its disks, in the order in which it sees them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_DISKS))]
    pub disks: Vec<DiskTemplate>,
    /// A guest with a higher priority runs first when memory is short. The default is 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Guests with the same number other than 0 never share a board.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apart: Option<u8>,
    /// What a standby on another board keeps of it. The default is nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protect: Option<Protect>,
    /// The bus of its devices. The default is PCI with firmware, and MMIO with a kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtio: Option<VirtioBus>,
    /// Whether it has a port for qemu-guest-agent. The default is true with firmware.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<bool>,
    /// What happens when it powers itself off. The default is Stop with firmware, and Restart with a kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_poweroff: Option<PowerOffPolicy>,
    /// How long it may take to shut down before its plug is pulled. The default is 120, or longer for a container's
    /// stop timeout. Zero pulls it at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = SHUTDOWN_TIMEOUT_MAX_S))]
    pub shutdown_seconds: Option<u16>,
}

/// Whether a guest runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RunState {
    /// It runs.
    Running,
    /// It is shut down, and keeps its volumes.
    Stopped,
}

/// What a standby on another board keeps of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Protect {
    /// Its state of a few seconds ago.
    Snapshot,
    /// Everything that it has shown to the outside.
    Memory,
}

/// The bus of a guest's devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum VirtioBus {
    /// virtio-mmio.
    Mmio,
    /// virtio-pci.
    Pci,
}

/// What happens when a guest powers itself off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PowerOffPolicy {
    /// It stays off.
    Stop,
    /// It boots again.
    Restart,
}

/// A file on a web server that the site can reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// Its http or https URL.
    #[schemars(pattern("^https?://[^ ]+$"), length(max = MAX_URL_BYTES))]
    pub url: String,
    /// Its SHA-256 digest, as 64 hexadecimal digits.
    #[schemars(pattern("^[0-9a-f]{64}$"))]
    pub sha256: String,
}

/// What cloud-init sets up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CloudInit {
    /// The user that logs in. The default is hearth.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// That user's public keys, as lines of authorized_keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_CLOUD_ENTRIES))]
    pub ssh_keys: Vec<String>,
    /// Packages to install.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_CLOUD_ENTRIES))]
    pub packages: Vec<String>,
    /// Instead of keys and packages: user data, which is used as it is. Whoever may read the manifest can read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = MAX_USER_DATA_BYTES))]
    pub user_data: Option<String>,
    /// Instead of userData: a Secret in each site's namespace, whose key userdata has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_data_secret_ref: Option<SecretReference>,
}

/// Names a Secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SecretReference {
    /// Its name, which must be among the chart's userDataSecrets.
    #[schemars(length(max = MAX_SECRET_NAME_BYTES), regex(pattern = SECRET_NAME_PATTERN))]
    pub name: String,
}

/// A NIC. An empty one gets its address from the site's DHCP server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NicTemplate {
    /// An address with its prefix, such as 10.7.0.11/24, which the guest's board serves by DHCP.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^([0-9]{1,3}[.]){3}[0-9]{1,3}/[0-9]{1,2}$"))]
    pub address: Option<String>,
    /// The gateway that goes with that address. The default is the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Ipv4Addr>,
    /// The name servers that go with that address. The default is the site's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = DNS_SERVERS))]
    pub dns: Vec<Ipv4Addr>,
    /// Makes it an access port of this VLAN.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_VLAN))]
    pub vlan: Option<u16>,
    /// Its MAC address. The default is the one that it has, and at first one that the site derives.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^([0-9a-f]{2}:){5}[0-9a-f]{2}$"))]
    pub mac: Option<String>,
}

/// A disk. It is a volume, which keeps what is written, unless it is ephemeral.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiskTemplate {
    /// Its name. The disk's serial is GUEST-NAME.
    #[schemars(pattern(NAME_PATTERN), length(max = Name::MAX_BYTES))]
    pub name: String,
    /// What it holds at first. A volume that exists is never overwritten, so a change affects only new sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
    /// Its size. The default is its image's. A larger size grows a volume, and none shrinks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<Mebibytes>,
    /// Whether it is reset to its image at every start. Its image and its writes take the board's memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,
    /// How much may be written to an ephemeral disk. The default is all of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlay: Option<Mebibytes>,
    /// The volume's name. The default is GUEST-NAME.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(NAME_PATTERN), length(max = Name::MAX_BYTES))]
    pub volume: Option<String>,
    /// How many boards have the volume; the same for all volumes of a guest. The default is 1, without failover.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = REPLICAS))]
    pub copies: Option<u8>,
    /// Whether the volume takes space only as it is written.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub thin: bool,
    /// Whether the guest can only read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// A service: an address whose connections are spread over guests of its site.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceTemplate {
    /// Its IPv4 address.
    pub address: Ipv4Addr,
    /// Its ports.
    #[schemars(length(min = 1, max = SERVICE_PORTS))]
    pub ports: Vec<PortTemplate>,
    /// The names of its back ends. Each site uses those that it has.
    #[schemars(length(min = 1, max = SERVICE_BACKENDS))]
    #[schemars(inner(pattern(NAME_PATTERN), length(max = Name::MAX_BYTES)))]
    pub guests: Vec<String>,
    /// Its VLAN, in which each back end needs a NIC.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_VLAN))]
    pub vlan: Option<u16>,
    /// Whether all connections of a client go to one back end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sticky: bool,
    /// The path of an HTTP health check. The default is a TCP connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^/"), length(max = CHECK_PATH_BYTES))]
    pub http: Option<String>,
    /// The guest port that is checked. The default is that of the first TCP port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub check_port: Option<u16>,
}

/// A port of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PortTemplate {
    /// The port that clients connect to.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// The port that the back ends listen on. The default is the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub guest_port: Option<u16>,
    /// Its protocol. The default is tcp.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<PortProtocol>,
}

impl GuestTemplate {
    /// True unless it is to be stopped.
    pub fn runs(&self) -> bool {
        self.state != Some(RunState::Stopped)
    }

    /// The disks that keep what is written.
    pub fn volumes(&self) -> impl Iterator<Item = &DiskTemplate> {
        self.disks.iter().filter(|it| !it.ephemeral)
    }

    /// The memory that it takes of a board at least, in MiB. The sizes of its images are not known before they are
    /// fetched.
    pub fn board_memory_mib(&self) -> u64 {
        let flash = match self.kernel {
            Some(_) => 0,
            None => FLASH_MEMORY_MIB,
        };
        let written = self.disks.iter().filter(|it| it.ephemeral && !it.read_only);
        let overlays = written.filter_map(|it| it.overlay.or(it.size));
        self.memory.0 + u64::from(flash) + overlays.map(|it| it.0).sum::<u64>()
    }
}

impl DiskTemplate {
    /// The name of its volume, if it belongs to that guest.
    pub fn volume_name(&self, guest: &str) -> String {
        let derived = || format!("{guest}-{}", self.name);
        self.volume.clone().unwrap_or_else(derived)
    }
}

/// A size, which is written like `512Mi`, `8Gi` or `1Ti`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mebibytes(pub u64);

impl FromStr for Mebibytes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(power, unit)| {
            let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
            Some(Self(u64::from(count) << (10 * power)))
        };
        let size = (0..).zip(UNITS).find_map(parse);
        size.ok_or_else(|| format!("{text:?} is not a size such as 512Mi or 8Gi"))
    }
}

impl fmt::Display for Mebibytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let power = (self.0.max(1).trailing_zeros() as usize / 10).min(UNITS.len() - 1);
        write!(f, "{}{}", self.0 >> (10 * power), UNITS[power])
    }
}

impl TryFrom<String> for Mebibytes {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Mebibytes> for String {
    fn from(size: Mebibytes) -> Self {
        size.to_string()
    }
}

impl JsonSchema for Mebibytes {
    fn schema_name() -> Cow<'static, str> {
        "Mebibytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^[1-9][0-9]{0,6}(Mi|Gi|Ti)$", "maxLength": 9 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_one_spelling() {
        for (text, mib, spelling) in [
            ("512Mi", 512, "512Mi"),
            ("1024Mi", 1_024, "1Gi"),
            ("1536Mi", 1_536, "1536Mi"),
            ("2048Ti", 2 << 30, "2048Ti"),
        ] {
            assert_eq!(text.parse(), Ok(Mebibytes(mib)));
            assert_eq!(Mebibytes(mib).to_string(), spelling);
        }
        for text in ["", "512", "1G", "-1Mi", "1.5Gi", "99999999999Ti"] {
            assert!(text.parse::<Mebibytes>().is_err(), "{text}");
        }
    }
}
