//! Tells the routine resync at a guest's start from the loss of a copy. The cluster records both as `OutOfStep`.
//!
//! A copy needs that resync if either board has restarted, or if the volumes were changed while the guest was off.

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::{Event, EventKind, Reason};

use super::happened_at;
use crate::ClusterView;

/// An owner decides on the copies within 3 s of its guest's start. The rest allows for late timestamps.
const START_WINDOW_MS: u64 = 5_000;

/// The sentence for an event by which a starting guest resyncs the copy on a board that is in the cluster.
pub(super) fn text_at_start(view: &ClusterView, event: &Event) -> Option<String> {
    let board = event.board.filter(|_| event.what == EventKind::OutOfStep)?;
    let is_relevant = |it: &&Event| {
        (it.guest, it.epoch) == (event.guest, event.epoch)
            && it.index < event.index
            && (matches!(it.what, EventKind::Owned | EventKind::Ran)
                || (it.what, it.board) == (EventKind::InStep, event.board))
    };
    let start = view.state.events.iter().filter(is_relevant).last()?;
    let elapsed_ms =
        happened_at(view, event.index)?.saturating_sub(happened_at(view, start.index)?);
    let handover =
        view.state.events.iter().find(|it| {
            (it.what, it.guest, it.epoch) == (EventKind::Handed, event.guest, event.epoch)
        });
    let verb = match handover {
        // The copy that an evacuated guest leaves behind is lost.
        Some(it) if it.cause() == Reason::DiskFailed => return None,
        Some(_) => "migrated",
        None => "started",
    };
    let is_routine = event.reason == Reason::None
        && start.what != EventKind::InStep
        && elapsed_ms <= START_WINDOW_MS
        && view.state.obstacle(event.guest?, board).is_none()
        && was_in(view, board, event);
    is_routine.then(|| {
        format!(
            "{} has {verb}, and resyncs the copy of its volumes on {}",
            event.name,
            view.board_name(board)
        )
    })
}

/// Whether `board` was in the cluster at the time of `event`.
fn was_in(view: &ClusterView, board: BoardId, event: &Event) -> bool {
    let next_change = view.state.events.iter().find(|it| {
        it.index > event.index
            && it.board == Some(board)
            && matches!(it.what, EventKind::Joined | EventKind::Fenced)
    });
    next_change.map_or(view.is_member(board), |it| it.what == EventKind::Fenced)
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{Command, Observation};

    use super::*;
    use crate::operations::events::records;
    use crate::testing::{ALPHA, BETA, Scene, WEB};

    /// The last event of a guest that drops the copy on `beta` this long after its second start.
    fn dropped_after(elapsed_ms: u64, meanwhile: fn(&mut Scene)) -> String {
        let mut scene = Scene::new();
        let (at, reason) = (scene.0.unix_ms, Reason::Crashed);
        scene.replicate();
        scene.in_sync(&[ALPHA, BETA]);
        scene.observe(WEB, Observation::Gone { reason });
        scene.place(WEB, ALPHA);
        scene.apply(Command::Clock { at });
        meanwhile(&mut scene);
        scene.in_sync(&[ALPHA]);
        scene.apply(Command::Clock {
            at: at + elapsed_ms,
        });
        records(&scene.0).pop().unwrap().text
    }

    #[test]
    fn a_migration_is_not_reported_as_a_start() {
        let text = dropped_after(2_000, |scene| {
            for board in [BETA, ALPHA] {
                scene.migrate(board);
                scene.hand_over(true, Reason::None);
                scene.observe(WEB, Observation::Running {});
            }
        });
        assert!(text.starts_with("web has migrated, and resyncs"), "{text}");
    }

    #[test]
    fn only_a_copy_that_is_lost_is_reported_as_lost() {
        let text = dropped_after(2_000, |_| {});
        assert!(
            text.starts_with("web has started, and resyncs the copy of its volumes on beta"),
            "{text}"
        );
        let rejoin = |scene: &mut Scene| {
            scene.in_sync(&[ALPHA]);
            scene.in_sync(&[ALPHA, BETA]);
        };
        for text in [
            dropped_after(10_000, |_| {}),
            dropped_after(2_000, |scene| scene.fence(BETA)),
            dropped_after(2_000, rejoin),
        ] {
            assert!(text.starts_with("web continues without the copy"), "{text}");
        }
    }
}
