//! What a controller knows of a cluster. The parts that serialise change only when something has happened, so that
//! they can be stored elsewhere without a write at every poll.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::limits::REPLICAS;
use cluster_proto::state::types::SitePlacements;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::{BoardState, GuestState, ManagerId};
use crate::operations::services::ServiceState;

/// A cluster that has a leader, at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SiteReport {
    /// The cluster's name.
    pub cluster: String,
    /// What is wrong, the gravest first. It is empty if the cluster is well.
    pub troubles: Vec<String>,
    /// Its boards, without witnesses.
    pub boards: Vec<BoardReport>,
    /// All its guests, by name.
    pub guests: BTreeMap<String, ObservedGuest>,
    /// All its services, by name.
    pub services: BTreeMap<String, ObservedService>,
    /// The names of the volumes that no guest has.
    pub unused_volumes: BTreeSet<String>,
    /// The newest orders that it has had.
    pub placements: SitePlacements,
}

/// A board, and what it has left.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BoardReport {
    /// Its name.
    pub name: String,
    /// Whether it is a member of the cluster now.
    pub state: BoardState,
    /// Whether it takes no guests, because it is drained.
    pub drained: bool,
    /// The memory that it has for guests, in MiB.
    #[serde(rename = "memoryMiB")]
    pub memory_mib: u32,
    /// The part of that memory which is free, in MiB.
    #[serde(rename = "freeMemoryMiB")]
    pub free_memory_mib: u32,
    /// The free space of its disk in MiB, rounded down to a hundredth of the disk; absent if it has none.
    #[serde(rename = "freeStorageMiB", skip_serializing_if = "Option::is_none")]
    pub free_storage_mib: Option<u32>,
    /// How many more guests it can run.
    pub free_guest_slots: u32,
}

/// A guest of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedGuest {
    /// Who manages it.
    pub manager: ManagerId,
    /// True if the cluster is stopping it.
    pub is_stopping: bool,
    /// True if it cannot start, because a power cut has lost an image.
    pub lacks_image: bool,
    /// Its volumes.
    pub volumes: Vec<VolumeCopies>,
    /// How it is doing.
    pub report: GuestReport,
}

/// How a guest is doing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GuestReport {
    /// Its phase and desired state in one word.
    pub state: GuestState,
    /// Whether it runs, shows signs of life, and passes the health checks of its services.
    pub up: bool,
    /// Its ownership epoch, which rises whenever it starts or changes boards.
    pub epoch: u64,
    /// Its board, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub board: Option<String>,
    /// Its configured and learned IP addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The moment that its last good backup holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub last_backup: Option<String>,
    /// The short answer of `hearth why`.
    pub why: String,
}

/// A volume, and where its copies are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeCopies {
    /// The volume's name.
    pub name: String,
    /// The boards that have it.
    #[schemars(length(max = REPLICAS))]
    pub boards: Vec<String>,
}

/// A service of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedService {
    /// Who manages it.
    pub manager: ManagerId,
    /// The names of its back ends.
    pub backends: BTreeSet<String>,
    /// How it is doing.
    pub report: ServiceReport,
}

/// How a service is doing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceReport {
    /// Whether clients can use it.
    pub state: ServiceState,
    /// The board that announces its address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub board: Option<String>,
    /// What is wrong with it, or how many back ends serve.
    pub why: String,
}

/// Names one backup of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupReference {
    /// The name of the cluster that has made it.
    pub cluster: String,
    /// Its number.
    pub number: u32,
    /// The ID of restic's snapshot. Two clusters of one name could have the same number.
    pub id: String,
}
