//! Groups: copies of one guest, whose number follows their load.
//!
//! `status` and `roll` describe them, `operations` and `losses` check changes, and `follow` waits for those.

mod follow;
mod losses;
mod operations;
mod roll;
mod status;
#[cfg(test)]
mod tests;

use cluster_proto::state::types::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::key_guard::Use;
use crate::operations::containers::cleanup::remove_unused;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::plan::batch::Batch;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::Loss;
use crate::{Client, ClusterView, Done, Planned, Result, Wait, Waited};

pub(crate) use follow::follow_roll;
pub(crate) use losses::{endangered_by_size, member_losses, scaling_loss};
pub use operations::{GroupRequest, SizeRange};
pub(crate) use status::Sources;
pub use status::{GroupState, GroupStatus, MemberState, MemberStatus};

/// The answer of `hearth group` without a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupList {
    /// The groups.
    pub groups: Vec<GroupStatus>,
}

/// Returns all groups, or the one with that name.
///
/// # Errors
/// There is no such group, or no board answers.
pub fn list(client: &mut Client, name: Option<&str>) -> Result<GroupList> {
    let view = client.view()?;
    let mut groups = GroupStatus::ask(client, &view)?;
    if let Some(name) = name {
        view.group_named(name)?;
        groups.retain(|it| it.name == name);
    }
    Ok(GroupList { groups })
}

/// A checked [`GroupRequest`].
#[derive(Debug)]
pub struct GroupPlan(Planned<GroupRequest>);

/// Plans to create or change a group. The plan is empty if the group is already as requested.
///
/// # Errors
/// The request is malformed, its addresses are taken, the guest cannot be copied, or no board answers.
pub fn plan_change(client: &mut Client, request: &GroupRequest) -> Result<GroupPlan> {
    executor::plan(client, request.clone()).map(GroupPlan)
}

impl_plan!(GroupPlan => Done);

impl Request for GroupRequest {
    type Found = Batch;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Batch)> {
        let (view, name) = (client.view()?, &self.name);
        if let Ok(model) = view.guest_named(self.from.as_ref().unwrap_or(name)) {
            client.permit(&view, model, Use::Copy)?;
        }
        let learned = LearnedAddressTable::ask(client, &view)?;
        let batch = operations::plan_change(&client.outline, &view, &learned, self)?;
        let steps = batch.operations.iter().map(|it| match it {
            Operation::CreateGroup { spec, .. } => {
                format!("create group {name}: {}", operations::settings(spec))
            }
            Operation::UpdateGroup { spec, .. } => {
                format!("change group {name}: {}", operations::settings(spec))
            }
            _ => format!("replace the members of {name}, one at a time"),
        });
        let losses = losses_of(client, &view, &batch)?;
        Ok((Effects::steps(steps).losing_in(&view, losses), batch))
    }

    fn run(&self, client: &mut Client, batch: Batch, _: &Effects) -> Result<Done> {
        execute_and_wait(client, batch, &self.name, self.wait)
    }
}

/// Deletes a group and its members.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteGroupRequest {
    /// The group's name.
    pub name: String,
    /// Whether to wait until the members are gone.
    #[serde(default)]
    pub wait: Wait,
}

/// A checked [`DeleteGroupRequest`].
#[derive(Debug)]
pub struct DeleteGroupPlan(Planned<DeleteGroupRequest>);

/// Plans to delete a group.
///
/// # Errors
/// There is no such group, a service uses it, or no board answers.
pub fn plan_delete(client: &mut Client, request: &DeleteGroupRequest) -> Result<DeleteGroupPlan> {
    executor::plan(client, request.clone()).map(DeleteGroupPlan)
}

impl_plan!(DeleteGroupPlan => Done);

impl Request for DeleteGroupRequest {
    type Found = Batch;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Batch)> {
        let view = client.view()?;
        let batch = operations::plan_delete(&view, &self.name)?;
        let step = (!batch.operations.is_empty()).then(|| format!("delete group {}", self.name));
        let losses = losses_of(client, &view, &batch)?;
        Ok((Effects::steps(step).losing_in(&view, losses), batch))
    }

    fn run(&self, client: &mut Client, batch: Batch, _: &Effects) -> Result<Done> {
        execute_and_wait(client, batch, &self.name, self.wait)
    }
}

fn losses_of(client: &mut Client, view: &ClusterView, batch: &Batch) -> Result<Vec<Loss>> {
    let mut all = batch.destroys.clone();
    all.extend(member_losses(
        client,
        view,
        losses::endangered_by(view, &batch.operations),
    )?);
    all.extend(
        batch
            .operations
            .iter()
            .filter_map(|it| losses::scaling_loss_of(&view.state, it)),
    );
    Ok(all)
}

fn execute_and_wait(client: &mut Client, batch: Batch, name: &str, wait: Wait) -> Result<Done> {
    let before = client.view()?.state;
    let done = batch.execute(client)?;
    if !wait.waits() {
        return Ok(Done::new(done));
    }
    let waited = match client.view()?.state.group_named(name) {
        Some(group) => follow_roll(client, group, wait.timeout())?,
        None => Waited::Complete,
    };
    remove_unused(client, &before);
    let goal = match client.view()?.state.group_named(name) {
        Some(_) => format!("all members of {name} are ready"),
        None => format!("group {name} and its members are gone"),
    };
    Ok(Done::with_goal(done, &goal, waited))
}
