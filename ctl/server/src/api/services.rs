//! Services and groups.

use hearth_client::groups::{self, GroupList, GroupRequest};
use hearth_client::services::{self, ServiceList};
use hearth_client::{Done, Plan as _};
use schemars::JsonSchema;
use serde::Deserialize;

use super::create::require_no_trunk;
use super::{LONG_WAIT, SHORT_WAIT};
use crate::access::Access::Cluster;
use crate::access::Role::{Operator, Viewer};
use crate::error::ApiResult;
use crate::http::{NoQuery, Route, route};
use crate::tasks::Job;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OneService {
    name: String,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_services", "GET /services")
            .local(Cluster(Viewer), |call, NoQuery {}| {
                let latest = call.app.monitor.latest();
                let services = latest.overview.current_status()?.services.clone();
                Ok(ServiceList { services })
            })
            .summary("List the services"),
        route("create_service", "POST /services")
            .task(Cluster(Operator), |job, request| {
                job.client.config().source.require_cluster()?;
                let plan = services::plan_create(&mut job.client, &request)?;
                job.run(plan)
            })
            .summary("Set up service {name}")
            .waiting(SHORT_WAIT),
        route("delete_service", "DELETE /services/{name}")
            .task(Cluster(Operator), |job, OneService { name }| {
                let plan = services::plan_delete(&mut job.client, &name)?;
                job.run(plan)
            })
            .summary("Delete service {name}"),
        route("list_groups", "GET /groups")
            .local(Cluster(Viewer), |call, NoQuery {}| {
                let latest = call.app.monitor.latest();
                let groups = latest.overview.current_status()?.groups.clone();
                Ok(GroupList { groups })
            })
            .summary("List the groups"),
        route("set_group", "PUT /groups/{name}")
            .task(Cluster(Operator), set_group)
            .summary("Create or change group {name}")
            .waiting(LONG_WAIT),
        route("delete_group", "DELETE /groups/{name}")
            .planned(Cluster(Operator), groups::plan_delete)
            .summary("Delete group {name}")
            .waiting(LONG_WAIT),
    ]
}

fn set_group(job: &mut Job, request: GroupRequest) -> ApiResult<Done> {
    job.client.config().source.require_cluster()?;
    require_no_trunk(job, request.from.as_ref().unwrap_or(&request.name))?;
    let plan = groups::plan_change(&mut job.client, &request)?;
    let mut preview = plan.preview();
    // The command does not ask before members without volumes end, but here stopping any guest needs a confirmation.
    let groups = groups::list(&mut job.client, None)?.groups;
    let group = groups.iter().find(|it| it.name == request.name);
    let running = group.map_or(0, |it| it.running);
    let surplus = request
        .size
        .map_or(0, |it| running.saturating_sub(it.max.into()));
    let ended = if request.restart { running } else { surplus };
    if ended > 0 {
        preview.destroys.push(text!(
            "{ended} of its {running} running members lose their memory"
        ));
    }
    job.approve(preview)?;
    Ok(plan.execute(&mut job.client)?)
}
