//! Which board's copy of a volume a snapshot or an export reads.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::state::types::DetachedVolume;
use cluster_proto::state::types::{Phase, Replicas, VolumeKind};
use storage::VolumeName;

use super::disks::{Disk, VolumeCopy, attachments, expected_boards};
use super::inventory::{VolumeInfo, VolumeRole};
use crate::cluster::words::listed;
use crate::operations::replicas::fallback::{incomplete_boards, last_resort};
use crate::{ClusterView, Code, Result};

/// The boards that may have the newest data of a kept volume. Beside those that the cluster state names, that is any
/// whose copy has seen a later generation: the others may have got old disks since.
pub fn newest_copies(kept: &DetachedVolume, disks: &[(BoardId, Disk)]) -> BoardSet {
    let copies = || {
        disks.iter().filter_map(|(board, disk)| {
            let copy = disk
                .volumes
                .iter()
                .find(|it| it.id == kept.id && !it.awaits_resync)?;
            Some((*board, copy.generation))
        })
    };
    let recorded = copies().filter(|it| kept.newest().has(it.0));
    let generation = recorded.map(|it| it.1).max();
    let later = copies().filter(|it| generation.is_some_and(|known| it.1 > known));
    kept.newest() | later.map(|it| it.0).collect()
}

/// True if a copy of a kept volume is gone that may have been newer than those on the `remaining` boards. Its board may
/// have yet to report that.
pub fn may_be_outdated(kept: &DetachedVolume, remaining: BoardSet) -> bool {
    kept.is_outdated() || (kept.current & remaining).is_empty() && !remaining.covers(kept.newest())
}

