//! Turns a request for a guest from a disk image into its `[[guest]]` table, with defaults that suit the cluster.

use std::path::{Path, PathBuf};

use cluster_proto::state::types::FLASH_MEMORY_MIB;
use hearth_pack::{DEFAULT_FIRMWARE_MEMORY_MIB, ImageSource, Uuid, cloud};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;
use toml_edit::{Array, ArrayOfTables, Table, value};

use super::defaults::Defaults;
use crate::cluster::paths::path_text;
use crate::operations::policy::Policy;
use crate::operations::policy::set;
use crate::{Code, Result, Wait, WithCode as _};

/// The size of an empty disk for an installer, in MiB.
const DEFAULT_EMPTY_MIB: u32 = 16 << 10;
/// What a board needs for its copies of firmware and seed, in MiB.
const IMAGES_MIB: u32 = 6;

/// Asks for a guest that boots a disk image or an installer by UEFI. Paths start in the working directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImageGuestRequest {
    /// Its name.
    pub name: String,
    /// A file, an http(s) URL or a template's name. Without it the disk is empty.
    pub image: Option<String>,
    /// Instead of `image`: a template's name, which is never taken for a file.
    pub template: Option<String>,
    /// An installer, as a file or URL.
    pub iso: Option<String>,
    /// The checksum of whichever of the two is a URL: a SHA-256 or SHA-512 digest, or the URL of a checksum list.
    pub sha256: Option<String>,
    /// Take the files byte for byte, even if they seem to be compressed or truncated.
    #[serde(default)]
    pub raw: bool,
    /// Its memory in MiB. The default is 1 GiB.
    pub memory_mib: Option<u32>,
    /// The size of its disk in MiB. The default is the image's, or 16 GiB without one.
    pub size_mib: Option<u32>,
    /// Its vCPUs.
    pub vcpus: Option<u8>,
    /// Its priority.
    pub priority: Option<u8>,
    /// Its `protect`, as in `cluster.toml`.
    pub protect: Option<String>,
    /// Its failover delay and check.
    #[serde(default)]
    pub policy: Policy,
    /// The `address` of its NIC. The default is to ask the network's DHCP server.
    pub address: Option<String>,
    /// The board for the first copy of its volumes. The default has the most free memory.
    pub board: Option<String>,
    /// The copies of its volumes. The default is two where the cluster can.
    pub copies: Option<u8>,
    /// Firmware other than Debian's EDK2.
    pub firmware: Option<PathBuf>,
    /// The user that cloud-init creates.
    pub user: Option<String>,
    /// That user's public keys, as files or text.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
    /// The packages that cloud-init installs.
    #[serde(default)]
    pub packages: Vec<String>,
    /// Instead of keys and packages: cloud-init's whole user data.
    pub user_data: Option<PathBuf>,
    /// Add it to the configuration file. Otherwise `apply` leaves it alone.
    #[serde(default)]
    pub save: bool,
    /// Do not start it.
    #[serde(default)]
    pub stopped: bool,
    /// How long to wait until it runs. The default waits only a moment, for the cluster to choose a board.
    pub wait: Option<Wait>,
}

/// A request, and the cluster that it is for.
pub struct TableBuilder<'a> {
    pub request: &'a ImageGuestRequest,
    pub policy: &'a Policy,
    pub defaults: &'a Defaults<'a>,
}

