//! Whether a guest has ever run, and so may have written to its volumes.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::EVENTS;
use cluster_proto::state::types::EventKind;
use hearth_pack::FullClusterState;

/// `None` for a guest from before version 9 if the events that are still kept have neither a start nor its creation.
pub(crate) fn has_run(state: &FullClusterState, guest: GuestId) -> Option<bool> {
    let events = state.events.iter().filter(|it| it.guest == Some(guest));
    let relevant = events.filter(|it| matches!(it.what, EventKind::Ran | EventKind::Created));
    let by_events = || relevant.last().map(|it| it.what == EventKind::Ran);
    state.has_run(guest).or_else(by_events)
}

/// False only if the cluster state proves that a guest has never run.
pub(crate) fn may_have_run(state: &FullClusterState, guest: GuestId) -> bool {
    // A full event log has dropped its oldest entries.
    let may_be_forgotten = state.run_epoch(guest).0 != 0 && state.events.len() == EVENTS;
    state.replicas(guest).is_some_and(|it| it.generation != 0)
        || has_run(state, guest).unwrap_or(may_be_forgotten)
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Operation;

    use super::*;
    use crate::testing::{Scene, WEB};

    #[test]
    fn a_guest_counts_as_having_run_when_its_events_are_forgotten() {
        let mut scene = Scene::new();
        let new = scene.create("db", 100);
        assert!(may_have_run(&scene.0.state, WEB));
        assert!(!may_have_run(&scene.0.state, new));
        for turn in 0..EVENTS {
            scene.submit(Operation::DisarmAll { on: turn % 2 == 0 });
        }
        assert!(may_have_run(&scene.0.state, WEB));
        assert!(!may_have_run(&scene.0.state, new), "it never had an owner");
    }
}