/// Returns the copies that hold the volume's current data: at least one, and all with the same contents. `disks` are
/// those of the boards that answer, and `named` are the boards that the user has asked for.
pub fn choose(
    view: &ClusterView,
    name: &VolumeName,
    disks: &[(BoardId, Disk)],
    named: &[BoardId],
    warn: impl FnOnce(String),
) -> Result<Vec<VolumeCopy>> {
    let is_named = |board: BoardId| named.contains(&board);
    let in_use = expected_boards(&view.state, name.as_str());
    let kept = Vec::from_iter(view.state.kept_named(name.as_str()));
    let is_wanted = |board, volume: &VolumeInfo| match (&in_use[..], &kept[..]) {
        ([], []) => true,
        ([], _) => kept
            .iter()
            .any(|it| it.id == volume.id && newest_copies(it, disks).has(board)),
        _ => volume.role == VolumeRole::Attached,
    };
    let (mut copies, mut found) = (Vec::new(), Vec::new());
    let (mut stale, mut incomplete) = (Vec::new(), None);
    for (board, disk) in disks {
        // A volume that only shares the name of a known one is read only when its board is named.
        let is_meant =
            |it: &VolumeInfo| is_named(*board) || named.is_empty() && is_wanted(*board, it);
        let Some(volume) = disk.any_volume(name).filter(|it| it.ready && is_meant(it)) else {
            continue;
        };
        found.push(volume);
        match replicas(view, name, *board).filter(|_| volume.role == VolumeRole::Attached) {
            Some((guest, _)) if incomplete_boards(view, guest).has(*board) => {
                incomplete = Some(guest)
            }
            Some((guest, set)) if !is_current(view, guest, set, *board, disk) => stale.push(*board),
            _ => copies.push(VolumeCopy {
                board: *board,
                bytes: volume.bytes,
            }),
        }
    }
    let names = |boards: &[BoardId]| {
        let names: Vec<_> = boards.iter().map(|it| view.board_name(*it)).collect();
        listed(&names, "and")
    };
    let boards: Vec<_> = copies.iter().map(|it| it.board).collect();
    let Some(&first) = boards.first() else {
        if let Some(guest) = incomplete.filter(|_| stale.is_empty()) {
            return Err(Code::Conflict.error(text!(
                "no complete copy of {name} was found. If no board with one can return, {}",
                last_resort(view, guest)
            )));
        }
        return Err(match &stale[..] { [] => Code::NotFound.error(text!(
                "no board that answers has a volume {name} with all of its data: see `hearth volume list`"
            )),
            stale => Code::Conflict.error(text!(
                "the copy of {name} on {} is not in sync, and may hold old data: read a copy \
                 that is (`hearth why` names it), or make this one count with `hearth volume \
                 force`",
                names(stale)
            )),
        });
    };
    let is_attached = found.iter().any(|it| it.role == VolumeRole::Attached);
    let set = replicas(view, name, first)
        .filter(|_| is_attached)
        .map(|it| it.1);
    if let Some(set) = set.filter(|it| !it.is_decided()) {
        // Only the disks know which copy is the newest, unless the guest has never run.
        let is_new = |board| {
            let disk = disks.iter().find(|it| it.0 == board);
            disk.is_some_and(|it| it.1.volume(name).is_none_or(|it| it.replica == 0))
        };
        if set.boards.iter().all(is_new) {
            copies.retain(|it| it.board == set.first || !boards.contains(&set.first));
        } else if named.len() == 1 {
            warn(format!(
                "it is not known whether the copy of {name} on {} is the newest",
                names(named)
            ));
        } else {
            return Err(Code::InvalidRequest.error(format!(
                "it is not known which copy of {name} is the newest: start its guest once, \
                 or choose one by --board"
            )));
        }
    } else if kept
        .iter()
        .any(|it| it.id == found[0].id && it.is_outdated())
    {
        warn(format!(
            "the volume {name} on {} may be outdated: a copy that may have been newer is gone",
            names(&boards)
        ));
    } else if matches!(found[0].role, VolumeRole::Former | VolumeRole::Foreign) {
        let what = match found[0].role {
            VolumeRole::Former => "a former copy",
            _ => "unknown to the cluster",
        };
        warn(format!(
            "the volume {name} on {} is {what}, and may be outdated",
            names(&boards)
        ));
    }
    let are_in_sync = set.is_some_and(|set| boards.iter().all(|it| set.on(*it).is_some()));
    // Versions also show what was done to a disk while its board was off.
    let are_equal = found.iter().all(|it| {
        let is_current = |kept: &&DetachedVolume| {
            kept.id == it.id && boards.iter().all(|it| kept.current.has(*it))
        };
        (it.id, it.version) == (found[0].id, found[0].version)
            && (it.version != 0 || kept.iter().any(is_current))
    });
    if copies.len() > 1 && !are_in_sync && (is_attached || !are_equal) {
        let all = names(&boards);
        return Err(Code::InvalidRequest.error(format!(
            "{all} have a volume {name}: say which one by --board"
        )));
    }
    Ok(copies)
}

/// A snapshot, and the boards that have it: at least one.
pub struct SnapshotCopies {
    pub id: u64,
    pub copies: Vec<VolumeCopy>,
}

