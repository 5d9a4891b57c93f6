//! Judges the app in a copy of a container guest that has no network, by the rules of an update.

use std::time::Duration;

use hearth_init_protocol::report::{EngineReport, ProjectReport, ServiceState};

use super::conditions::{self, describe};
use super::definition::settings_of;
use super::health::{SETTLING_S, wait_for_healthcheck, wait_healthy};
use super::{ContainerEnd, plain_line};
use crate::cluster::wait::wait_asking;
use crate::{Client, ClusterView, Code, Result, Text, Waited};

/// How the app in a container guest does.
#[derive(Clone, Debug, PartialEq)]
pub enum AppVerdict {
    /// It passes its health checks, or stays up if it has none.
    Healthy,
    /// This part of it, such as "its folder /media", needs a share.
    NeedsShare(String),
    /// It exits or is not healthy, for this reason. That may quote its output.
    Failing(Text),
    /// Its guest has not come as far as starting it.
    NotBooted(Text),
}

/// Waits for a verdict on the guest `copy`, which is about to start. A Compose service may exit with code 0, unless
/// it is up in the running `original`.
///
/// # Errors
/// It is no container, the cluster does not answer, or the wait is cancelled.
pub fn judge_copy(
    client: &mut Client,
    copy: &str,
    original: &str,
    timeout: Duration,
) -> Result<AppVerdict> {
    let view = client.view()?;
    let guest = view.guest_named(copy)?;
    let settings = settings_of(client, &view, guest)?.unwrap_or_default();
    let judged = match settings.shares.keys().next() {
        _ if settings.is_compose => judge_projects(client, copy, original, timeout),
        Some(share) => {
            let has_booted = |client: &mut Client, view: &ClusterView| {
                let is_silent = conditions::ask(client, view, guest).is_none();
                Vec::from_iter(is_silent.then(|| text!("the init of {copy} does not answer")))
            };
            wait(client, timeout, has_booted)
                .map(|()| AppVerdict::NeedsShare(format!("its folder {}", plain_line(share))))
        }
        None => wait_healthy(client, copy, timeout).map(|()| AppVerdict::Healthy),
    };
    match judged {
        Err(error) if error.code == Code::Timeout => {
            let view = client.view()?;
            Ok(match conditions::ask(client, &view, guest) {
                Some(_) => AppVerdict::Failing(error.message),
                None => AppVerdict::NotBooted(error.message),
            })
        }
        Err(error) if matches!(error.code, Code::Failed | Code::Conflict) => {
            let view = client.view()?;
            let end = ContainerEnd::ask(client, &view, guest)?;
            Ok(match end.is_some_and(|it| it.1.exit_code.is_some()) {
                true => AppVerdict::Failing(error.message),
                false => AppVerdict::NotBooted(error.message),
            })
        }
        judged => judged,
    }
}

fn judge_projects(
    client: &mut Client,
    copy: &str,
    original: &str,
    timeout: Duration,
) -> Result<AppVerdict> {
    let (started, view) = (client.stopwatch(), client.view()?);
    let engine = |client: &mut Client, view: &ClusterView, name: &str| {
        conditions::ask(client, view, view.guest_named(name).ok()?)?.engine
    };
    let mut services = Services::new(engine(client, &view, original).as_ref());
    wait_for_healthcheck(client, copy, timeout)?;
    let mut steady_since = client.stopwatch();
    wait(
        client,
        timeout.saturating_sub(started.elapsed()),
        |client, view| {
            let obstacles = match engine(client, view, copy).filter(|it| it.is_ready) {
                Some(report) => services.obstacles(&report),
                None => vec!["Docker is starting".into()],
            };
            if !obstacles.is_empty() {
                steady_since = client.stopwatch();
                return obstacles;
            }
            let is_settling = steady_since.elapsed().as_secs() < SETTLING_S;
            Vec::from_iter(
                is_settling.then(|| text!("its services have to stay up for {SETTLING_S} s")),
            )
        },
    )?;
    Ok(services.waiting.map_or(AppVerdict::Healthy, |it| {
        AppVerdict::NeedsShare(format!("its service {it}"))
    }))
}

fn wait(
    client: &mut Client,
    timeout: Duration,
    mut obstacles: impl FnMut(&mut Client, &ClusterView) -> Vec<Text>,
) -> Result<()> {
    match wait_asking(client, Some(timeout), &mut |client, view| {
        Ok(obstacles(client, view))
    })? {
        Waited::Complete => Ok(()),
        Waited::Cancelled(_) => Err(Code::Cancelled.error("cancelled")),
        Waited::TimedOut(left) => Err(Code::Timeout.error(Text::join(&left, "; "))),
    }
}

/// What is known of a Compose guest's services, each of which goes by `PROJECT/SERVICE`.
struct Services {
    /// Those that are up in the original, and so are not meant to end.
    lasting: Vec<String>,
    /// One that waits for a share.
    waiting: Option<String>,
}

impl Services {
    fn new(original: Option<&EngineReport>) -> Self {
        let all = original.iter().flat_map(|it| &it.projects).flat_map(states);
        Self {
            lasting: all.filter(|it| it.1.is_up()).map(|it| it.0).collect(),
            waiting: None,
        }
    }

    /// What keeps the projects from counting as healthy. One that lacks a share is not judged, since its other services
    /// may depend on that which waits.
    fn obstacles(&mut self, report: &EngineReport) -> Vec<Text> {
        let mut obstacles = Vec::new();
        self.waiting = None;
        for project in &report.projects {
            if let Some((path, _)) = states(project).find(|it| it.1 == ServiceState::Waiting) {
                self.waiting = Some(path);
                continue;
            }
            let name = plain_line(&project.name);
            obstacles.extend(
                project
                    .failure
                    .as_ref()
                    .map(|_| text!("the project {name} cannot be started")),
            );
            let is_well = |path: &String, state: ServiceState| {
                state.is_up() || state == ServiceState::Completed && !self.lasting.contains(path)
            };
            let unwell = states(project).filter(|(path, state)| !is_well(path, *state));
            obstacles.extend(
                unwell.map(|(path, state)| text!("the service {path} {}", describe(state))),
            );
        }
        obstacles
    }
}

fn states(project: &ProjectReport) -> impl Iterator<Item = (String, ServiceState)> {
    let path = |service: &str| plain_line(&format!("{}/{service}", project.name));
    project
        .services
        .iter()
        .map(move |it| (path(&it.name), it.state))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_service_counts_unless_its_project_lacks_a_share() {
        let report = |projects| {
            serde_json::from_value::<EngineReport>(json!({ "projects": projects })).unwrap()
        };
        let service = |name, state| json!({ "name": name, "state": state });
        let original = report(
            json!([{ "name": "shop", "services": [service("db", "failed"), service("web", "running")] }]),
        );
        let copy = report(json!([
            { "name": "shop", "services": [
                service("db", "restarting"), service("web", "completed"), service("setup", "completed"),
            ] },
            { "name": "films", "services": [service("player", "waiting"), service("proxy", "unhealthy")] },
            { "name": "mail", "failure": "no such file" },
        ]));
        let mut services = Services::new(Some(&original));
        let expected = [
            "the service shop/db keeps exiting",
            "the service shop/web has completed",
            "the project mail cannot be started",
        ];
        assert_eq!(services.obstacles(&copy), expected);
        assert_eq!(services.waiting.as_deref(), Some("films/player"));
    }
}
