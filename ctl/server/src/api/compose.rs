//! The projects of Compose guests. `containers` creates and updates those guests.

use hearth_client::compose::{
    self, ComposeLog, ComposeProject, ComposeTarget, DownRequest, ProjectStarted, UpRequest,
};
use hearth_client::{Client, Code, Done, Plan as _, Wait};
use schemars::JsonSchema;
use serde::Deserialize;

use super::edit::{check_file_access, run_on_guest};
use crate::access::Access::Guest;
use crate::access::Role::{Operator, Viewer};
use crate::error::ApiResult;
use crate::http::{Call, Route, route};
use crate::tasks::Job;

const DEFAULT_LOG_LINES: u32 = 500;

/// Asks to add a project, or to give it changed files.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SendProject {
    guest: String,
    /// The project.
    project: ComposeProject,
    /// The paths of files that are written even if the app has changed them.
    #[serde(default)]
    replace: Vec<String>,
    /// How long to wait until its services are up; five minutes by default.
    wait: Option<Wait>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RestartProject {
    guest: String,
    project: String,
    /// Only this service.
    service: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ComposeLogQuery {
    /// Only this service.
    service: Option<String>,
    /// How many lines of each container; 500 by default.
    tail: Option<u32>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_projects", "GET /guests/{guest}/compose")
            .asking(Guest(Viewer), |call, client| {
                Ok(compose::status(client, call.name("guest"))?)
            })
            .summary("List a Compose guest's services, with their state and ports"),
        route("send_project", "POST /guests/{guest}/compose")
            .task(Guest(Operator), send)
            .summary("Send a project to {guest}")
            .description(
                "If files of a project with that name would be deleted or replaced, its plan names them and awaits \
                 confirmation. If Compose refuses the files, the task fails with its error, and nothing changes.",
            )
            .with_secret_body(),
        route("get_project", "GET /guests/{guest}/compose/{project}")
            .asking(Guest(Operator), |call, client| {
                require_engine(client, call.name("guest"))?;
                Ok(compose::source(
                    client,
                    call.name("guest"),
                    call.name("project"),
                )?)
            })
            .summary("Get a project's Compose file, and the names in its .env"),
        route("project_log", "GET /guests/{guest}/compose/{project}/logs")
            .asking_with_query(Guest(Operator), read_log)
            .summary("Get what a project's services have printed"),
        route(
            "restart_project",
            "POST /guests/{guest}/compose/{project}/restart",
        )
        .task(Guest(Operator), |job, it: RestartProject| {
            let target = find(&mut job.client, &it.guest, &it.project, it.service)?;
            Ok(compose::restart(&mut job.client, &target)?)
        })
        .summary("Restart project {project} of {guest}"),
        route("remove_project", "DELETE /guests/{guest}/compose/{project}")
            .task(Guest(Operator), take_down)
            .summary("Take project {project} of {guest} down"),
    ]
}

/// A query must not hold its slot until Docker has started.
fn require_engine(client: &mut Client, guest: &str) -> ApiResult<()> {
    match compose::status(client, guest)?.ready {
        true => Ok(()),
        false => Err(Code::Busy
            .error(format!("Docker has not started in {guest} yet"))
            .into()),
    }
}

fn find(
    client: &mut Client,
    guest: &str,
    project: &str,
    service: Option<String>,
) -> ApiResult<ComposeTarget> {
    require_engine(client, guest)?;
    let name = service.map_or(project.into(), |it| format!("{project}/{it}"));
    Ok(ComposeTarget::find(client, guest, Some(&name), false)?)
}

fn send(job: &mut Job, sent: SendProject) -> ApiResult<ProjectStarted> {
    check_file_access(job, &sent.guest)?;
    let mut request = UpRequest::new(sent.guest, sent.project);
    (request.replace, request.wait) = (sent.replace, sent.wait);
    let plan = compose::plan_up(&mut job.client, &request)?;
    job.approve(plan.preview())?;
    Ok(plan.execute(&mut job.client)?)
}

fn read_log(call: &Call, client: &mut Client, query: ComposeLogQuery) -> ApiResult<ComposeLog> {
    let target = find(
        client,
        call.name("guest"),
        call.name("project"),
        query.service,
    )?;
    Ok(compose::read_log(
        client,
        &target,
        query.tail.or(Some(DEFAULT_LOG_LINES)),
    )?)
}

fn take_down(job: &mut Job, request: DownRequest) -> ApiResult<Done> {
    check_file_access(job, &request.guest)?;
    let plan = compose::plan_down(&mut job.client, &request)?;
    run_on_guest(job, plan, &request.guest)
}