/// Looks a snapshot up by its name. A stale copy of the volume may have an earlier snapshot of that name, so it is read
/// only if its board is named.
pub fn choose_snapshot(
    view: &ClusterView,
    name: &VolumeName,
    snapshot: &str,
    disks: &[(BoardId, Disk)],
    named: &[BoardId],
) -> Result<SnapshotCopies> {
    let boards = match named {
        [] => choose(view, name, disks, named, drop).map_err(|error| {
            let has_it = |disk: &&Disk| disk.snapshots(std::slice::from_ref(name)).any(|it| it.name == snapshot);
            match disks.iter().map(|it| &it.1).find(has_it) {
                Some(Disk { board, .. }) if error.code == Code::Conflict => Code::Conflict.error(format!(
                    "no copy of {name} that is in sync answers. `--board {board}` reads the snapshot {snapshot} \
                     there; check its date first, if you have used that name more than once"
                )),
                _ => error,
            }
        })?.iter()
            .map(|it| it.board)
            .collect(),
        _ => named.to_vec(),
    };
    let (mut ids, mut copies) = (Vec::new(), Vec::new());
    for (board, disk) in disks.iter().filter(|it| boards.contains(&it.0)) {
        if let Some(found) = disk
            .snapshots(std::slice::from_ref(name))
            .find(|it| it.name == snapshot)
        {
            ids.push(found.id);
            copies.push(VolumeCopy {
                board: *board,
                bytes: found.bytes,
            });
        }
    }
    ids.dedup();
    match ids[..] {
        [id] => Ok(SnapshotCopies { id, copies }),
        [] => Err(Code::NotFound.error(text!(
            "volume {name} has no snapshot {snapshot}: see `hearth volume list`"
        ))),
        _ => Err(Code::InvalidRequest.error(format!(
            "boards have different snapshots {snapshot} of {name}: say which one by --board"
        ))),
    }
}

/// The running guest that uses the volume on `board`, and its owner.
pub fn writer(view: &ClusterView, name: &VolumeName, board: BoardId) -> Option<(GuestId, BoardId)> {
    users(view, name, board).into_iter().find_map(|id| {
        let guest = view
            .state
            .guest(id)
            .filter(|it| it.phase != Phase::Unowned)?;
        Some((id, guest.owner))
    })
}

/// The guests that have the volume of that name on a board.
pub fn users(view: &ClusterView, name: &VolumeName, board: BoardId) -> Vec<GuestId> {
    let volumes = view.state.all_volumes();
    let matching =
        volumes.filter(|it| it.name == name.as_str() && view.state.boards_of(it).has(board));
    let guests: GuestSet = matching.map(|it| it.guest).collect();
    guests.iter().collect()
}

/// The replica group to which the volume of that name on a board belongs, and its guest.
fn replicas<'a>(
    view: &'a ClusterView,
    name: &VolumeName,
    board: BoardId,
) -> Option<(GuestId, &'a Replicas)> {
    let replicated = attachments(view, name).filter(|it| it.kind == VolumeKind::Replicated);
    let mut sets = replicated.filter_map(|it| Some((it.guest, view.state.replicas(it.guest)?)));
    sets.find(|it| it.1.boards.has(board))
}

