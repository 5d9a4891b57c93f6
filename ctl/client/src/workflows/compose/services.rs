//! The state and the logs of a guest's services, and commands in them.

use std::fmt;

use hearth_init_protocol::project::{Order, PROGRAM, Source};
use hearth_init_protocol::report::{ProjectReport, ServiceState};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::order;
use crate::base::ids::identifiers;
use crate::cluster::words::listed;
use crate::operations::containers::{ExecRequest, plain_line};
use crate::{Client, Code, Done, Result};

identifiers! {
    /// How a Compose service is doing.
    ComposeStateId from ServiceState {
        /// It has not started, its health check has no verdict, or it has none and has run for less than 10 s.
        Starting = "starting",
        /// It runs, and has no health check.
        Running = "running",
        Healthy = "healthy",
        Unhealthy = "unhealthy",
        /// It keeps exiting.
        Restarting = "restarting",
        /// It mounts a share that is missing.
        Waiting = "waiting",
        /// It has exited with code 0.
        Completed = "completed",
        /// It has exited with another code, or could not start.
        Failed = "failed",
    }
}

/// The projects of a Compose guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeStatus {
    /// The guest's name.
    pub guest: String,
    /// False while the guest or its Docker is starting. The projects are not known until then.
    pub ready: bool,
    /// True while it tries an update, with its ports closed.
    pub updating: bool,
    /// True if its init could delete data. Changing a project is then refused until an update with `init_only`.
    #[serde(default)]
    pub older_init: bool,
    /// Its projects, except those that are down.
    pub projects: Vec<ProjectStatus>,
}

/// A project. Its text has no control characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectStatus {
    /// Its name.
    pub name: String,
    /// The end of Compose's error, if it could not be started.
    pub failure: Option<String>,
    /// One entry for each container.
    pub services: Vec<ComposeService>,
    /// How many further ones it has. A guest reports about a hundred, and those with trouble first.
    pub omitted: u32,
}

/// A container of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeService {
    /// The service's name.
    pub name: String,
    /// How it is doing.
    pub state: ComposeStateId,
    /// Its published ports, each like `8080:80/tcp`. The first number is the one at the guest's address.
    pub ports: Vec<String>,
}

impl ProjectStatus {
    pub(super) fn of(report: &ProjectReport, may_read_output: bool) -> Self {
        let service = |it: &hearth_init_protocol::report::ServiceReport| ComposeService {
            name: plain_line(&it.name),
            state: it.state.into(),
            ports: it.ports.iter().map(|it| plain_line(it)).collect(),
        };
        let failure = |why: &String| {
            if may_read_output {
                plain_line(why)
            } else {
                "it cannot be started".into()
            }
        };
        Self {
            name: plain_line(&report.name),
            failure: report.failure.as_ref().map(failure),
            services: report.services.iter().map(service).collect(),
            omitted: report.omitted,
        }
    }
}

/// Returns the state of a guest's projects.
///
/// # Errors
/// There is no such Compose guest, or it is stopped.
pub fn status(client: &mut Client, guest: &str) -> Result<ComposeStatus> {
    let view = client.view()?;
    let id = order::require_guest(client, &view, guest)?;
    let engine = order::ask_engine(client, &view, id).unwrap_or_default();
    let may_read = client.may_read_output(&view, id);
    Ok(ComposeStatus {
        guest: guest.into(),
        ready: engine.is_ready,
        updating: engine.is_on_trial,
        older_init: engine.is_ready && !engine.keeps_data,
        projects: engine
            .projects
            .iter()
            .map(|it| ProjectStatus::of(it, may_read))
            .collect(),
    })
}

/// A project of a guest, or one of its services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComposeTarget {
    /// The guest's name.
    pub guest: String,
    /// The project's.
    pub project: String,
    /// The service's.
    pub service: Option<String>,
}

impl ComposeTarget {
    /// Finds `PROJECT`, `PROJECT/SERVICE` or `SERVICE`; without a `name`, the guest's only project. If a project and a
    /// service have the name, `prefers_service` decides.
    ///
    /// # Errors
    /// The guest does not run, or the name stands for nothing or for several services.
    pub fn find(
        client: &mut Client,
        guest: &str,
        name: Option<&str>,
        prefers_service: bool,
    ) -> Result<Self> {
        let projects = order::wait_for_engine(client, guest)?.projects;
        let target = |project: &str, service: Option<&str>| Self {
            guest: guest.into(),
            project: project.into(),
            service: service.map(String::from),
        };
        let whole = Vec::from_iter(projects.iter().map(|it| target(&it.name, None)));
        let services = projects.iter().flat_map(|project| {
            project
                .services
                .iter()
                .map(|it| target(&project.name, Some(&it.name)))
        });
        let mut services = Vec::from_iter(services);
        services.dedup();
        let has_project = |name: &str| projects.iter().any(|it| it.name == name && it.omitted > 0);
        let named = |all: &[Self], name: &str| {
            let is_named =
                |it: &&Self| it.to_string() == name || it.service.as_deref() == Some(name);
            Vec::from_iter(all.iter().filter(is_named).cloned())
        };
        let mut found = match name.map(|it| (it, it.split_once('/'))) {
            None => whole.clone(),
            Some((_, Some((project, service)))) if has_project(project) => {
                vec![target(project, Some(service))]
            }
            Some((name, _)) if prefers_service || named(&whole, name).is_empty() => {
                named(&services, name)
            }
            Some((name, _)) => named(&whole, name),
        };
        let names = |all: &[Self]| {
            listed(
                &Vec::from_iter(all.iter().map(|it| plain_line(&it.to_string()))),
                "or",
            )
        };
        match (found.len(), name) {
            (1, _) => Ok(found.remove(0)),
            _ if whole.is_empty() => Err(Code::NotFound.error(text!(
                "{guest} runs no project: `hearth compose {guest} up FOLDER` starts one"
            ))),
            (0, Some(name)) => {
                Err(Code::NotFound
                    .error(format!("{guest} has no {name}. Name {}", names(&services))))
            }
            _ => {
                Err(Code::InvalidRequest
                    .error(format!("say which one you mean: {}", names(&found))))
            }
        }
    }

