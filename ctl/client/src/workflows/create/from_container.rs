//! Creates a guest from a container image.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hearth_init_protocol::project::Order;
use hearth_init_protocol::settings::{Secrets, Settings};
use hearth_pack::container::{
    COMPOSE_DEFAULTS_MIB, ContainerPin, DEFAULT_DATA_MIB, DEFAULT_MEMORY_MIB, ENGINE_ARCHIVE,
    KnownContainer,
};
use hearth_pack::oci::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::{Array, ArrayOfTables, InlineTable, Table, Value, value};

use super::defaults::Defaults;
use super::from_image::{CreatedFromImage, Prepared, wait_for_boards};
use super::image_table::{list, size_text};
use crate::cluster::paths::path_text;
use crate::operations::containers::{SecretValues, SuppliedFiles, templates};
use crate::operations::load::without_lines;
use crate::operations::policy::{Policy, set};
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::workflows::compose::configured::folder_text;
use crate::workflows::compose::{ComposeProject, order};
use crate::{Client, Code, Planned, Result, Text, Wait, WithCode as _};

/// What a board needs for its copies of the kernel and the initrd, in MiB.
const RUNTIME_MIB: u32 = 46;

/// Asks for a guest that runs a container image. Paths start in the working directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ContainerGuestRequest {
    /// Its name.
    pub name: String,
    /// An image in a registry, or the path of an OCI archive or of a file from `docker save`.
    pub image: String,
    /// The digest of that image. A plan sets it, so that its execution ignores a tag that has moved since.
    pub digest: Option<String>,
    /// Its memory in MiB. The default is 256.
    pub memory_mib: Option<u32>,
    /// Its vCPUs.
    pub vcpus: Option<u8>,
    /// The size of its thin data volume in MiB. The default is 4 GiB.
    pub size_mib: Option<u32>,
    /// The copies of its volumes. The default is two where the cluster can.
    pub copies: Option<u8>,
    /// The board for the first copy. The default has the most free memory.
    pub board: Option<String>,
    /// Its priority.
    pub priority: Option<u8>,
    /// Its `protect`, as in `cluster.toml`.
    pub protect: Option<String>,
    /// The `address` of its NIC. The default is to ask the network's DHCP server.
    pub address: Option<String>,
    /// The router that goes with that address. The default is the cluster's.
    pub gateway: Option<String>,
    /// The name servers that go with it. The default is the cluster's.
    #[serde(default)]
    pub dns: Vec<String>,
    /// Makes its NIC an access port of this VLAN.
    pub vlan: Option<u16>,
    /// Variables that anybody may see.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// A file with secret variables.
    pub env_file: Option<PathBuf>,
    /// Instead of that file: the secret variables themselves.
    #[serde(default)]
    pub secrets: SecretValues,
    /// Paths that are kept besides the image's VOLUMEs.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// The URL of a NAS's share for each path at which one is mounted.
    #[serde(default)]
    pub shares: BTreeMap<String, String>,
    /// Files that it gets before it starts.
    #[serde(default)]
    pub files: SuppliedFiles,
    /// Makes it a Compose guest, which starts these projects. An empty `image` then stands for this tool's engine, and
    /// the defaults are 1 GiB of memory and a volume of 16 GiB.
    pub compose: Option<Vec<ComposeProject>>,
    /// Replaces the image's CMD.
    pub command: Option<Vec<String>>,
    /// Replaces its ENTRYPOINT, and then its CMD does not apply.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces its USER.
    pub user: Option<String>,
    /// The seconds from its stop signal to SIGKILL. The default is 10.
    pub stop_timeout_s: Option<u32>,
    /// A kernel other than this tool's.
    pub kernel: Option<PathBuf>,
    /// An initrd other than this tool's, which has the init and that kernel's modules.
    pub initrd: Option<PathBuf>,
    /// Its failover delay and check. The default check is the image's HEALTHCHECK.
    #[serde(default)]
    pub policy: Policy,
    /// Add it to the configuration file. Otherwise `apply` leaves it alone.
    #[serde(default)]
    pub save: bool,
    /// Do not start it.
    #[serde(default)]
    pub stopped: bool,
    /// How long to wait until it runs. The default waits only a moment, for the cluster to choose a board.
    pub wait: Option<Wait>,
    /// The name of its data volume, which must be new.
    #[serde(skip)]
    pub(crate) data_volume: Option<String>,
}

/// Plans a guest from a container image. That resolves the image's digest, and fetches none of its layers.
///
/// # Errors
/// The image is not found or not for arm64, a name is taken, or the boards lack memory, pools or the release for it.
pub fn plan_from_container(
    client: &mut Client,
    request: &ContainerGuestRequest,
) -> Result<Planned<ContainerGuestRequest>> {
    wait_for_boards(client)?;
    executor::plan(client, request.clone())
}

