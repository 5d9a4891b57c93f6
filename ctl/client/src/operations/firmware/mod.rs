//! The firmware and the seed of a guest that starts by UEFI. Neither has a file that the configuration names, so they
//! are read back from the boards: to save the guest, to find its user, and to keep its [`pins`].

pub mod download;
pub mod pins;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Definition, Digest, MachineOptions, SEED_SERIAL, Volume};
use hearth_pack::{FoundImage, cloud};

use crate::{Client, ClusterView, Result};
use download::download;

/// What messages call firmware that has no file.
const FIRMWARE_NAME: &str = "firmware";

/// What a guest with firmware starts from, apart from its configured disks.
#[derive(Clone, Debug, PartialEq)]
pub struct BootImages {
    pub machine: MachineOptions,
    pub firmware: Vec<u8>,
    /// Empty if it has none.
    pub seed: Vec<u8>,
}

impl BootImages {
    /// Reads them from the boards. Returns `None` for a guest with a kernel.
    pub fn download(client: &mut Client, view: &ClusterView, id: GuestId) -> Result<Option<Self>> {
        let mut images = digests(view.state.definition(id))
            .into_iter()
            .map(|it| download(client, view, &it));
        let Some(firmware) = images.next().transpose()? else {
            return Ok(None);
        };
        let seed = images.next().transpose()?.unwrap_or_default();
        Ok(Some(Self {
            machine: view.state.machine_options(id),
            firmware,
            seed,
        }))
    }

    /// The firmware, and then the seed if there is one.
    pub fn images(&self) -> Vec<FoundImage> {
        let all = [
            (FIRMWARE_NAME, &self.firmware),
            (cloud::SEED_NAME, &self.seed),
        ]
        .into_iter();
        all.filter(|it| !it.1.is_empty())
            .map(|(name, bytes)| FoundImage::made(name, bytes.clone()))
            .collect()
    }

    /// The parts in which a guest differs from these.
    pub fn differences(&self, definition: &Definition) -> Vec<String> {
        let pairs = self.images().into_iter().zip(digests(definition));
        let images = pairs
            .filter(|(own, other)| own.image.digest.0 != *other)
            .map(|it| it.0.path.display().to_string());
        images
            .chain((self.machine.uuid != definition.machine.uuid).then(|| "UUID".into()))
            .collect()
    }
}

/// Whether a disk of a definition is cloud-init's seed.
pub fn is_seed(definition: &Definition, volume: &Volume) -> bool {
    !volume.is_stored() && volume.name == SEED_SERIAL && definition.machine.has_firmware()
}

/// The digest of a definition's seed.
pub fn seed_of(definition: &Definition) -> Option<Digest> {
    let mut volumes = definition.volumes.iter();
    Some(volumes.find(|it| is_seed(definition, it))?.image)
}

/// The digests of a definition's firmware and then its seed, as far as it has them.
fn digests(definition: &Definition) -> Vec<Digest> {
    let firmware = definition
        .machine
        .has_firmware()
        .then_some(definition.kernel);
    firmware.into_iter().chain(seed_of(definition)).collect()
}

/// The user that a guest's `[guest.cloud]` names or implies. It comes from the seed, so the guest need be in no file.
///
/// # Errors
/// There is no such guest, or no board supplies its seed.
pub fn login_user(client: &mut Client, guest: &str) -> Result<Option<String>> {
    let view = client.view()?;
    let seed = seed_of(view.state.definition(view.guest_named(guest)?))
        .map(|it| download(client, &view, &it));
    Ok(seed.transpose()?.and_then(cloud::user_of))
}
