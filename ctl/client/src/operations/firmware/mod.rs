//! The firmware and the seed of a guest that starts by UEFI. Neither has a file that the configuration names, so they
//! are read back from the boards: to save the guest, to find its user, and to keep its [`pins`].

pub mod download;
pub mod pins;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Digest, MachineOptions, SEED_SERIAL, Volume, VolumeKind};
use hearth_pack::{FoundImage, FullClusterState, cloud};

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
        let mut images = digests(&view.state, id)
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
    pub fn differences(&self, state: &FullClusterState, id: GuestId) -> Vec<String> {
        let pairs = self.images().into_iter().zip(digests(state, id));
        let images = pairs
            .filter(|(own, other)| own.image.digest.0 != *other)
            .map(|it| it.0.path.display().to_string());
        images
            .chain((self.machine.uuid != state.machine_options(id).uuid).then(|| "UUID".into()))
            .collect()
    }
}

/// Whether a disk is cloud-init's seed.
pub fn is_seed(state: &FullClusterState, volume: &Volume) -> bool {
    volume.kind == VolumeKind::Ephemeral
        && volume.name == SEED_SERIAL
        && state.machine_options(volume.guest).has_firmware()
}

/// The digest of a guest's seed.
pub fn seed_of(state: &FullClusterState, id: GuestId) -> Option<Digest> {
    Some(state.volumes_of(id).find(|it| is_seed(state, it))?.image)
}

/// The digests of a guest's firmware and then its seed, as far as it has them.
fn digests(state: &FullClusterState, id: GuestId) -> Vec<Digest> {
    let guest = state
        .guest(id)
        .filter(|_| state.machine_options(id).has_firmware());
    guest
        .map(|it| it.spec.kernel)
        .into_iter()
        .chain(seed_of(state, id))
        .collect()
}

/// The user that a guest's `[guest.cloud]` names or implies. It comes from the seed, so the guest need be in no file.
///
/// # Errors
/// There is no such guest, or no board supplies its seed.
pub fn login_user(client: &mut Client, guest: &str) -> Result<Option<String>> {
    let view = client.view()?;
    let seed =
        seed_of(&view.state, view.guest_named(guest)?).map(|it| download(client, &view, &it));
    Ok(seed.transpose()?.and_then(cloud::user_of))
}
