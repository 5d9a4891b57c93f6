//! What defines a container guest: its settings disk, which is read back from the boards.

use std::collections::BTreeMap;
use std::fmt;

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::Digest;
use hearth_init_protocol::settings::Settings;
use hearth_pack::FirmwareStore;
use hearth_pack::container::{ContainerPin, KnownContainer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

use crate::operations::firmware::download::download;
use crate::{Client, ClusterView, Result};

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

/// A container's settings, without the values of its secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
}

impl From<&KnownContainer> for ContainerSettings {
    fn from(known: &KnownContainer) -> Self {
        let settings = known.settings.clone();
        Self {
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
    let Some(digest) = view.state.container_settings(guest) else {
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
) -> Result<Option<KnownContainer>> {
    Ok(settings_of(client, view, guest)?.and_then(|settings| {
        Some(KnownContainer {
            guest: view.guest_name(guest),
            pin: ContainerPin::of(&view.state, guest, &settings)?,
            settings,
        })
    }))
}
