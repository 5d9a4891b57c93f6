//! What a container runs, and how it is doing.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use hearth_init_protocol::stream::{Changes, Health, Reply, Request, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::conditions::{self, Conditions};
use super::definition::settings_of;
use super::{ContainerEnd, plain_line};
use crate::base::ids::identifiers;
use crate::cluster::key_guard::Use;
use crate::cluster::wait::POLL_INTERVAL;
use crate::operations::guest_agent::InitPort;
use crate::{Client, ClusterView, Result, Text};

/// How long an init gets to answer a question that the caller can do without.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it gets to count the files outside the volumes.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

identifiers! {
    /// The verdict of an image's HEALTHCHECK.
    HealthId from Health {
        Starting = "starting",
        Healthy = "healthy",
        Unhealthy = "unhealthy",
    }
}

/// The state of a container, as far as it is known. Its text has no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContainerStatus {
    /// Its image, as the operator has named it.
    pub image: Option<String>,
    /// The digest to which that is pinned.
    pub digest: Option<String>,
    /// For how long its entrypoint has run, if it runs and the init answers.
    pub uptime_s: Option<u64>,
    /// The verdict of its HEALTHCHECK, if it runs and has one.
    pub health: Option<HealthId>,
    /// The start of that check's last output.
    pub health_output: String,
    /// The paths that are kept across an update, if it runs.
    pub volumes: Vec<String>,
    /// How it last ended, if it is stopped or has failed recently.
    pub ended: Option<ContainerEnd>,
    /// What is wrong with its space, memory, shares or Compose services, a sentence each.
    #[serde(default)]
    pub troubles: Vec<Text>,
    /// How much of its data volume is in use, if it runs.
    pub used_percent: Option<u8>,
    /// True if it runs Compose projects.
    #[serde(default)]
    pub compose: bool,
}

/// Returns the state of a guest's container.
///
/// # Errors
/// There is no such guest, it is not a container, or no board answers.
pub fn status(client: &mut Client, guest: &str) -> Result<ContainerStatus> {
    let view = client.view()?;
    let guest = view.guest_named(guest)?;
    InitPort::open(&view, guest)?;
    ContainerStatus::ask(client, &view, guest)
}

impl ContainerStatus {
    /// Leaves out what the client may not see, and what cannot be found out now.
    pub(crate) fn ask(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Self> {
        let mut status = Self::default();
        if client.permit(view, guest, Use::Reach).is_err() {
            return Ok(status);
        }
        if let Ok(Some(settings)) = settings_of(client, view, guest) {
            status.image = Some(plain_line(&settings.reference));
            status.digest = Some(plain_line(&settings.digest));
            status.compose = settings.is_compose;
        }
        if let Some(report) = conditions::ask(client, view, guest) {
            status.troubles = Conditions::of(&view.guest_name(guest), &report).into_texts();
            status.used_percent = Some(report.used_percent);
        }
        if let Some(state) = ask_state(client, view, guest) {
            status.uptime_s = Some(state.uptime_ms / 1000);
            status.health = state.health.map(HealthId::from);
            status.volumes = state.volumes.iter().map(|it| plain_line(it)).collect();
            if client.may_read_output(view, guest) {
                status.health_output = plain_line(&state.health_output);
            }
        }
        let has_failed = view.state.guest(guest).is_some_and(|it| it.failures > 0);
        if has_failed || !view.is_owned(guest) {
            status.ended = ContainerEnd::ask(client, view, guest)?.map(|it| it.1);
        }
        Ok(status)
    }

    /// The notes of `hearth why`.
    pub(crate) fn notes(&self) -> Vec<Text> {
        let mut notes = self.troubles.clone();
        if let Some(end) = &self.ended {
            notes.push(text!("when its container last ended, it {}", end.outcome()));
            notes.extend(end.quoted_lines().map(Text::from));
        }
        if let Some((image, digest)) = self.image.as_ref().zip(self.digest.as_ref()) {
            notes.push(text!("its image is {image} ({digest})"));
        }
        if let Some(health) = self.health {
            notes.push(text!("its HEALTHCHECK says: {health}"));
            if !self.health_output.is_empty() {
                notes.push(text!("  | {}", self.health_output));
            }
        }
        notes
    }
}

/// Asks the guest's init, and returns `None` on any failure: a broken guest must not prevent its diagnosis or repair.
pub(super) fn try_asking(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    request: &Request,
) -> Option<Reply> {
    let mut port = InitPort::open(view, guest)
        .ok()?
        .with_timeout(ANSWER_TIMEOUT);
    port.exchange(client, request).ok()
}

/// The state that the init reports while the entrypoint runs.
pub(crate) fn ask_state(client: &mut Client, view: &ClusterView, guest: GuestId) -> Option<State> {
    match try_asking(client, view, guest, &Request::State)? {
        Reply::State(state) => Some(state),
        _ => None,
    }
}

/// The files that a running container has written outside its volumes.
pub(crate) fn ask_changes(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Option<Changes> {
    let deadline = client.deadline(COUNT_TIMEOUT);
    loop {
        match try_asking(client, view, guest, &Request::Changes)? {
            Reply::Changes(changes) => return Some(changes),
            Reply::Pending if !deadline.has_passed() && !client.pause(POLL_INTERVAL) => {}
            _ => return None,
        }
    }
}
