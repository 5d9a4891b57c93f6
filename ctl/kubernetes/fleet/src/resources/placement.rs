//! `Placement`: the placer's order to one site about one guest or service, and the site's answer.

use hearth_client::Code;
use hearth_client::ids::GuestState;
use hearth_client::managed::{
    BackupReference, GuestReport, GuestTemplate, ServiceReport, ServiceTemplate, Subject,
    VolumeCopies,
};
use hearth_client::services::ServiceState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Object, Remembered};

/// No guest's name has a dot.
const SERVICE_PREFIX: &str = "service.";

/// An order to the site in whose namespace it is. Its absence orders nothing.
pub type Placement = Object<PlacementSpec, PlacementStatus>;

/// The name of the placements of a guest or service.
pub fn placement_name(subject: &Subject) -> String {
    match subject {
        Subject::Guest(name) => name.clone(),
        Subject::Service(name) => format!("{SERVICE_PREFIX}{name}"),
    }
}

/// The inverse of [`placement_name`].
pub fn subject_of(placement: &str) -> Subject {
    match placement.strip_prefix(SERVICE_PREFIX) {
        Some(name) => Subject::Service(name.into()),
        None => Subject::Guest(placement.into()),
    }
}

/// The digest of a template. Keys that it leaves out do not count, so a later release with more keys gets the same.
pub fn revision(template: &impl Serialize) -> u32 {
    let digest = Sha256::digest(serde_json::to_vec(template).unwrap_or_default());
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// The placer's order to one site about one guest or service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlacementSpec {
    /// The order's number at this site. The site remembers it, and refuses lower ones from then on.
    pub generation: u32,
    /// What the site is to do.
    pub intent: Intent,
    /// The digest of the template.
    pub revision: u32,
    /// The move count of the copy at this site. The site records it with Run and BackUp, and after a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves: Option<u32>,
    /// The guest's template. Without one, the guest stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest: Option<GuestTemplate>,
    /// The service's template. Without one, the service stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceTemplate>,
    /// Whether one of that name that was made at the site is taken over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// With BackUp and HandOver: the site that the guest moves to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// With Expect and Receive: the backup that the guest comes from, if it has volumes. With Run: the same, and the
    /// order is carried out once the site has made a backup of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupReference>,
    /// With Remove: what else goes or stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removal: Option<Removal>,
    /// With Observe: what the site has reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remembered: Option<Remembered>,
}

/// What a site is to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Intent {
    /// Have it as its template says.
    Run,
    /// Back the guest up while it runs.
    BackUp,
    /// Shut the guest down, back it up once more, and keep it stopped.
    HandOver,
    /// Check that the guest could be received.
    Expect,
    /// Create the guest from its backup, and keep it stopped.
    Receive,
    /// Remove it.
    Remove,
    /// Change nothing, since the site has had later orders than this API server knew.
    #[default]
    Observe,
}

/// What a removal takes with it. By default that is no data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Removal {
    /// The guest stays as it is, and counts as made by hand.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub release: bool,
    /// These volumes are deleted, and no others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeCopies>,
    /// They are the spare copy that a move has left. Those that have snapshots stay all the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left_by_move: bool,
}

/// The site's answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlacementStatus {
    /// The generation of the last order that was carried out.
    pub completed: u32,
    /// Why an order cannot be carried out. The site keeps trying.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// How far a long step is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
    /// The guest, if the site has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest: Option<GuestReport>,
    /// The service, if the site has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceReport>,
    /// The volumes that the guest had when the site last had it; absent if it never did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Vec<VolumeCopies>>,
    /// The backup that BackUp or HandOver has made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupReference>,
}

/// Why an order cannot be carried out.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The order's generation.
    pub generation: u32,
    /// The kind of failure.
    pub code: Code,
    /// What went wrong, and usually what to do about it.
    pub message: String,
}

impl PlacementStatus {
    /// The volumes that the guest has or had.
    pub fn volumes(&self) -> &[VolumeCopies] {
        self.volumes.as_deref().unwrap_or_default()
    }
}

impl Placement {
    /// What it is about.
    pub fn subject(&self) -> Subject {
        subject_of(&self.metadata.name)
    }

    /// The problem of the present order.
    pub fn problem(&self) -> Option<&Problem> {
        let problem = self.status.problem.as_ref();
        problem.filter(|it| it.generation == self.spec.generation)
    }

    /// True if the site has carried the present order out, and nothing has gone wrong since.
    pub fn is_done(&self) -> bool {
        self.status.completed == self.spec.generation && self.problem().is_none()
    }

    /// True if the guest or service is as its template asks, by the site's last report.
    pub fn is_up(&self) -> bool {
        let is_to_run = self.spec.guest.as_ref().is_none_or(GuestTemplate::runs);
        let guest = self
            .status
            .guest
            .as_ref()
            .is_some_and(|it| match is_to_run {
                true => it.up,
                false => it.state == GuestState::Stopped,
            });
        let service = self.status.service.as_ref().map(|it| it.state);
        let serves = matches!(
            service,
            Some(ServiceState::Serving | ServiceState::Degraded)
        );
        self.spec.intent == Intent::Run && self.is_done() && (guest || serves)
    }

    /// True if the guest has volumes, or may have got some that the site has not reported.
    pub fn has_volumes(&self) -> bool {
        let template = self.spec.guest.as_ref();
        !self.status.volumes().is_empty() || template.is_none_or(|it| it.volumes().next().is_some())
    }
}
