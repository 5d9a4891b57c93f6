//! What an init says about its guest's space, memory, shares and Compose projects.

use serde::{Deserialize, Serialize};

use crate::stream::MAX_DATA_BYTES;

/// The state of a container guest. The tool must not trust it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The time since the guest has booted.
    pub uptime_s: u64,
    /// How much of the data volume is in use.
    pub used_percent: u8,
    /// Writes to it fail, or are about to.
    pub is_full: bool,
    /// The last process that was killed for lack of memory, and how many seconds ago.
    pub last_killed: Option<(String, u64)>,
    /// The shares that cannot be used: each one's path, and the reason.
    pub missing_shares: Vec<(String, String)>,
    /// `None` unless it is a Compose guest.
    pub engine: Option<EngineReport>,
}

/// The state of a Compose guest's engine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineReport {
    /// Docker has started, so `projects` is known.
    pub is_ready: bool,
    /// An update is being tried, and the ports are closed.
    pub is_on_trial: bool,
    /// False for the init of 0.3.0, which deletes files and images without saying so.
    pub keeps_data: bool,
    /// The projects that should run.
    pub projects: Vec<ProjectReport>,
}

/// The state of one project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProjectReport {
    /// Its name.
    pub name: String,
    /// What the sender of its files has called their version.
    pub version: String,
    /// The end of Compose's error, if it could not be started.
    pub failure: Option<String>,
    /// Its containers.
    pub services: Vec<ServiceReport>,
    /// How many more it has than fit into a report. Those with trouble go last.
    pub omitted: u32,
}

/// The state of one container of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceReport {
    /// The service's name.
    pub name: String,
    /// How it is doing.
    pub state: ServiceState,
    /// Its published ports, each like `8080:80/tcp`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
}

/// How a service is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// It has not started, its health check has no verdict, or it has none and has run for only a moment.
    Starting,
    /// It runs, and has no health check.
    Running,
    /// It passes its health check.
    Healthy,
    /// It fails its health check.
    Unhealthy,
    /// It keeps exiting, and Docker keeps starting it.
    Restarting,
    /// It mounts a share that is missing.
    Waiting,
    /// It has exited with code 0.
    Completed,
    /// It has exited with another code, or could not start.
    Failed,
}

impl ServiceState {
    /// Whether it serves.
    pub fn is_up(self) -> bool {
        matches!(self, Self::Running | Self::Healthy)
    }

    /// Whether the operator has to know.
    pub fn is_trouble(self) -> bool {
        !self.is_up() && !matches!(self, Self::Starting | Self::Completed)
    }
}

impl Report {
    /// The report as JSON. It leaves services out until it fits into a message.
    pub(crate) fn into_json(mut self) -> Option<String> {
        loop {
            let json = serde_json::to_string(&self).ok()?;
            if json.len() <= MAX_DATA_BYTES {
                return Some(json);
            }
            let projects = &mut self.engine.as_mut()?.projects;
            let candidates = projects.iter_mut().filter_map(|project| {
                let services = project.services.iter().map(|it| it.state.is_trouble());
                let (index, is_trouble) = services.enumerate().min_by_key(|it| it.1)?;
                Some((is_trouble, index, project))
            });
            if let Some((is_trouble, index, project)) = candidates.min_by_key(|it| it.0) {
                project.services.remove(index);
                project.omitted += 1;
                if is_trouble {
                    project
                        .failure
                        .get_or_insert("services have trouble".into());
                }
            } else {
                let failures = projects.iter_mut().filter_map(|it| it.failure.as_mut());
                failures.max_by_key(|it| it.len())?.pop()?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::{Reply, Request};

    #[test]
    fn reports_keep_the_encoding_that_existing_guests_know() {
        assert_eq!(Request::Report.encode().as_deref(), Some("QA=="));
        assert_eq!(Request::decode("QA=="), Some(Request::Report));
        // The tag, the length, and `{}`.
        let report = Reply::Report(Report::default());
        assert_eq!(Reply::decode("QAJ7fQ=="), Some(report));
        let refusal = Reply::Failed("{}".into());
        assert_eq!(Reply::decode(&refusal.encode().unwrap()), Some(refusal));
    }

    #[test]
    fn a_report_of_many_services_keeps_the_one_with_trouble() {
        let service = |state| ServiceReport {
            name: "a-service".into(),
            state,
            ports: vec!["8080:80/tcp".into()],
        };
        let mut project = ProjectReport {
            services: vec![service(ServiceState::Healthy); 300],
            ..ProjectReport::default()
        };
        project.services[0].state = ServiceState::Unhealthy;
        let engine = EngineReport {
            projects: vec![project],
            ..EngineReport::default()
        };
        let report = Report {
            engine: Some(engine),
            ..Report::default()
        };
        let Some(Reply::Report(report)) = Reply::decode(&Reply::Report(report).encode().unwrap())
        else {
            panic!("the reply is no report");
        };
        let project = &report.engine.unwrap().projects[0];
        assert_eq!(project.services[0].state, ServiceState::Unhealthy);
        assert_eq!(project.services.len() + project.omitted as usize, 300);
    }
}