impl_plan!(Planned<ContainerGuestRequest> => CreatedFromImage);

impl Request for ContainerGuestRequest {
    /// The guest, and the digest of its image.
    type Found = (Prepared, String);
    type Output = CreatedFromImage;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        if self.env_file.is_some() && !self.secrets.0.is_empty() {
            return Err(refusal(
                Code::InvalidRequest,
                "give either an environment file or secrets, not both",
            ));
        }
        if self.stopped && self.projects().next().is_some() {
            let why = "only a running guest can take a project: do not create it stopped, or shut it down afterwards";
            return Err(refusal(Code::InvalidRequest, why));
        }
        let (known, file_sources) = self.resolve(client)?;
        let build = |defaults: &Defaults<'_>, policy: &Policy| {
            self.table(defaults, policy, &known.settings, &file_sources)
        };
        let prepared = Prepared::new(
            client,
            &self.name,
            &self.policy,
            self.save,
            Some(&known),
            build,
        );
        // With `save`, a mistake may be in a line of the configuration file.
        let prepared = prepared.map_err(|error| {
            if self.save {
                error
            } else {
                without_lines(error)
            }
        })?;
        let mut effects = prepared.effects();
        effects.steps.extend(self.remarks(client, &known));
        Ok((effects, (prepared, known.pin.digest)))
    }

    fn pin(&mut self, _: &Client, (_, digest): &Self::Found) {
        self.digest = Some(digest.clone());
    }

    fn run(
        &self,
        client: &mut Client,
        (prepared, _): Self::Found,
        _: &Effects,
    ) -> Result<CreatedFromImage> {
        let created = prepared.run(client, self.wait)?;
        let guest = &self.name;
        for project in self.projects() {
            let name = project.name();
            let sent = order::wait_for_engine(client, guest).and_then(|_| {
                client.step(format!("sending {name} to {guest}"));
                order::run(client, guest, &Order::Up(project.bundle.clone()))
            });
            sent.map_err(|error| {
                let up = match project.folder.as_ref().map(|it| it.display()) {
                    Some(folder) => advice!("hearth compose {guest} up {folder}"),
                    None => advice!("hearth compose {guest} up FOLDER"),
                };
                error.map_message(|why| {
                    text!("guest {guest} is created, but {name} has not started: {why}\n{up} sends it again")
                })
            })?;
        }
        Ok(created)
    }
}