/// True if the cluster state counts a board's copy as current, and the board's disk has not been swapped since.
fn is_current(
    view: &ClusterView,
    guest: GuestId,
    set: &Replicas,
    board: BoardId,
    disk: &Disk,
) -> bool {
    // A volume that was added to the guest has no replica name yet, so any of its volumes may show it.
    let mut volumes = view.state.replicated(guest);
    let has_replica = |name: u32| {
        volumes.any(|volume| {
            disk.volumes
                .iter()
                .any(|it| *it.name == *volume.name && it.replica == name)
        })
    };
    let in_sync = set.on(board).map(|it| it.name);
    view.state.has_data_on(guest, board) && in_sync.is_none_or(has_replica)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::volumes::disks::VolumeInfo;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// The boards whose volume `data` is chosen, or the refusal. `replicas` has each answering board's replica name.
    fn chosen(
        scene: &Scene,
        replicas: &[(BoardId, u32)],
        named: &[BoardId],
    ) -> Result<Vec<BoardId>, String> {
        let disk = |&(board, replica): &(BoardId, u32)| {
            let is_attached = expected_boards(&scene.0.state, "data").contains(&board);
            let volume = VolumeInfo {
                name: "data".into(),
                role: match is_attached {
                    true => VolumeRole::Attached,
                    false => VolumeRole::Foreign,
                },
                bytes: 1 << 20,
                read_only: false,
                used: false,
                ready: true,
                replica,
                ..VolumeInfo::default()
            };
            let disk = Disk {
                board: scene.0.board_name(board),
                bytes: 8 << 20,
                free_bytes: 0,
                volumes: vec![volume],
                ..Disk::default()
            };
            (board, disk)
        };
        let disks: Vec<_> = replicas.iter().map(disk).collect();
        match choose(
            &scene.0,
            &VolumeName::new("data").unwrap(),
            &disks,
            named,
            drop,
        ) {
            Ok(copies) => Ok(copies.iter().map(|it| it.board).collect()),
            Err(error) => Err(format!("{error:?}")),
        }
    }

    fn assert_refused(chosen: Result<Vec<BoardId>, String>, why: &str) {
        assert!(
            chosen.as_ref().is_err_and(|it| it.contains(why)),
            "{chosen:?}"
        );
    }

    #[test]
    fn only_copies_in_sync_are_read() {
        let mut scene = Scene::new();
        scene.replicate();
        scene.in_sync(&[ALPHA, BETA]);
        let all = [(ALPHA, 1), (BETA, 1), (GAMMA, 0)];
        assert_eq!(chosen(&scene, &all, &[]), Ok(vec![ALPHA, BETA]));
        // Another disk is in the board.
        assert_eq!(
            chosen(&scene, &[(ALPHA, 7), (BETA, 1)], &[]),
            Ok(vec![BETA])
        );
        scene.in_sync(&[ALPHA]);
        assert_eq!(chosen(&scene, &all, &[]), Ok(vec![ALPHA]));
        assert_refused(chosen(&scene, &all, &[BETA]), "on beta is not in sync");
        assert_refused(chosen(&scene, &all[1..], &[]), "on beta is not in sync");
    }

    #[test]
    fn nothing_is_guessed_while_the_in_sync_set_is_unknown() {
        let mut scene = Scene::new();
        scene.replicate();
        assert_eq!(
            chosen(&scene, &[(ALPHA, 0), (BETA, 0)], &[]),
            Ok(vec![ALPHA])
        );
        let used = [(ALPHA, 1), (BETA, 2)];
        assert_refused(chosen(&scene, &used, &[]), "not known which copy");
        assert_refused(chosen(&scene, &[(ALPHA, 0)], &[]), "not known which copy");
        assert_eq!(chosen(&scene, &used, &[BETA]), Ok(vec![BETA]));
    }

    #[test]
    fn a_later_generation_casts_doubt_on_the_recorded_copy_of_a_kept_volume() {
        let mut scene = Scene::new();
        scene.submit(test_kit::keep("data", &[ALPHA]));
        let kept = scene.0.state.kept_volumes().next().unwrap();
        let disk = |generation| Disk {
            volumes: vec![VolumeInfo {
                id: kept.id,
                generation,
                ..VolumeInfo::default()
            }],
            ..Disk::default()
        };
        for (own, other, is_doubtful) in [
            (7, 300, true),
            (300, 7, false),
            (7, 7, false),
            (0, 300, true),
        ] {
            let newest = newest_copies(kept, &[(ALPHA, disk(own)), (BETA, disk(other))]);
            assert_eq!((newest.has(ALPHA), newest.has(BETA)), (true, is_doubtful));
        }
    }

    #[test]
    fn an_unused_volume_never_stands_in_for_a_guests() {
        let mut scene = Scene::new();
        let both = [(ALPHA, 0), (BETA, 0)];
        assert_refused(chosen(&scene, &both, &[]), "say which one by --board");
        scene.replicate();
        let volume = &mut scene.0.state.definition_mut(WEB).unwrap().volumes[0];
        (volume.kind, volume.board) = (VolumeKind::Local, BETA);
        assert_eq!(chosen(&scene, &both, &[]), Ok(vec![BETA]));
        assert_refused(chosen(&scene, &both[..1], &[]), "no board that answers");
        assert_eq!(chosen(&scene, &both, &[ALPHA]), Ok(vec![ALPHA]));
    }
}
