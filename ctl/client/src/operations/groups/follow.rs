//! Waits for a group to settle.

use std::time::Duration;

use cluster_proto::ids::GroupId;
use hearth_common::plural::counted;

use super::status::{GroupState, GroupStatus, MemberState};
use crate::cluster::wait::wait_asking;
use crate::{Client, Result, Text, Waited};

/// Waits until a group is steady or deleted: its roll is over, it has its size, and all members are ready. A stuck
/// roll ends the wait like a timeout.
pub fn follow_roll(
    client: &mut Client,

    group: GroupId,
    timeout: Option<Duration>,
) -> Result<Waited> {
    let mut stuck = None;
    let waited = wait_asking(client, timeout, &mut |client, view| {
        let name = view.group_name(group);
        let status = GroupStatus::ask(client, view)?
            .into_iter()
            .find(|it| it.name == name);
        Ok(match status {
            Some(status) if status.state == GroupState::Stuck => {
                stuck = Some(pending(&status));
                Vec::new()
            }
            Some(status) => pending(&status),
            None => Vec::new(),
        })
    })?;
    Ok(stuck.map_or(waited, Waited::TimedOut))
}

fn pending(group: &GroupStatus) -> Vec<Text> {
    let GroupStatus {
        name,
        state,
        ready,
        size,
        to_replace,
        ..
    } = group;
    let progress = match state {
        GroupState::Steady => return Vec::new(),
        GroupState::Deleting => text!("group {name}: {state}"),
        _ if *to_replace > 0 => text!("group {name}: {state}, {to_replace} left to replace"),
        _ => text!(
            "group {name}: {state}, {ready} of {} ready",
            counted(size, "member")
        ),
    };
    let members = group
        .members
        .iter()
        .filter(|it| it.state != MemberState::Ready);
    let members = members.map(|it| text!("{} is {}", it.guest, it.state_text()));
    [progress]
        .into_iter()
        .chain(group.reason.clone())
        .chain(members)
        .collect()
}