impl TableBuilder<'_> {
    /// The table. Its paths start in the configuration's folder.
    pub fn build(&self) -> Result<Table> {
        let request = self.request;
        let memory_mib = request.memory_mib.unwrap_or(DEFAULT_FIRMWARE_MEMORY_MIB);
        let (mut guest, mut nic) = (Table::new(), Table::new());
        guest["name"] = value(&request.name);
        guest["memory"] = value(size_text(memory_mib));
        set(&mut guest, "vcpus", request.vcpus.map(i64::from));
        let needed = memory_mib.saturating_add(FLASH_MEMORY_MIB + IMAGES_MIB);
        // The size of an image is not known yet.
        let volume_mib = request.size_mib.unwrap_or(DEFAULT_EMPTY_MIB);
        let home = self.defaults.home(
            request.board.as_deref(),
            volume_mib,
            needed,
            !request.stopped,
        )?;
        guest["board"] = value(self.defaults.view.board_name(home));
        set(&mut guest, "priority", request.priority.map(i64::from));
        set(&mut guest, "protect", request.protect.as_ref());
        guest.extend(self.policy.table());
        set(&mut guest, "wanted", request.stopped.then_some("stopped"));
        self.set_path(&mut guest, "firmware", &request.firmware)?;
        set(&mut nic, "address", request.address.as_ref());
        // It is a new machine, with new ssh host keys, even if a deleted guest had its name.
        let uuid = Uuid::random().code(Code::Failed)?;
        guest["uuid"] = value(uuid.to_string());
        set(&mut nic, "mac", self.defaults.mac(&request.name)?);
        guest.extend(self.cloud()?.map(|it| ("cloud", it)));
        guest["nic"] = ArrayOfTables::from_iter([nic]).into();
        guest["disk"] = self.disk_tables()?.into();
        Ok(guest)
    }

    /// An image gets a seed only on request, since that makes cloud-init set up a used machine again.
    fn cloud(&self) -> Result<Option<Table>> {
        let (request, mut table) = (self.request, Table::new());
        // The keys go in as text, so that the configuration works on other machines.
        let mut keys = Vec::new();
        for entry in &request.ssh_keys {
            keys.extend(cloud::public_keys(entry, Path::new("")).code(Code::InvalidRequest)?);
        }
        let default_user = (!keys.is_empty()).then_some(cloud::DEFAULT_USER);
        set(&mut table, "user", request.user.as_deref().or(default_user));
        set(&mut table, "ssh_keys", list(&keys));
        set(&mut table, "packages", list(&request.packages));
        self.set_path(&mut table, "user_data", &request.user_data)?;
        Ok((!table.is_empty()).then_some(table))
    }

    fn disk_tables(&self) -> Result<ArrayOfTables> {
        let request = self.request;
        let (name, image, template) = (&request.name, &request.image, &request.template);
        let iso = &request.iso;
        let locations = image.iter().chain(iso);
        let urls = locations.filter(|it| ImageSource::is_url(it)).count();
        if urls != usize::from(request.sha256.is_some()) {
            return Err(Code::InvalidRequest.error(match urls {
                0 => "a checksum is only for a URL. Leave it out",
                1 => "a URL needs a checksum. Add --checksum with its digest, or the URL of a checksum list",
                _ => "only one of --image and --iso can be a URL. Download the other first",
            }));
        }
        let volume = self.defaults.volume(&format!("{name}-root"));
        let mut root = Table::from_iter([("name", "root".into()), ("volume", volume)]);
        match (image, template) {
            (Some(_), Some(_)) => {
                return Err(Code::InvalidRequest.error("give an image or a template, not both"));
            }
            (None, Some(name)) => root["template"] = value(name),
            (Some(name), None) if self.is_template(name) => root["template"] = value(name),
            (Some(location), None) => self.set_source(&mut root, "image", location)?,
            (None, None) if iso.is_some() => {}
            (None, None) => {
                return Err(Code::InvalidRequest.error("the guest needs an image or an ISO"));
            }
        }
        let is_empty = image.is_none() && template.is_none();
        let size_mib = request.size_mib.or(is_empty.then_some(DEFAULT_EMPTY_MIB));
        set(&mut root, "size", size_mib.map(size_text));
        set(&mut root, "thin", Some(true));
        set(&mut root, "copies", self.defaults.copies(request.copies));
        let mut tables = ArrayOfTables::from_iter([root]);
        if let Some(location) = iso {
            let mut table = Table::from_iter([("name", "iso")]);
            self.set_source(&mut table, "iso", location)?;
            tables.push(table);
        }
        Ok(tables)
    }

    /// A file counts before a template of the same name.
    fn is_template(&self, name: &str) -> bool {
        let label = VolumeName::new(name).filter(|_| !Path::new(name).is_file());
        label.is_some_and(|label| {
            self.defaults
                .disks
                .iter()
                .any(|it| it.1.template(&label).is_some())
        })
    }

    fn set_source(&self, table: &mut Table, key: &str, location: &str) -> Result<()> {
        if ImageSource::is_url(location) {
            table[key] = value(location);
            let checksum = self.request.sha256.as_deref();
            ImageSource::new(Path::new(location), checksum).code(Code::InvalidRequest)?;
            set(table, "checksum", checksum);
        } else {
            table[key] = value(path_text(self.defaults.client, Path::new(location))?);
        }
        set(table, "raw", self.request.raw.then_some(true));
        Ok(())
    }

    fn set_path(&self, table: &mut Table, key: &str, file: &Option<PathBuf>) -> Result<()> {
        if let Some(file) = file {
            table[key] = value(path_text(self.defaults.client, file)?);
        }
        Ok(())
    }
}

/// The value of a key that is left out if it lists nothing.
pub fn list(items: &[impl ToString]) -> Option<Array> {
    (!items.is_empty()).then(|| items.iter().map(ToString::to_string).collect())
}

pub(crate) fn size_text(mib: u32) -> String {
    match mib % 1024 {
        0 => format!("{}G", mib / 1024),
        _ => format!("{mib}M"),
    }
}
