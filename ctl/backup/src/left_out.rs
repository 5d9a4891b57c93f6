//! Finds the volumes that a backup of the whole site does not hold.

use std::collections::BTreeMap;

use cluster_proto::state::types::VolumeKind;
use hearth_client::toolkit::volumes::disks;
use hearth_client::{Client, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A volume that is in no guest's backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LeftOutVolume {
    /// Its name.
    pub volume: String,
    /// The guest that writes to it, such as a group's member. `None` if no guest has it.
    pub guest: Option<String>,
}

/// The volumes that guests other than `backed_up` write to, and those without a guest on the boards that answer.
pub(super) fn find(client: &mut Client, backed_up: &[String]) -> Result<Vec<LeftOutVolume>> {
    let view = client.view()?;
    let disks = disks(client, &view, &[])?;
    let on_disks = disks.iter().flat_map(|it| &it.1.volumes);
    let mut guests = BTreeMap::from_iter(on_disks.map(|it| (it.name.as_str(), None)));
    let state = &view.state;
    for volume in state
        .all_volumes()
        .filter(|it| it.kind != VolumeKind::Ephemeral)
    {
        let (name, guest) = (volume.name.as_str(), view.guest_name(volume.guest));
        match backed_up.contains(&guest) || volume.read_only {
            true => guests.remove(name),
            false => guests.insert(name, Some(guest)),
        };
    }
    let left_out = guests.into_iter().map(|(volume, guest)| LeftOutVolume {
        volume: volume.into(),
        guest,
    });
    Ok(left_out.collect())
}
