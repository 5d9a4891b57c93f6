//! Whether a guest has ever run, and so may have written to its volumes.

use cluster_proto::ids::GuestId;
use hearth_pack::FullClusterState;

/// False only if the cluster state proves that a guest has never run.
pub(crate) fn may_have_run(state: &FullClusterState, guest: GuestId) -> bool {
    state.replicas(guest).is_some_and(|it| it.generation != 0) || has_run(state, guest)
}

/// Whether the cluster state records a run of the guest.
pub(crate) fn has_run(state: &FullClusterState, guest: GuestId) -> bool {
    state.guest(guest).is_some_and(|it| it.has_run)
}

#[cfg(test)]
mod tests {
    use cluster_proto::limits::EVENTS;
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
