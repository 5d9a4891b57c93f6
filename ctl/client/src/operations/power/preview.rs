//! What a shutdown of the cluster would do, and what would not come back.

use cluster_proto::ids::{BoardId, BoardSet, GuestSet};

use super::{order, return_text};
use crate::cluster::words::duration_text;
use crate::operations::guests::lost_images::is_durable_without;
use crate::operations::replicas::board_names;
use crate::plan::executor::Effects;
use crate::{ClusterView, Loss, LossKind, Text};

/// `full` are the boards whose pools have no room for their images.
pub(super) fn of(
    view: &ClusterView,
    full: BoardSet,
    force_after_s: u16,
    wake_after_s: Option<u32>,
) -> Effects {
    let state = &view.state;
    let mut steps = Vec::from_iter(order::shutdown_waves(state).into_iter().map(|wave| {
        format!(
            "shut down {}, and pull the plug of any that still runs after {}",
            order::names(state, wave),
            duration_text(force_after_s)
        )
    }));
    let (halting, absent) = boards(view);
    let verb = if wake_after_s.is_some() {
        "idle"
    } else {
        "turn off"
    };
    steps.push(format!(
        "flush and {verb} {}; the cluster {}",
        board_names(view, halting),
        return_text(wake_after_s)
    ));
    if !absent.is_empty() {
        let names = board_names(view, absent);
        steps.push(format!(
            "leave out {names}, which nobody hears or which is still booting"
        ));
    }
    let waiting: GuestSet = state
        .guests()
        .map(|it| it.0)
        .filter(|it| state.awaits_board(*it))
        .collect();
    if !waiting.is_empty() {
        steps.push(format!(
            "pull the plug of {} at once: paused on a board that is out of the cluster",
            order::names(state, waiting)
        ));
    }
    let losses = losses(view, full).into_iter();
    Effects::steps(steps).losing(losses.map(|it| Loss::new(LossKind::Memory, "the cluster", it)))
}

/// The boards that will halt, and those that nobody hears or that have yet to join. Witnesses are in neither set, since
/// they stay on.
pub(super) fn boards(view: &ClusterView) -> (BoardSet, BoardSet) {
    let boards = view.state.boards().filter(|it| !it.1.witness);
    let all: BoardSet = boards.map(|it| it.0).collect();
    let will_halt = |it: &BoardId| view.is_heard(*it) && view.is_member(*it);
    let halting = all.iter().filter(will_halt).collect();
    (halting, all - halting)
}

/// What is only in the boards' memory.
fn losses(view: &ClusterView, full: BoardSet) -> Vec<Text> {
    let state = &view.state;
    let mut voters = state.boards().filter(|it| it.1.votes);
    if !voters.any(|it| view.has_journal(it.0)) {
        return vec![
            "no voter has a disk that works, and there is no witness: the cluster returns as its boot packages describe it, \
             without the guests and changes that came later"
                .into(),
        ];
    }
    let guests = state.guests().map(|it| it.0);
    let lacking: GuestSet = guests
        .filter(|id| {
            (state.definitions_of(*id).flat_map(|it| it.images()))
                .any(|it| !is_durable_without(view, it, full))
        })
        .collect();
    Vec::from_iter((!lacking.is_empty()).then(|| {
        text!(
            "uploaded images of {} are only in the boards' memory, and have to be uploaded again before those guests \
             can start (`hearth apply`)",
            order::names(state, lacking)
        )
    }))
}
