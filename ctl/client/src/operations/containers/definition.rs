//! What defines a container guest: its settings disk, which is read back from the boards.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::Digest;
use cluster_proto::state::types::Definition;
use hearth_init_protocol::settings::{Settings, SuppliedFile};
use hearth_pack::FirmwareStore;
use hearth_pack::container::{ContainerPin, KnownContainer, read_supplied_file};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cluster::paths::path_text;
use crate::operations::firmware::download::download;
use crate::{Client, ClusterView, Code, Result};

/// Secret variables of a request. Their values are never printed or serialised, so a stored plan cannot have any.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, JsonSchema)]
pub struct SecretValues(pub BTreeMap<String, String>);

impl fmt::Debug for SecretValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Serialize for SecretValues {
    /// Writes null for each value. Reading that fails, which is better than a guest with empty passwords.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.keys().map(|name| (name, ())))
    }
}

/// Files that a container gets, by their paths in it. In JSON they are texts, which are read and never written.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[schemars(with = "BTreeMap<String, String>")]
pub struct SuppliedFiles(BTreeMap<String, (SuppliedFile, Option<PathBuf>)>);

impl SuppliedFiles {
    /// Adds the file `source` of this machine.
    ///
    /// # Errors
    /// It cannot be read, or is too large.
    pub fn read(&mut self, path: &str, source: &Path) -> Result<()> {
        let file = read_supplied_file(source).map_err(|why| Code::File.error(why))?;
        self.0
            .insert(without_needless_slashes(path), (file, Some(source.into())));
        Ok(())
    }

    /// Adds them to `settings`, and returns the sources of those that have one, as the configuration would name them.
    pub(crate) fn add_to(
        &self,
        client: &Client,
        settings: &mut Settings,
    ) -> Result<BTreeMap<String, String>> {
        let mut sources = BTreeMap::new();
        for (path, (file, source)) in &self.0 {
            settings.files.insert(path.clone(), file.clone());
            if let Some(source) = source {
                sources.insert(path.clone(), path_text(client, source)?);
            }
        }
        Ok(sources)
    }
}

/// A path in a container as its settings have it. An invalid one stays invalid.
pub(crate) fn without_needless_slashes(path: &str) -> String {
    let parts = path
        .split('/')
        .enumerate()
        .filter(|it| it.0 == 0 || !it.1.is_empty());
    Vec::from_iter(parts.map(|it| it.1)).join("/")
}

impl Serialize for SuppliedFiles {
    /// Like [`SecretValues`].
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.keys().map(|path| (path, ())))
    }
}

impl<'de> Deserialize<'de> for SuppliedFiles {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = BTreeMap::<String, String>::deserialize(deserializer)?.into_iter();
        let file = |(path, text): (String, String)| {
            (
                without_needless_slashes(&path),
                (SuppliedFile::new(text.as_bytes(), 0o644), None),
            )
        };
        Ok(Self(texts.map(file).collect()))
    }
}

/// A container's settings, without the values of its secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ContainerSettings {
    /// Its image, as that was named.
    pub image: String,
    /// The digest to which that is pinned.
    pub digest: String,
    /// The variables that are no secrets.
    pub env: BTreeMap<String, String>,
    /// The names of its secrets.
    pub secrets: Vec<String>,
    /// The paths that are kept besides the image's VOLUMEs.
    pub volumes: Vec<String>,
    /// What replaces the image's CMD.
    pub command: Option<Vec<String>>,
    /// What replaces its ENTRYPOINT.
    pub entrypoint: Option<Vec<String>>,
    /// What replaces its USER.
    pub user: Option<String>,
    /// The seconds from its stop signal to SIGKILL, unless that is the default.
    pub stop_timeout_s: Option<u32>,
    /// The volume with its data.
    pub volume: String,
    /// True if it runs Compose projects.
    #[serde(default)]
    pub compose: bool,
    /// The URL of the NAS's share at each of these paths.
    #[serde(default)]
    pub shares: BTreeMap<String, String>,
    /// The paths of the files that it is supplied with.
    #[serde(default)]
    pub files: Vec<String>,
}

impl From<&KnownContainer> for ContainerSettings {
    fn from(known: &KnownContainer) -> Self {
        let settings = known.settings.clone();
        Self {
            compose: settings.is_compose,
            shares: settings.shares,
            files: settings.files.into_keys().collect(),
            image: settings.reference,
            digest: settings.digest,
            env: settings.env,
            secrets: settings.secrets.0.into_keys().collect(),
            volumes: settings.volumes,
            command: settings.command,
            entrypoint: settings.entrypoint,
            user: settings.user,
            stop_timeout_s: settings
                .stop_timeout_ms
                .and_then(|it| (it / 1000).try_into().ok()),
            volume: known.pin.volume.clone().unwrap_or_default(),
        }
    }
}

/// Reads a guest's settings, with its secrets. Returns `None` if it has no such disk, or that holds something else.
pub(crate) fn settings_of(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Option<Settings>> {
    settings_in(client, view, view.state.definition(guest))
}

/// The same for a present or pending definition.
pub(crate) fn settings_in(
    client: &mut Client,
    view: &ClusterView,
    definition: &Definition,
) -> Result<Option<Settings>> {
    let Some(digest) = definition.container_settings() else {
        return Ok(None);
    };
    match FirmwareStore::beside(&client.config().path)
        .container_settings(&Digest(*digest).to_string())
    {
        None => Ok(Settings::from_disk(&download(client, view, digest)?)),
        stored => Ok(stored),
    }
}

/// The same with the guest's pin.
pub(crate) fn known(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    definition: &Definition,
) -> Result<Option<KnownContainer>> {
    Ok(settings_in(client, view, definition)?.and_then(|settings| {
        Some(KnownContainer {
            guest: view.guest_name(guest),
            pin: ContainerPin::of(&view.state, guest, definition, &settings)?,
            settings,
        })
    }))
}
