//! Finds snapshots that would not outlive a board, although their guest's copies are in sync.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};

use crate::replicas::names_of;
use crate::volumes::Disk;
use crate::volumes::disks::{disk, disk_of};
use crate::words::listed;
use crate::{Client, ClusterView, Code, Result};

/// A note for each in-sync copy that lacks snapshots, of all guests or `only` one. Only the boards in `pools` are
/// asked; the others have no snapshots.
pub(crate) fn notes(
    client: &mut Client,
    view: &ClusterView,
    pools: BoardSet,
    only: Option<GuestId>,
) -> Result<Vec<String>> {
    let guests = view.state.guests().map(|it| it.0);
    let guests: Vec<_> = guests
        .filter(|it| view.state.replicas(*it).is_some() && only.is_none_or(|only| only == *it))
        .collect();
    let in_sync = guests
        .iter()
        .fold(BoardSet(0), |all, it| all | view.state.in_sync(*it));
    let mut known: BoardSet = in_sync
        .iter()
        .filter(|it| view.report(*it).is_some())
        .collect();
    let mut disks = Vec::new();
    for board in (known & pools).iter() {
        match disk(client, view, board) {
            Ok(Some(disk)) => disks.push((board, disk)),
            Err(error) if error.code != Code::Busy => return Err(error),
            _ => known.set(board, false),
        }
    }
    let notes = guests
        .into_iter()
        .flat_map(|it| of_guest(view, it, view.state.in_sync(it) & known, &disks));
    Ok(notes.collect())
}

fn of_guest(
    view: &ClusterView,
    guest: GuestId,
    boards: BoardSet,
    disks: &[(BoardId, Disk)],
) -> Vec<String> {
    let (volumes, guest) = (names_of(&view.state, guest), view.guest_name(guest));
    let on = |board| {
        disk_of(disks, board)
            .into_iter()
            .flat_map(|it| it.snapshots(&volumes))
    };
    let note = |board| {
        let missing = boards
            .iter()
            .flat_map(on)
            .filter(|it| on(board).all(|own| own.id != it.id));
        let mut names: Vec<_> = missing.map(|it| it.name.clone()).collect();
        names.sort();
        names.dedup();
        (!names.is_empty()).then(|| {
            format!(
                "the copy of {guest} on {} lacks snapshots ({}), which may not outlive a \
                 board: see `hearth guest snapshot {guest} --list`",
                view.board_name(board),
                listed(&names, "and")
            )
        })
    };
    boards.iter().filter_map(note).collect()
}
