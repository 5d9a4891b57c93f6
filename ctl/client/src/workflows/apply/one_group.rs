//! Gives one group of the configuration a new template. Everything else in the cluster stays as it is.

use std::time::Duration;

use cluster_proto::state::types::Manager;
use hearth_pack as pack;

use super::groups::{GroupChanges, named};
use super::runner::Executor;
use super::types::ApplyRequest;
use crate::operations::templates;
use crate::operations::volumes::provision::Provision;
use crate::operations::volumes::template_copy;
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result, WithCode as _};

/// Checks that `plan` describes the group as the cluster has it.
pub fn require_applied(view: &ClusterView, plan: &pack::Plan, name: &str) -> Result<()> {
    let wanted = plan.first_cluster_state().code(Code::InvalidRequest)?;
    let why = if named(&wanted, name).is_none() {
        "is not in cluster.toml: add it there"
    } else if GroupChanges::between(&view.state, &wanted)
        .set
        .iter()
        .any(|it| it.name == name)
    {
        "differs from cluster.toml: correct the file if need be"
    } else {
        return Ok(());
    };
    Err(refusal(
        Code::Conflict,
        text!("group {name} {why}, and run `hearth apply`"),
    ))
}

/// Sets the group as `plan` has it. If its template changes, its members become outdated and keep running.
pub fn set(client: &mut Client, plan: &pack::Plan, name: &str) -> Result<()> {
    let (view, wanted) = (
        client.view()?,
        plan.first_cluster_state().code(Code::InvalidRequest)?,
    );
    let mut changes = GroupChanges::between(&view.state, &wanted).set;
    changes.retain(|it| it.name == name);
    let mut lacking = templates::lacking_for_groups(client, &wanted)?;
    lacking.retain(|it, _| {
        named(&wanted, name).is_some_and(|group| wanted.template_users(it).has(group.template))
    });
    template_copy::provide_all(client, &view, &lacking)?;
    plan.keep_boot_images(&client.config().path)?;
    let mut executor = Executor {
        client,
        plan,
        wanted: &wanted,
        manager: Manager::File,
        edition: 0,
        restart: false,
        changes: &changes,
        volumes: &Provision::default(),
        timeout: Duration::from_secs(ApplyRequest::DEFAULT_TIMEOUT_S),
    };
    executor.run()
}
