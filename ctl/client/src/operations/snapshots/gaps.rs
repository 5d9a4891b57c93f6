//! Finds snapshots that would not outlive a board, although their guest's copies are in sync, and those that
//! boards have taken of diverged copies.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::replication::pool::{BACKUP_PREFIX, DIVERGED_PREFIX, UNPROVEN_PREFIX};

use crate::cluster::words::listed;
use crate::operations::replicas::fallback::export_advice;
use crate::operations::replicas::names_of;
use crate::operations::volumes::Disk;
use crate::operations::volumes::disks::{disk, disk_of};
use crate::{Client, ClusterView, Code, Result, Text};

/// The listings of some pools.
pub(crate) struct Listings {
    pub disks: Vec<(BoardId, Disk)>,
    /// The boards whose snapshots are known: those of `disks`, and those that answer and have no pool.
    known: BoardSet,
}

impl Listings {
    /// Asks the boards in `pools`; the others have no snapshots.
    pub fn ask(client: &mut Client, view: &ClusterView, pools: BoardSet) -> Result<Self> {
        let mut known: BoardSet = view
            .state
            .board_set()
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
        Ok(Self { disks, known })
    }

    /// A note for each of a guest's in-sync copies that lacks snapshots, and for each snapshot of a diverged copy.
    pub fn notes(&self, view: &ClusterView, guest: GuestId) -> Vec<Text> {
        match view.state.replicas(guest) {
            Some(_) => of_guest(
                view,
                guest,
                view.state.in_sync(guest) & self.known,
                &self.disks,
            ),
            None => Vec::new(),
        }
    }
}

fn of_guest(
    view: &ClusterView,
    guest: GuestId,
    boards: BoardSet,
    disks: &[(BoardId, Disk)],
) -> Vec<Text> {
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
            .filter(|it| {
                !it.name.starts_with(DIVERGED_PREFIX) && !it.name.starts_with(BACKUP_PREFIX)
            })
            .filter(|it| on(board).all(|own| own.id != it.id));
        let mut names: Vec<_> = missing.map(|it| it.name.clone()).collect();
        names.sort();
        names.dedup();
        (!names.is_empty()).then(|| {
            text!(
                "the copy of {guest} on {} lacks snapshots ({}), which may not outlive a \
                 board: see `hearth guest snapshot {guest} --list`. Between pools, migrating the guest to a board \
                 that has them copies them",
                view.board_name(board),
                listed(&names, "and")
            )
        })
    };
    let mut diverged = BTreeMap::new();
    for (board, disk) in disks {
        let kept = on(*board).filter(|it| it.name.starts_with(DIVERGED_PREFIX));
        diverged.extend(kept.map(|it| (&it.name, &disk.board)));
    }
    let diverged = diverged.iter().map(|(name, board)| {
        let export = export_advice(&volumes).with_option("--snapshot", name);
        let export = export.with_option("--board", board);
        if name.starts_with(UNPROVEN_PREFIX) {
            return text!(
                "{guest} has lost damaged blocks, and snapshot {name} on {board} has a copy of them that may be out of \
                 date: read it ({}), and \
                 then delete it (`hearth guest snapshot {guest} {name} --delete`)",
 export.with_flag("--salvage", true)
            );
        }
        text!(
            "{guest} continued from another copy, and snapshot {name} on {board} may have writes that it \
             lacks: read it ({export}) or return to it \
             (`hearth guest rollback {guest} {name}`), and then delete it (`hearth guest snapshot {guest} {name} \
             --delete`)"
        )
    });
    diverged.chain(boards.iter().filter_map(note)).collect()
}
