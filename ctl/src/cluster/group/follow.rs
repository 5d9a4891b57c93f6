//! Waits for a group, and prints what it is waiting for.

use std::time::Duration;

use cluster_proto::ids::GroupId;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::Failure;

use super::text::member_state;
use super::view::{GroupState, GroupStatus, MemberState};
use crate::cluster::orders::{Waited, wait_asking};
use crate::cluster::session::Session;

/// Waits until a group is steady or deleted: its roll is over, it has its size, and all members are ready. A stuck
/// roll ends the wait like a timeout.
///
/// # Errors
/// The network is broken.
pub fn follow_roll(
    client: &mut Session,
    interrupt: &Interrupt,
    group: GroupId,
    timeout: Option<Duration>,
) -> Result<Waited, Failure> {
    let mut stuck = None;
    let waited = wait_asking(client, interrupt, timeout, &mut |client, look| {
        let name = look.group_name(group);
        let status = GroupStatus::ask(client, look)?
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

fn pending(group: &GroupStatus) -> Vec<String> {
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
        GroupState::Deleting => format!("group {name}: {state}"),
        _ if *to_replace > 0 => format!("group {name}: {state}, {to_replace} left to replace"),
        _ => format!("group {name}: {state}, {ready} of {size} members ready"),
    };
    let members = group
        .members
        .iter()
        .filter(|it| it.state != MemberState::Ready);
    let members = members.map(|it| format!("{} is {}", it.guest, member_state(it)));
    [progress]
        .into_iter()
        .chain(group.reason.clone())
        .chain(members)
        .collect()
}
