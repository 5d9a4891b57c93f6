//! What a container guest keeps, so that neither a moved tag, a newer tool, a new name nor a further board changes it.

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::Digest;
use cluster_proto::state::types::Definition;
use hearth_init_protocol::settings::Settings;
use serde::{Deserialize, Serialize};

use crate::config::full_state::FullClusterState;

/// A container guest's entry in `cluster.lock`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ContainerPin {
    /// The image as the configuration names it.
    pub image: String,
    /// The digest that this stands for.
    pub digest: String,
    /// The SHA-256 of its settings disk. The salt is only on that disk, so the lock does not help to guess a secret.
    pub settings: String,
    /// Its data volume.
    pub volume: Option<String>,
    /// The volume with its image.
    pub image_volume: Option<String>,
    /// How many copies these have.
    pub copies: Option<u8>,
    /// What it boots; `None` for this tool's kernel and initrd.
    #[serde(flatten)]
    pub runtime: Option<RuntimePin>,
}

/// What a container guest boots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimePin {
    /// The SHA-256 of its kernel.
    pub kernel: String,
    /// The SHA-256 of its initrd.
    pub initrd: String,
    /// The kernel's command line.
    pub command_line: String,
}

/// A container guest as a command knows it. When its table is read, this counts instead of the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct KnownContainer {
    /// The name of the guest, or of a group's template.
    pub guest: String,
    /// What its table leaves open.
    pub pin: ContainerPin,
    /// Supplies the secrets and the salt.
    pub settings: Settings,
}

impl ContainerPin {
    /// The pin of a guest with this definition and these settings; `None` if its disks are not those that `container`
    /// expands into.
    pub fn of(
        state: &FullClusterState,
        guest: GuestId,
        definition: &Definition,
        settings: &Settings,
    ) -> Option<Self> {
        let [data, image, _, ..] = &definition.volumes[..] else {
            return None;
        };
        Some(Self {
            image: settings.reference.clone(),
            digest: settings.digest.clone(),
            settings: Digest(*definition.container_settings()?).to_string(),
            volume: Some(data.name.to_string()),
            image_volume: Some(image.name.to_string()),
            copies: Some(state.volume_rules(guest, definition)?.copies),
            runtime: Some(RuntimePin {
                kernel: Digest(definition.kernel).to_string(),
                initrd: Digest(definition.initrd).to_string(),
                command_line: definition.command_line.to_string(),
            }),
        })
    }
}
