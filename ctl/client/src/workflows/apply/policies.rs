//! Changes of `failover_delay`, `check` and `rejoin_grace`. None of them restarts a guest or outdates a group's member.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::GuestPolicy;
use hearth_pack::FullClusterState;

use super::step::{Change, ObjectKind, Step};
use crate::operations::policy::{differences, time_text};
use crate::plan::difference;

/// Gives `guest` the `wanted` policy. For a template, `name` is its group's.
pub fn policy_change(
    now: &FullClusterState,
    guest: GuestId,
    name: &str,
    wanted: &GuestPolicy,
) -> Option<Change> {
    let differences = differences(now.guest_policy(guest), wanted);
    let kind = match now.is_template(guest) {
        true => ObjectKind::Group,
        false => ObjectKind::Guest,
    };
    let text = format!("{kind} {name}: {}", differences.join("; "));
    let policy = wanted.clone();
    (!differences.is_empty()).then(|| {
        Step::SetPolicy {
            kind,
            guest,
            policy,
        }
        .on(name, text)
    })
}

pub fn grace_change(now: &FullClusterState, goal: &FullClusterState) -> Option<Change> {
    let grace_ms = goal.rejoin_grace_ms;
    let (old, new) = (time_text(now.rejoin_grace_ms), time_text(grace_ms));
    let text = difference("rejoin_grace", old, new)?;
    Some(Step::SetRejoinGrace { grace_ms }.on("cluster", text))
}
