//! What is left to a guest whose current copy is gone. Advice names only a copy that the boards would accept.

use std::fmt::Display;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::EventKind;

use super::{board_names, boards_of, names_of};
use crate::{Advice, ClusterView, Text};

/// The boards that report their copy of a guest without an owner in this state.
pub(super) fn boards_with(view: &ClusterView, id: GuestId, readiness: Readiness) -> BoardSet {
    let reports = |board: &BoardId| view.volume_report(*board).of(id) == readiness;
    boards_of(&view.state, id).iter().filter(reports).collect()
}

/// The boards whose copy of a guest without an owner is only partly written.
pub(crate) fn incomplete_boards(view: &ClusterView, id: GuestId) -> BoardSet {
    // A report may be older than the copy's admission.
    let admitted = view.state.replicas(id).map(|_| view.state.in_sync(id));
    boards_with(view, id, Readiness::Incomplete) - admitted.unwrap_or_default()
}

/// The online boards whose copy can be forced.
pub(super) fn forceable_boards(view: &ClusterView, id: GuestId) -> BoardSet {
    let mut unusable = boards_with(view, id, Readiness::Missing) | incomplete_boards(view, id);
    let set = view.state.replicas(id);
    if set.is_some_and(|it| !it.in_sync.is_empty()) {
        // The guest has data, and these copies have never had any of it.
        unusable = unusable | boards_with(view, id, Readiness::Unused);
    }
    let boards = (boards_of(&view.state, id) - unusable).iter();
    boards.filter(|it| view.is_member(*it)).collect()
}

/// The online boards that still have a whole copy which a move has dropped.
fn former_boards(view: &ClusterView, id: GuestId) -> BoardSet {
    let is_usable = |board: &BoardId| {
        view.state.may_force_former(id, *board)
            && view.is_member(*board)
            && view.volume_report(*board).of(id) == Readiness::Ready
    };
    view.state.board_set().iter().filter(is_usable).collect()
}

/// How to continue without the copies on `lost`, as a clause.
pub(crate) fn without(view: &ClusterView, id: GuestId, lost: BoardSet) -> Text {
    let (name, usable) = (view.guest_name(id), forceable_boards(view, id) - lost);
    match newest(view, id, usable) {
        _ if usable.is_empty() => last_resort(view, id),
        Some(board) => text!(
            "`hearth volume force {name} --board {}` starts it from the copy there",
            view.board_name(board)
        ),
        None => choose_yourself(&name),
    }
}

/// The clause for copies of which none is known to be newer than the others.
pub(super) fn choose_yourself(guest: &str) -> Text {
    text!(
        "look at each copy (`hearth volume export VOLUME FILE --board BOARD`), and choose one with `hearth volume \
         force {guest} --board BOARD`"
    )
}

/// The clause for a guest without any complete replica.
pub(crate) fn last_resort(view: &ClusterView, id: GuestId) -> Text {
    let (name, former) = (view.guest_name(id), former_boards(view, id));
    let choice = match Vec::from_iter(former.iter())[..] {
        [] => return restore_or_salvage(view, id),
        [only] => text!(
            "run `hearth volume force {name} --board {}`",
            view.board_name(only)
        ),
        _ => choose_yourself(&name),
    };
    text!(
        "use the former copy on {}, unless a backup is newer (`hearth backup list`): {choice}",
        board_names(view, former)
    )
}

fn restore_or_salvage(view: &ClusterView, id: GuestId) -> Text {
    let restore = text!("restore a backup (`hearth backup list`)");
    let (incomplete, volumes) = (incomplete_boards(view, id), names_of(&view.state, id));
    let Some(board) = incomplete.iter().next() else {
        return restore;
    };
    let export = export_advice(&volumes).with_option("--board", view.board_name(board));
    text!(
        "{restore}. The copy on {} is incomplete and cannot be used, but {} saves what it has",
        board_names(view, incomplete),
        export.with_flag("--salvage", true)
    )
}

/// The command that exports one of a guest's `volumes`.
pub(crate) fn export_advice(volumes: &[impl Display]) -> Advice {
    match volumes {
        [only] => advice!("hearth volume export {only} FILE"),
        _ => advice!("hearth volume export VOLUME FILE"),
    }
}

/// The one of these copies that was in sync last, if that is known.
fn newest(view: &ClusterView, id: GuestId, boards: BoardSet) -> Option<BoardId> {
    let members = view.state.replicas(id)?.members();
    if boards.len() == 1 {
        return boards.iter().next();
    }
    if members.is_empty() {
        return None;
    }
    // The oldest events are forgotten first, so a board without one has left the set before the others.
    let departures = (view.state.events.iter())
        .filter(|it| (it.what, it.guest) == (EventKind::OutOfStep, Some(id)))
        .filter_map(|it| it.board.filter(|it| boards.has(*it)));
    (boards & members).iter().next().or(departures.last())
}