    fn logs(&self, tail: Option<u32>, follow: bool) -> Order {
        Order::Logs {
            project: self.project.clone(),
            service: self.service.clone(),
            tail,
            follow,
        }
    }
}

impl fmt::Display for ComposeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.project)?;
        self.service.iter().try_for_each(|it| write!(f, "/{it}"))
    }
}

/// What a project or a service has printed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeLog {
    /// Its last 1 MiB, with secrets masked. It may contain escape sequences.
    pub text: String,
}

fn require_output(client: &mut Client, guest: &str) -> Result<()> {
    let view = client.view()?;
    match client.may_read_output(&view, view.guest_named(guest)?) {
        true => Ok(()),
        false => Err(Code::Forbidden.error(format!(
            "your role may not read the logs and files of {guest}"
        ))),
    }
}

/// Returns the last `tail` lines of each container, or all.
///
/// # Errors
/// The guest does not run, or the client may not read its output.
pub fn read_log(
    client: &mut Client,
    target: &ComposeTarget,
    tail: Option<u32>,
) -> Result<ComposeLog> {
    require_output(client, &target.guest)?;
    let (_, text) = order::run(client, &target.guest, &target.logs(tail, false))?;
    Ok(ComposeLog { text })
}

/// Gives `sink` the same without a limit, and with `follow` also what is printed later, until it returns false.
///
/// # Errors
/// Those of [`read_log`] and of `sink`, or the guest restarts.
pub fn follow_log(
    client: &mut Client,
    target: &ComposeTarget,
    (tail, follow): (Option<u32>, bool),
    sink: &mut dyn FnMut(&[u8]) -> Result<bool>,
) -> Result<()> {
    require_output(client, &target.guest)?;
    match order::stream(client, &target.guest, &target.logs(tail, follow), sink)? {
        0 => Ok(()),
        _ => Err(Code::Failed.error(format!("the log of {target} cannot be read any further"))),
    }
}

/// Restarts the containers of a project or a service.
///
/// # Errors
/// The guest does not run, or Compose fails.
pub fn restart(client: &mut Client, target: &ComposeTarget) -> Result<Done> {
    let order = Order::Restart(target.project.clone(), target.service.clone());
    order::run(client, &target.guest, &order)?;
    Ok(Done::new(format!("{target} has restarted")))
}

/// Turns a command for a guest into one for a service of that guest.
#[must_use]
pub fn exec_request(target: &ComposeTarget, request: &ExecRequest) -> ExecRequest {
    let service = target.service.as_deref().unwrap_or_default();
    let mut command = Vec::from([PROGRAM, "exec", &target.project, service].map(String::from));
    command.extend(request.env.iter().map(|it| format!("--env={it}")));
    command.extend(request.user.iter().map(|it| format!("--user={it}")));
    command.extend(request.workdir.iter().map(|it| format!("--workdir={it}")));
    command.push("--".into());
    ExecRequest::new(&target.guest, command.iter().chain(&request.command))
}

/// The command that signs a guest in to a registry. It asks for the password on a terminal, or reads it from its input.
///
/// # Errors
/// There is no such Compose guest, or it does not run.
pub fn login_request(
    client: &mut Client,
    guest: &str,
    registry: &str,
    user: &str,
    has_terminal: bool,
) -> Result<ExecRequest> {
    order::wait_for_engine(client, guest)?;
    let user = format!("--username={user}");
    let mut command = vec!["sh", "-c", "docker login \"$@\" && sync", "sh", &user];
    command.extend((!has_terminal).then_some("--password-stdin"));
    command.extend(["--", registry]);
    Ok(ExecRequest::new(guest, command))
}

/// A project's Compose file, as it was sent last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComposeSource {
    /// Its name, such as `compose.yaml`.
    pub file: String,
    /// Its text.
    pub text: String,
    /// The names in the project's `.env`. Their values are secrets.
    pub variables: Vec<String>,
}

/// Returns that file.
///
/// # Errors
/// Those of [`read_log`], or there is no such project.
pub fn source(client: &mut Client, guest: &str, project: &str) -> Result<ComposeSource> {
    require_output(client, guest)?;
    order::wait_for_engine(client, guest)?;
    let (_, json) = order::run(client, guest, &Order::Show(project.into()))?;
    let Source {
        file,
        text,
        variables,
    } = serde_json::from_str(&json).map_err(|_| {
        Code::Damaged.error(format!("the engine of {guest} has sent an invalid answer"))
    })?;
    Ok(ComposeSource {
        file,
        text,
        variables,
    })
}