impl ContainerGuestRequest {
    /// A request with all defaults.
    pub fn new(name: impl Into<String>, image: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            image: image.into(),
            ..Self::default()
        }
    }

    fn projects(&self) -> impl Iterator<Item = &ComposeProject> {
        self.compose.iter().flatten()
    }

    /// What those who know Docker would not expect.
    fn remarks(&self, client: &Client, known: &KnownContainer) -> Vec<Text> {
        let name = &self.name;
        if self.compose.is_some() {
            let starts = self
                .projects()
                .map(|it| text!("it starts the project {}", it.name()));
            let ports = "the ports that its projects publish are open to the network, at the guest's own address";
            return starts.chain([ports.into()]).collect();
        }
        let mut remarks =
            vec!["all of its ports are open to the network, at the guest's own address".into()];
        // Pulling the image reports whatever keeps this from being known.
        let image_volumes = templates::volumes_of(client, &known.pin.image, &known.pin.digest);
        if self.volumes.is_empty() && image_volumes.is_ok_and(|it| it.is_empty()) {
            remarks.push(text!(
                "warning: its image has no VOLUME, so an update would keep none of its files. Name the paths of its \
                 data with --volume, or later with `hearth guest set {name} --volume PATH`"
            ));
        }
        remarks
    }

    /// Also returns the sources of its supplied files.
    fn resolve(&self, client: &Client) -> Result<(KnownContainer, BTreeMap<String, String>)> {
        let mut pin = ContainerPin::default();
        pin.image = match self.compose.is_some() && self.image.is_empty() {
            true => ENGINE_ARCHIVE.into(),
            false => templates::reference_text(client, &self.image)?,
        };
        pin.digest = match &self.digest {
            Some(digest) => digest
                .parse::<Digest>()
                .code(Code::InvalidRequest)?
                .to_string(),
            None => templates::resolve(client, &pin.image)?,
        };
        let mut settings = Settings {
            reference: pin.image.clone(),
            entrypoint: self.entrypoint.clone(),
            command: self.command.clone(),
            user: self.user.clone(),
            env: self.env.clone(),
            secrets: Secrets(self.secrets.0.clone()),
            volumes: self.volumes.clone(),
            stop_timeout_ms: self.stop_timeout_s.map(|it| u64::from(it) * 1000),
            is_compose: self.compose.is_some(),
            shares: self.shares.clone(),
            ..Settings::default()
        };
        let file_sources = self.files.add_to(client, &mut settings)?;
        let known = KnownContainer {
            guest: self.name.clone(),
            pin,
            settings,
        };
        Ok((known, file_sources))
    }

    /// The guest's table. Its paths start in the configuration's folder.
    fn table(
        &self,
        defaults: &Defaults<'_>,
        policy: &Policy,
        settings: &Settings,
        file_sources: &BTreeMap<String, String>,
    ) -> Result<Table> {
        let usual_mib = match self.compose {
            Some(_) => COMPOSE_DEFAULTS_MIB,
            None => (DEFAULT_MEMORY_MIB, DEFAULT_DATA_MIB),
        };
        let path = |file: &Option<PathBuf>| {
            file.as_ref()
                .map(|it| path_text(defaults.client, it))
                .transpose()
        };
        let (state, memory_mib) = (&defaults.view.state, self.memory_mib.unwrap_or(usual_mib.0));
        let is_first = !state.guests().any(|it| state.is_container(it.0));
        let needed = memory_mib.saturating_add(if is_first { RUNTIME_MIB } else { 0 });
        let volume_mib = self.size_mib.unwrap_or(usual_mib.1);
        let home = defaults.home(self.board.as_deref(), volume_mib, needed, !self.stopped)?;

        let mut guest = Table::from_iter([
            ("name", self.name.clone()),
            ("memory", size_text(memory_mib)),
        ]);
        set(&mut guest, "vcpus", self.vcpus.map(i64::from));
        guest["board"] = value(defaults.view.board_name(home));
        set(&mut guest, "priority", self.priority.map(i64::from));
        set(&mut guest, "protect", self.protect.as_ref());
        guest.extend(policy.table());
        // That leaves out "none", which is not a container's default.
        set(&mut guest, "check", policy.check.as_ref());
        set(&mut guest, "wanted", self.stopped.then_some("stopped"));
        set(&mut guest, "kernel", path(&self.kernel)?);
        set(&mut guest, "initrd", path(&self.initrd)?);

        let mut container = settings_keys(settings, file_sources);
        if self.compose.is_some() {
            let folders = self.projects().filter_map(|it| it.folder.as_ref());
            let folders = folders.map(|it| folder_text(defaults.client, it));
            container["compose"] = value(folders.collect::<Result<Array>>()?);
        }
        set(&mut container, "env_file", path(&self.env_file)?);
        container["volume"] = value(
            self.data_volume
                .clone()
                .unwrap_or_else(|| defaults.volume(&format!("{}-data", self.name))),
        );
        container["size"] = value(size_text(volume_mib));
        set(&mut container, "copies", defaults.copies(self.copies));
        guest["container"] = container.into();

        let mut nic = Table::new();
        set(&mut nic, "mac", defaults.mac(&self.name)?);
        set(&mut nic, "address", self.address.as_ref());
        set(&mut nic, "gateway", self.gateway.as_ref());
        set(&mut nic, "dns", list(&self.dns));
        set(&mut nic, "vlan", self.vlan.map(i64::from));
        guest["nic"] = ArrayOfTables::from_iter([nic]).into();
        Ok(guest)
    }
}

/// The keys of `[guest.container]` for these settings. Secrets are only named, and so are files without a source.
pub(crate) fn settings_keys(settings: &Settings, file_sources: &BTreeMap<String, String>) -> Table {
    let mut keys = Table::new();
    let is_usual_engine = settings.is_compose && settings.reference == ENGINE_ARCHIVE;
    set(
        &mut keys,
        "image",
        (!is_usual_engine).then_some(&settings.reference),
    );
    set(&mut keys, "compose", settings.is_compose.then(Array::new));
    let source = |path: &String| file_sources.get(path).map_or(true.into(), Value::from);
    for (key, table) in [
        ("env", InlineTable::from_iter(&settings.env)),
        ("shares", InlineTable::from_iter(&settings.shares)),
        (
            "files",
            settings.files.keys().map(|it| (it, source(it))).collect(),
        ),
    ] {
        set(&mut keys, key, Some(table).filter(|it| !it.is_empty()));
    }
    set(
        &mut keys,
        "secrets",
        list(&Vec::from_iter(settings.secrets.0.keys())),
    );
    set(&mut keys, "volumes", list(&settings.volumes));
    set(
        &mut keys,
        "entrypoint",
        settings.entrypoint.as_ref().map(Array::from_iter),
    );
    set(
        &mut keys,
        "command",
        settings.command.as_ref().map(Array::from_iter),
    );
    set(&mut keys, "user", settings.user.as_ref());
    set(
        &mut keys,
        "stop_timeout",
        settings.stop_timeout_ms.map(|it| format!("{}s", it / 1000)),
    );
    keys
}
