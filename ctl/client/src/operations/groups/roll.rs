//! Judges whether a group's rolling restart is stuck. The cluster itself never gives up on one.

use cluster_proto::ids::{GroupId, GuestId};
use cluster_proto::state::types::EventKind;

use crate::operations::events::happened_at;
use crate::{ClusterView, Text};

/// A roll is stuck when a new member has failed this often.
const STUCK_FAILURES: u8 = 3;

/// A roll is stuck when a new member is not ready this long after it was added.
const STUCK_MINUTES: u64 = 5;

/// Why the group's roll makes no progress, if it has one that does not. `obstacle` keeps it from adding a member, and
/// `now_ms` counts from 1970.
pub(crate) fn why_stuck(
    view: &ClusterView,
    id: GroupId,
    obstacle: Option<&Text>,
    now_ms: u64,
) -> Option<Text> {
    // A member that is on its way out frees memory and an address soon.
    let group = view
        .state
        .group(id)
        .filter(|it| it.is_rolling() && it.retiring.is_empty())?;
    if let Some(member) = view.state.member_halting_roll(id) {
        return Some(text!(
            "{} is stopped; start or delete it",
            view.guest_name(member)
        ));
    }
    let awaited = group.active() - group.replacing - view.state.ready_members(id);
    let failing = awaited.iter().find_map(|member| {
        let guest = view.state.guest(member)?;
        let name = &guest.name;
        if guest.failures >= STUCK_FAILURES {
            Some(text!("{name} has failed {} times", guest.failures))
        } else {
            let minutes = now_ms.saturating_sub(added_at(view, member)?) / 60_000;
            (minutes >= STUCK_MINUTES).then(|| text!("{name} is not ready after {minutes} minutes"))
        }
    });
    failing.or(obstacle.cloned())
}

/// When a member was added at the latest, in milliseconds since 1970. If that event is forgotten, it came before the
/// oldest one that is left.
fn added_at(view: &ClusterView, member: GuestId) -> Option<u64> {
    let events = || view.state.events.iter();
    let added = events().filter(|it| it.what == EventKind::MemberAdded && it.guest == Some(member));
    match added.last() {
        Some(event) => happened_at(view, event.index),
        None => events().find_map(|it| happened_at(view, it.index)),
    }
}
