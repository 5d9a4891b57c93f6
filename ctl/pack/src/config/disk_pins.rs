//! What an existing guest keeps of its disks where its table leaves that open.
//!
//! Defaults are for new guests. `cluster.lock` has a [`DiskPin`] for every other guest, so that neither a further board
//! nor a newer tool changes its disks.

use std::collections::BTreeMap;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Definition, VolumeKind};
use serde::{Deserialize, Serialize};

use crate::config::full_state::FullClusterState;

/// The pins by the name of their guest, or of a group's template.
pub type DiskPins = BTreeMap<String, DiskPin>;

/// A guest's entry under `[disks]` in `cluster.lock`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPin {
    /// How many copies its volumes have; `None` if it has no volume.
    pub copies: Option<u8>,
    /// True if an operator has chosen to keep a single copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub chosen: bool,
    /// The serials of its writable ephemeral disks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ephemeral: Vec<String>,
}

impl DiskPin {
    /// The pin of a guest; `None` if it has no disk that needs one. A pending change counts after the present guest.
    pub fn of(state: &FullClusterState, guest: GuestId) -> Option<Self> {
        let versions = || state.definitions_of(guest);
        let copies = versions().find_map(|it| Some(state.volume_rules(guest, it)?.copies));
        let mut ephemeral = Vec::from_iter(versions().flat_map(ephemeral_disks));
        ephemeral.sort();
        ephemeral.dedup();
        let pin = Self {
            copies,
            chosen: copies == Some(1) && versions().any(Definition::is_single_copy_chosen),
            ephemeral,
        };
        (pin != Self::default()).then_some(pin)
    }
}

/// The serials of the disks that forget what a guest writes to them.
pub fn ephemeral_disks(definition: &Definition) -> Vec<String> {
    let disks = definition.volumes_of_kind(VolumeKind::Ephemeral);
    disks
        .filter(|it| !it.read_only)
        .map(|it| it.name.to_string())
        .collect()
}

/// What the lock knows of a guest's disks.
#[derive(Clone, Debug)]
pub enum PinnedDisks {
    /// The lock is missing, or from a release that recorded no disks. So the guest may exist with that release's
    /// defaults, until the cluster is asked.
    Unrecorded,
    /// The guest's pin, which is empty for a new guest.
    Recorded(DiskPin),
}

impl PinnedDisks {
    /// The guest's pin, if the lock records pins.
    pub fn pin(&self) -> Option<&DiskPin> {
        match self {
            Self::Unrecorded => None,
            Self::Recorded(pin) => Some(pin),
        }
    }
}
