//! Protected guests, which resume on a standby board when their own is lost.
//!
//! `status` describes a guest's protection, `checkpoints` has its board's measurements, and `obstacles` explains a
//! missing standby.

pub(crate) mod checkpoints;
pub(crate) mod obstacles;
mod status;

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Protection, Wanted};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::ProtectionKind;
use crate::cluster::submit::submit;
use crate::cluster::wait::POLL_INTERVAL;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, ClusterView, Code, Done, Planned, Result, Text, Wait};

pub use checkpoints::{CheckpointRates, CheckpointStats};
pub use obstacles::ObstacleId;
pub(crate) use obstacles::volume_conflict;
pub use status::ProtectionStatus;

/// A guest's protection, with advice.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProtectionReport {
    /// The summary, and whether the standby that was waited for is ready.
    #[serde(flatten)]
    pub done: Done,
    /// The guest's name.
    pub guest: String,
    /// Its protection.
    pub protection: ProtectionStatus,
    /// What it costs, what is in the way, and what would help.
    pub notes: Vec<Text>,
}

/// Reports a guest's protection.
///
/// # Errors
/// There is no such guest, or no board answers.
pub fn query(client: &mut Client, guest: &str) -> Result<ProtectionReport> {
    let view = client.view()?;
    report(client, &view, view.guest_named(guest)?)
}

/// Changes a guest's protection.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProtectRequest {
    /// The guest's name.
    pub guest: String,
    /// The protection that it should have.
    pub kind: ProtectionKind,
    /// Whether to wait until the standby is ready. The wait ends early if there can be none.
    #[serde(default)]
    pub wait: Wait,
}

/// A checked [`ProtectRequest`].
#[derive(Debug)]
pub struct ProtectPlan(Planned<ProtectRequest>);

/// Plans to change a guest's protection.
///
/// # Errors
/// There is no such guest, its volumes do not allow that protection, or no board answers.
pub fn plan_protect(client: &mut Client, request: &ProtectRequest) -> Result<ProtectPlan> {
    executor::plan(client, request.clone()).map(ProtectPlan)
}

impl_plan!(ProtectPlan => ProtectionReport);

impl Request for ProtectRequest {
    type Found = (GuestId, [Protection; 2]);
    type Output = ProtectionReport;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let wanted = match self.kind {
            ProtectionKind::None => Protection::None,
            ProtectionKind::Memory => Protection::Memory,
            ProtectionKind::Snapshot => Protection::Snapshot,
            ProtectionKind::Unknown => {
                return Err(
                    Code::InvalidRequest.error("the protection is none, memory or snapshot")
                );
            }
        };
        let (view, name) = (client.view()?, &self.guest);
        let guest = view.guest_named(name)?;
        if let Some((why, help)) = volume_conflict(view.state.definition(guest), wanted) {
            return Err(Code::Conflict.error(format!("{name} cannot be protected: {why}; {help}")));
        }
        let next = view.state.pending(guest);
        if let Some((why, help)) = next.and_then(|it| volume_conflict(it, wanted)) {
            return Err(Code::Conflict.error(format!(
                "{name} cannot be protected as it is configured for its next start: {why}; {help}"
            )));
        }
        let effects = Effects::step(format!("set the protection of {name} to {}", self.kind));
        Ok((
            effects,
            (guest, [view.state.protection_state(guest).wanted, wanted]),
        ))
    }

    fn run(
        &self,
        client: &mut Client,
        (guest, [before, wanted]): Self::Found,
        _: &Effects,
    ) -> Result<ProtectionReport> {
        let name = &self.guest;
        // Even an operation that changes nothing would lock out the releases that do not know it.
        if [wanted, before] != [Protection::None; 2] {
            submit(client, Operation::Protect { guest, wanted })?;
        }
        let meter = client.meter(name);
        let deadline = client.deadline(self.wait.timeout().unwrap_or(Duration::MAX));
        loop {
            let view = client.view()?;
            let desired = view
                .state
                .guest(guest)
                .ok_or_else(|| view.no_guest(name))?
                .wanted;
            let mut answer = report(client, &view, guest)?;
            if !self.wait.waits() || wanted == Protection::None || desired == Wanted::Stopped {
                return Ok(answer);
            }
            let is_set = answer.protection.kind == self.kind;
            let is_ready = is_set && answer.protection.ready;
            answer.done.complete = Some(is_ready);
            // Only the leader is sure to have applied this change, so only there another value means a later one.
            let is_overruled = !is_set && view.leader == Some(view.source);
            if is_ready || is_overruled {
                return Ok(answer);
            }
            meter.status(format!("{name}: {}", answer.protection.progress()));
            let is_hopeless = obstacles::is_permanent(&view, guest);
            answer.done.code = match deadline.has_passed() {
                _ if is_hopeless => None,
                true => Some(Code::Timeout),
                false => client.pause(POLL_INTERVAL).then_some(Code::Cancelled),
            };
            if is_hopeless || answer.done.code.is_some() {
                answer.notes.push(text!(
                    "the setting stays: `hearth protect {name} --off` takes it back"
                ));
                return Ok(answer);
            }
        }
    }
}

fn report(client: &mut Client, view: &ClusterView, id: GuestId) -> Result<ProtectionReport> {
    let (guest, protection) = (
        view.guest_name(id),
        ProtectionStatus::ask(client, view, id)?,
    );
    let kind = protection.kind;
    let done = match (protection.outlook(), &protection.lacks) {
        (Some(outlook), _) => {
            text!("{guest} is protected ({kind}): if its board is lost, {outlook}")
        }
        (_, Some(why)) => text!("{guest} is to be protected ({kind}), and is not yet: {why}"),
        _ => text!(
            "{guest} is not protected: if its board is lost, so is its memory (`hearth protect {guest} --on`)"
        ),
    };
    Ok(ProtectionReport {
        done: Done::new(done),
        notes: protection.notes(view, id),
        guest,
        protection,
    })
}
