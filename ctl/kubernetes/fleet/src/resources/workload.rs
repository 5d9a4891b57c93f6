//! `Guest` and `GuestService`: what people want to run, and where.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use hearth_client::managed::{GuestTemplate, ServiceTemplate};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, LabelSelector, Object};

/// The most instances that a status lists. Each has a placement with the same facts.
pub const MAX_LISTED_INSTANCES: usize = 32;
const MAX_SETTLE_SECONDS: u32 = 86_400;

/// A virtual machine at one site, or one at each of several.
pub type Guest = Object<GuestSpec, WorkloadStatus>;
/// A service address at every site that has one of its guests.
pub type GuestService = Object<GuestServiceSpec, WorkloadStatus>;

/// A virtual machine, and the sites that are to have it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GuestSpec {
    /// Its site. Changing that moves it, by way of the backup repository if it has volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub site: Option<String>,
    /// Instead of a site: those that the placer may choose from. It moves when its site no longer matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site_selector: Option<LabelSelector>,
    /// How many sites have an instance, each with volumes of its own. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u16>,
    /// Instead of replicas: every matching site has an instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub every_site: bool,
    /// A label of the sites. A new instance goes to the value of it that has the fewest so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread_by: Option<String>,
    /// An instance at a site that stays out of reach is replaced elsewhere, although it may still be running. Only for
    /// guests without volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_duplicates: bool,
    /// A guest of this name that was made at the site is taken over, and changed to match the template.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// What deleting this object does at the sites. The default is KeepVolumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_delete: Option<DeletePolicy>,
    /// How a change of the template reaches the sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// The virtual machine.
    pub template: GuestTemplate,
}

/// A service address.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GuestServiceSpec {
    /// Its address, ports and back ends.
    #[serde(flatten)]
    pub template: ServiceTemplate,
    /// The address at the sites that need another, by site.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub site_addresses: BTreeMap<String, Ipv4Addr>,
    /// A service of this name that was made at the site is taken over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// How a change reaches the sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// What deleting a guest's object does at its sites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletePolicy {
    /// The guest is shut down and deleted, and its volumes stay.
    #[default]
    KeepVolumes,
    /// Its volumes and their snapshots are deleted too.
    DeleteVolumes,
    /// It keeps running, as a guest that was made by hand.
    KeepGuest,
}

/// How a change reaches the sites: in waves, of which the next begins when all changed instances are up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// The sites in one wave. The default is a quarter of them, at least 1 and at most 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub sites_at_once: Option<u16>,
    /// How long a changed instance must have been up, in seconds. The default is 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = MAX_SETTLE_SECONDS))]
    pub settle_seconds: Option<u32>,
}

/// How a guest or service is doing at its sites.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WorkloadStatus {
    /// The `metadata.generation` that this describes.
    pub observed_generation: i64,
    /// Placed says whether it has all its sites, and Ready whether all of them are as the spec asks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// How many of the wanted instances are up, such as 2/3.
    pub up: String,
    /// How many instances have the present template.
    pub updated: u32,
    /// Its instances, those that need attention first. At most 32 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceStatus>,
}

/// A guest or service at one site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceStatus {
    /// The site.
    pub site: String,
    /// Its state in one word.
    pub state: String,
    /// The board that runs the guest, or announces the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub board: Option<String>,
    /// Its IP addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The moment that its last good backup holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub last_backup: Option<String>,
    /// Why it is so: the site's refusal, its progress, or the answer of `hearth why`.
    pub why: String,
}
