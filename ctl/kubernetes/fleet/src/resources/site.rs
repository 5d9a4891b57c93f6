//! `Site`: a Hearth cluster.

use std::collections::{BTreeMap, BTreeSet};

use hearth_client::ids::ManagerId;
use hearth_client::managed::BoardReport;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, ConditionStatus, Object, READY, condition};

/// A Hearth cluster. It is the only one in its namespace, and guests choose it by its name or its labels.
pub type Site = Object<SiteSpec, SiteStatus>;

/// What the placer has to know about a site beyond its labels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SiteSpec {
    /// It gets no new guests, and neither a new guest nor a rollout waits for it. Its guests stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cordoned: bool,
    /// You know that its boards are off for good. Guests without volumes go to other sites, and no deletion waits for
    /// it. If it does still run, those guests run twice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

/// What the site's operator reports.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteStatus {
    /// Ready is True if the cluster is well, False if it has troubles, and Unknown if it is out of reach.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The cluster's name in its cluster.toml.
    pub cluster: String,
    /// How many of its boards are in, such as 2/3.
    pub boards_in: String,
    /// The free memory of the boards that take guests, in MiB.
    #[serde(rename = "freeMemoryMiB")]
    pub free_memory_mib: u32,
    /// The number of its guests, whoever manages them.
    pub guest_count: u32,
    /// Its boards.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub boards: Vec<BoardReport>,
    /// Its guests, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub guests: BTreeMap<String, SiteGuest>,
    /// The volumes that no guest has. A new guest that names one comes here.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub unused_volumes: BTreeSet<String>,
    /// The orders that it has had and that this API server does not know, by the name of their placement.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub remembered: BTreeMap<String, Remembered>,
    /// The move counts with which guests have last run here, also those that have left. The cluster keeps only a hash
    /// of each name, so that is the key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub moves: BTreeMap<String, u32>,
    /// The highest placement generation that it has seen.
    pub generation: u32,
    /// The session of the operator that has written this. Its Lease has the same for as long as this is current.
    pub session: String,
    /// The markers of the latest sessions. If the cluster has another, this API server has missed a session.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub markers: Vec<u32>,
    /// Orders with lower generations are refused unless they are completed, since they may be from before a restore.
    pub void_below: u32,
}

impl SiteStatus {
    /// The key in [`Self::moves`] for that key of the cluster's records.
    pub(crate) fn moves_key(key: u64) -> String {
        format!("{key:016x}")
    }

    /// The keys of the move counts that `earlier` lacks. A count of 1 is left out, since it outdates no copy.
    pub(crate) fn new_moves(&self, earlier: Option<&Self>) -> impl Iterator<Item = &String> {
        let raised = self.moves.iter().filter(|it| *it.1 > 1);
        let new = raised
            .filter(move |(key, count)| earlier.and_then(|it| it.moves.get(*key)) != Some(*count));
        new.map(|it| it.0)
    }

    /// True unless it says that the cluster is out of reach, or says nothing.
    pub fn is_known(&self) -> bool {
        condition(&self.conditions, READY).is_some_and(|it| it.status != ConditionStatus::Unknown)
    }
}

/// The condition of a site whose Lease nobody renews.
pub fn no_operator() -> Condition {
    let message = "no operator renews the site's Lease; its guests go on by themselves";
    Condition::new(
        READY,
        ConditionStatus::Unknown,
        "NoOperator",
        message.into(),
    )
}

/// A guest of a site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SiteGuest {
    /// Who manages it.
    pub manager: ManagerId,
    /// Its board, if it has one. Only then is its memory missing from the free memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub board: Option<String>,
}

/// The newest order that a site has had for a guest or service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Remembered {
    /// The order's generation.
    pub generation: u32,
    /// The digest of the template that came with it.
    pub revision: u32,
    /// Whether the site has the guest or service.
    pub present: bool,
    /// Whether it was being moved or removed.
    pub held: bool,
}

impl Remembered {
    /// True if the site has it, and may run it.
    pub(crate) fn is_active(self) -> bool {
        self.present && !self.held
    }
}
