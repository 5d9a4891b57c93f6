//! Sends a project to its guest, which starts it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::changes::ProjectChange;
use super::services::{ComposeStateId, ProjectStatus};
use super::{ComposeProject, configured, order};
use crate::cluster::wait::wait_asking;
use crate::operations::containers::DEFAULT_HEALTH_TIMEOUT_S;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, Code, Planned, Result, Text, Wait};

/// Asks to add a project to a Compose guest, or to give it changed files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ComposeUpRequest")]
pub struct UpRequest {
    /// The guest's name.
    pub guest: String,
    /// The project.
    pub project: ComposeProject,
    /// The paths of files that are written even if the app has changed them.
    #[serde(default)]
    pub replace: Vec<String>,
    /// How long to wait until its services are up. The default is five minutes.
    pub wait: Option<Wait>,
}

/// A project that was sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectStarted {
    /// What was done and what is left, in words.
    pub done: Text,
    /// Whether all its services are up; `null` without a wait.
    pub complete: Option<bool>,
    /// Its state after the wait.
    pub project: Option<ProjectStatus>,
}

/// Plans that, and names the guest's files that it deletes or replaces. Only the execution has Compose check the
/// files. A folder is added to the guest's `compose` in the configuration file, if that has the guest.
///
/// # Errors
/// There is no such Compose guest, it is stopped, or its init is too old to keep the project's data.
pub fn plan_up(client: &mut Client, request: &UpRequest) -> Result<Planned<UpRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<UpRequest> => ProjectStarted);

impl UpRequest {
    /// A request with all defaults.
    pub fn new(guest: impl Into<String>, project: ComposeProject) -> Self {
        Self {
            guest: guest.into(),
            project,
            replace: Vec::new(),
            wait: None,
        }
    }
}

impl Request for UpRequest {
    type Found = ProjectChange;
    type Output = ProjectStarted;

    fn check(&self, client: &mut Client) -> Result<(Effects, ProjectChange)> {
        let (guest, name) = (&self.guest, self.project.name());
        let mut bundle = self.project.bundle.clone();
        bundle.replace.extend(
            self.replace
                .iter()
                .map(|it| it.trim_start_matches("./").into()),
        );
        bundle
            .check()
            .map_err(|why| Code::InvalidRequest.error(why))?;
        let engine = order::wait_for_engine(client, guest)?;
        let change = ProjectChange::preview(client, guest, &engine, bundle)?;
        let mut steps = vec![text!(
            "send {name} to {guest}, and start the services that are new or have changed"
        )];
        if configured::edit(client, guest, name, self.project.folder.as_deref(), true)?.is_some() {
            steps.push("add its folder to the configuration file".into());
        }
        steps.extend(change.advice());
        Ok((
            Effects::steps(steps).losing_in(&client.view()?, change.losses()),
            change,
        ))
    }

    fn run(
        &self,
        client: &mut Client,
        change: ProjectChange,
        approved: &Effects,
    ) -> Result<ProjectStarted> {
        let (guest, name) = (&self.guest, self.project.name());
        let sent = change.send(client, &approved.losses);
        // A project that has failed to start may be the guest's all the same.
        let has_project = |client: &mut Client| {
            let engine = order::wait_for_engine(client, guest);
            engine.is_ok_and(|it| it.projects.iter().any(|it| it.name == name))
        };
        if sent.is_ok() || !client.is_cancelled() && has_project(client) {
            configured::save(client, guest, name, self.project.folder.as_deref(), true)?;
        }
        sent?;
        wait_for_services(client, guest, name, self.wait)
    }
}

/// Waits until none of a project's services is starting. The default `wait` is five minutes.
///
/// # Errors
/// There is no such guest, or no board answers.
pub fn wait_for_services(
    client: &mut Client,
    guest: &str,
    name: &str,
    wait: Option<Wait>,
) -> Result<ProjectStarted> {
    let wait = wait.unwrap_or(Wait::Seconds(DEFAULT_HEALTH_TIMEOUT_S));
    let (mut project, mut is_complete) = (None::<ProjectStatus>, false);
    if wait.waits() {
        wait_asking(
            client,
            Some(wait.timeout().unwrap_or(Duration::MAX)),
            &mut |client, view| {
                let engine = order::ask_engine(client, view, view.guest_named(guest)?);
                let found = engine
                    .iter()
                    .flat_map(|it| &it.projects)
                    .find(|it| it.name == name);
                let Some(found) = found else {
                    return Ok(vec![text!("{guest} does not report on {name} yet")]);
                };
                let status = project.insert(ProjectStatus::of(found, true));
                let starting = status
                    .services
                    .iter()
                    .filter(|it| it.state == ComposeStateId::Starting);
                let pending =
                    Vec::from_iter(starting.map(|it| text!("{name}/{} is starting", it.name)));
                is_complete =
                    pending.is_empty() && found.services.iter().all(|it| !it.state.is_trouble());
                Ok(pending)
            },
        )?;
    }
    let done = match (wait.waits(), is_complete) {
        (false, _) => text!("{name} is starting in {guest}: see `hearth compose {guest} ps`"),
        (true, true) => text!("{name} is up in {guest}"),
        (true, false) => text!(
            "{guest} has {name}, but not all of its services are up: see `hearth compose {guest} logs {name}`"
        ),
    };
    Ok(ProjectStarted {
        done,
        complete: wait.waits().then_some(is_complete),
        project,
    })
}
