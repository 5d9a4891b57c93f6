//! The state of the projects' services, which the init passes on to the tool.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use hearth_init_protocol::project::ON_TRIAL;
use hearth_init_protocol::report::{EngineReport, ProjectReport, ServiceReport, ServiceState};
use hearth_init_protocol::stream::Health;

use super::docker::{Container, Docker, Run};
use super::store::{Project, Stage};
use super::{Engine, REPORT_FILE, gate};
use crate::support::replace_file;

/// A service without a health check counts as up after so long.
const SETTLING: Duration = Duration::from_secs(10);
/// One that Docker has restarted so often is in a loop, until it has run for [`RECOVERY`].
const LOOP_RESTARTS: u64 = 3;
const RECOVERY: Duration = Duration::from_secs(60);
const MAX_FAILURE_CHARS: usize = 240;

/// How a container is doing. While its project `is_starting`, one that does not run has not failed yet.
pub fn state_of(container: &Container, is_starting: bool, unmounted: &[PathBuf]) -> ServiceState {
    let is_looping = container.restarts >= LOOP_RESTARTS;
    match (container.run, container.health) {
        (Run::Running(_), Some(Health::Healthy)) => ServiceState::Healthy,
        (Run::Running(_), Some(Health::Unhealthy)) => ServiceState::Unhealthy,
        (Run::Running(age), _) if is_looping && age < RECOVERY => ServiceState::Restarting,
        (Run::Running(age), None) if age >= SETTLING => ServiceState::Running,
        (Run::Running(_), _) => ServiceState::Starting,
        _ if gate::needed_share(&container.mounts, unmounted).is_some() => ServiceState::Waiting,
        (Run::Restarting, _) if is_looping => ServiceState::Restarting,
        (Run::Restarting, _) => ServiceState::Starting,
        _ if is_starting => ServiceState::Starting,
        (Run::Exited { has_failed: false }, _) => ServiceState::Completed,
        (Run::Exited { .. } | Run::Created, _) => ServiceState::Failed,
    }
}

impl<D: Docker> Engine<D> {
    /// A project's containers, each with its state.
    pub(super) fn states(
        &self,
        project: &Project,
        all: &[Container],
    ) -> Vec<(Container, ServiceState)> {
        let (is_starting, unmounted) = (
            self.is_starting(project),
            gate::unmounted_shares(&self.shared),
        );
        let own = all.iter().filter(|it| it.project == project.compose_name);
        own.map(|it| (it.clone(), state_of(it, is_starting, &unmounted)))
            .collect()
    }

    pub(super) fn is_starting(&self, project: &Project) -> bool {
        self.outcome(&project.name).is_none() || self.store.has(&project.name, Stage::Pending)
    }

    /// Brings the report up to date.
    pub(super) fn publish(&self) -> io::Result<EngineReport> {
        // An older survey must not replace a newer one.
        let lock = File::create(self.shared.join("report-lock"))?;
        lock.lock()?;
        let (projects, containers) = (self.store.projects()?, self.docker.containers()?);
        let mut report = EngineReport::default();
        (report.is_ready, report.is_on_trial) = (true, self.trial()?.is_some());
        report.keeps_data = true;
        report.projects = projects
            .iter()
            .map(|it| self.describe(it, &containers))
            .collect();
        replace_file(
            &self.shared.join(REPORT_FILE),
            &serde_json::to_vec(&report)?,
        )?;
        Ok(report)
    }

    fn describe(&self, project: &Project, containers: &[Container]) -> ProjectReport {
        let mut report = ProjectReport::default();
        (report.name, report.version) = (project.name.clone(), project.version.clone());
        let states = self.states(project, containers).into_iter();
        report
            .services
            .extend(states.map(|(container, state)| ServiceReport {
                name: container.service,
                state,
                ports: container.ports,
            }));
        let is_starting = self.is_starting(project);
        let failure = self
            .outcome(&project.name)
            .and_then(Result::err)
            .filter(|_| !is_starting);
        for name in project.images.keys() {
            if report.services.iter().all(|it| it.name != *name) {
                report.services.push(ServiceReport {
                    name: name.clone(),
                    state: if is_starting {
                        ServiceState::Starting
                    } else {
                        ServiceState::Failed
                    },
                    ports: Vec::new(),
                });
            }
        }
        report.services.sort_by(|a, b| a.name.cmp(&b.name));
        // Compose gives up on the whole project if one service cannot start.
        if report
            .services
            .iter()
            .any(|it| it.state == ServiceState::Waiting)
        {
            let held_up = report
                .services
                .iter_mut()
                .filter(|it| it.state == ServiceState::Failed);
            held_up.for_each(|it| it.state = ServiceState::Waiting);
        } else {
            let last_line = failure.as_deref().and_then(|it| it.lines().last());
            report.failure = last_line.map(|it| it.chars().take(MAX_FAILURE_CHARS).collect());
        }
        report
    }

    /// The engine's own health check. The health of its services must not restart the guest.
    pub(super) fn check(&self) -> io::Result<()> {
        let is_ready = fs::exists(self.shared.join(REPORT_FILE))? && self.docker.is_running();
        match self.trial()? {
            _ if !is_ready => Err(io::Error::other("Docker does not answer")),
            Some(_) => Err(io::Error::other(ON_TRIAL)),
            None => Ok(()),
        }
    }
}
