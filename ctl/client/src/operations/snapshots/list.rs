//! Lists a guest's snapshots.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::copies::GuestVolumes;
use crate::operations::volumes::SnapshotInfo;
use crate::{Client, Result, VolumeSize};

/// The snapshots of a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotList {
    /// The guest's name.
    pub guest: String,
    /// Its snapshots, oldest first.
    pub snapshots: Vec<GuestSnapshot>,
    /// The boards that should have a copy, and do not answer.
    pub unreachable: Vec<String>,
}

/// A snapshot of a guest's volumes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GuestSnapshot {
    /// Its name.
    pub name: String,
    /// Its ID, which never names other contents.
    #[serde(with = "crate::base::ids::hex")]
    #[schemars(with = "String")]
    pub id: u64,
    /// When it was taken, in seconds since 1970.
    pub time: u64,
    /// The volumes that have it, with the sizes that they had then.
    pub volumes: Vec<VolumeSize>,
    /// The boards that have all of it.
    pub boards: Vec<String>,
}

impl GuestSnapshot {
    pub(super) fn of(guest: &GuestVolumes, snapshot: &SnapshotInfo) -> Self {
        let sized = |name| {
            let found = guest
                .disks
                .iter()
                .find_map(|it| it.1.volume(name)?.snapshot(snapshot.id))?;
            Some(VolumeSize::new(name, Some(found.bytes)))
        };
        Self {
            name: snapshot.name.clone(),
            id: snapshot.id,
            time: snapshot.time,
            volumes: guest.volumes.iter().filter_map(sized).collect(),
            boards: guest.board_list(guest.holders(snapshot.id)),
        }
    }

    /// The snapshots of all copies that answer, oldest first.
    pub(super) fn all(guest: &GuestVolumes) -> Vec<Self> {
        let mut all: Vec<_> = guest.snapshots().collect();
        all.sort_by_key(|it| (it.time, &it.name, it.id));
        all.dedup_by_key(|it| it.id);
        all.into_iter().map(|it| Self::of(guest, it)).collect()
    }
}

/// Lists the snapshots of a guest.
///
/// # Errors
/// There is no such guest, or no board answers.
pub fn list(client: &mut Client, guest: &str) -> Result<SnapshotList> {
    let guest = GuestVolumes::query(client, guest)?;
    Ok(SnapshotList {
        snapshots: GuestSnapshot::all(&guest),
        unreachable: guest.board_list(guest.silent()),
        guest: guest.name,
    })
}
