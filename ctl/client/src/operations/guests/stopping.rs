//! How other operations stop a guest, and what they say while it shuts down.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::limits::SHUTDOWN_GRACE_S;
use cluster_proto::state::types::{Operation, PowerOffAction, ShutdownMode, Wanted};
use hearth_pack::FullClusterState;

use crate::ClusterView;
use crate::cluster::words::duration_text;

/// Describes a guest's shutdown, if its button is being pressed.
pub(crate) fn progress(view: &ClusterView, guest: GuestId) -> Option<String> {
    let shutdown = view.state.shutdown(guest)?;
    let otherwise = match shutdown.mode {
        ShutdownMode::Request => "it is left running",
        ShutdownMode::Force => "its plug is pulled",
        ShutdownMode::Withdrawn => return None,
    };
    Some(format!(
        "{} is asked to shut down: its power button is pressed for up to {}, and then {otherwise}",
        view.guest_name(guest),
        duration_text(shutdown.timeout_s)
    ))
}

/// The operation that stops a guest for a change. One with firmware or a container first gets time to shut down.
pub(crate) fn stop_operation(view: &ClusterView, guest: GuestId) -> Operation {
    if view.state.shuts_down_cleanly(guest) {
        Operation::Shutdown {
            guest,
            then: PowerOffAction::Stop,
            timeout_s: SHUTDOWN_GRACE_S,
            force: true,
        }
    } else {
        Operation::Want {
            guest,
            wanted: Wanted::Stopped,
        }
    }
}

/// The command to advise for stopping a guest. Not every kernel can be expected to handle its button.
pub(crate) fn stop_command(state: &FullClusterState, guest: GuestId) -> String {
    let name = state.guest(guest).map_or("", |it| &it.spec.name);
    if state.shuts_down_cleanly(guest) && !state.awaits_board(guest) {
        format!("hearth guest shutdown {name}")
    } else {
        format!("hearth guest stop {name} --wait")
    }
}

/// The longest that a guest may now take before its plug is pulled. Waits must not give up earlier.
pub(crate) fn longest_grace(view: &ClusterView) -> Duration {
    let forced = view
        .state
        .guests()
        .filter_map(|it| view.state.forced_shutdown(it.0));
    Duration::from_secs(forced.map(|it| it.timeout_s).max().unwrap_or(0).into())
}
