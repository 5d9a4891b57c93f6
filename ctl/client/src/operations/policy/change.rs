//! Changes the failover delay or check of a guest or group that exists.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{CheckProbe, GuestPolicy, Manager, Operation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Policy, differences};
use crate::cluster::submit::submit;
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Done, Result};

/// Asks to change a guest's failover delay or check. That needs no restart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPolicyRequest {
    /// A guest or a group. A member stands for its whole group.
    pub guest: String,
    /// The values that change. A `check` of `none` removes the check.
    pub policy: Policy,
}

/// Plans such a change.
///
/// # Errors
/// There is no such guest, a value is invalid, the check could never pass, or a board does not support it.
pub fn plan_set_policy(
    client: &mut Client,
    request: &SetPolicyRequest,
) -> Result<Planned<SetPolicyRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<SetPolicyRequest> => Done);

impl Request for SetPolicyRequest {
    type Found = Change;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Change)> {
        let change = Change::check(&client.view()?, self)?;
        Ok((Effects::step(&change.text), change))
    }

    fn run(&self, client: &mut Client, found: Change, _: &Effects) -> Result<Done> {
        let Change {
            guest,
            policy,
            manager,
            text,
        } = found;
        if let Some(policy) = policy {
            submit(client, Operation::SetPolicy { guest, policy })?;
            if manager == Manager::File {
                client.note(text!(
                    "change cluster.toml too, or the next `hearth apply` undoes this"
                ));
            }
        }
        Ok(Done::new(text))
    }
}

/// A request that has passed all checks.
pub(crate) struct Change {
    /// The guest, or the group's template.
    guest: GuestId,
    /// `None` if it has that policy already.
    policy: Option<GuestPolicy>,
    manager: Manager,
    text: String,
}

impl Change {
    fn check(view: &ClusterView, request: &SetPolicyRequest) -> Result<Self> {
        let (state, name) = (&view.state, &request.guest);
        let named = view.guest_named(name);
        let group = named
            .as_ref()
            .map_or(state.group_named(name), |it| state.group_of(*it));
        let (guest, manager, subject) = match group.and_then(|it| state.group(it)) {
            Some(group) => (
                group.template,
                group.spec.manager,
                format!("group {}", group.spec.name),
            ),
            None => named.map(|it| (it, state.manager(it), format!("guest {name}")))?,
        };
        let old = state.guest_policy(guest);
        let new = request
            .policy
            .applied_to(old)
            .map_err(|why| refusal(Code::InvalidRequest, why))?;
        let lacks = new.check.as_ref().and_then(|check| match check.probe {
            _ if request.policy.check.is_none() => None,
            CheckProbe::Agent {} => {
                (!state.machine_options(guest).has_agent_port).then_some("port for a guest agent")
            }
            CheckProbe::Container {} => (!state.is_container(guest)).then_some("container"),
            _ => state.nics(guest).next().is_none().then_some("NIC"),
        });
        if let Some(what) = lacks {
            return Err(refusal(
                Code::Conflict,
                format!("{subject} has no {what}: choose another check"),
            ));
        }
        let (text, policy) = if new == *old {
            (format!("{subject} has these settings already"), None)
        } else {
            (
                format!("{subject}: {}", differences(old, &new).join("; ")),
                Some(new),
            )
        };
        Ok(Self {
            guest,
            policy,
            manager,
            text,
        })
    }
}
