//! What takes space in a pool and can go, each with the command that removes it.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::state::types::{CopyRole, DetachedVolume, Manager, Volume};
use hearth_pack::Size;

use super::disks::{Disk, VolumeInfo, disk_of, disks};
use super::inventory::VolumeRole;
use super::source::newest_copies;
use crate::operations::replicas::board_names;
use crate::operations::snapshots::copies::BACKUP_PREFIX;
use crate::plan::loss::{Loss, LossKind};
use crate::{Advice, Client, ClusterView, Result, Text};

/// How many things a note names.
const MAX_LISTED: usize = 3;

struct Item {
    /// What removing it frees at most; `None` if that has not been measured.
    bytes: Option<u64>,
    what: String,
    command: Advice,
}

/// Names the largest things that can go from the pool of `board`, if any can.
pub fn largest(view: &ClusterView, board: BoardId, disk: &Disk) -> Option<Text> {
    let volumes = disk.volumes.iter().chain(&disk.interrupted);
    let mut items = Vec::from_iter(volumes.filter_map(|it| of_volume(view, board, it)));
    let is_named = |name: &str| {
        let mut all = view.state.all_volumes();
        all.any(|it| it.options.template.as_ref().is_some_and(|it| it == name))
    };
    let templates = disk.templates.iter().filter(|it| !is_named(&it.name));
    items.extend(templates.map(|it| Item {
        bytes: Some(it.used_bytes),
        what: format!("template {}", it.name),
        command: advice!("hearth image delete {}", it.name),
    }));
    items.retain(|it| it.bytes != Some(0));
    items.sort_by_key(|it| Reverse(it.bytes.unwrap_or(u64::MAX)));
    let lines = items.iter().take(MAX_LISTED).map(|it| {
        let size = it.bytes.map(|it| format!(" ({})", Size(it)));
        text!("{}{}: {}", it.what, size.unwrap_or_default(), it.command)
    });
    let lines = Vec::from_iter(lines);
    (!lines.is_empty()).then(|| {
        text!(
            "to free the most space on {}, remove {}",
            disk.board,
            Text::join(&lines, "; ")
        )
    })
}

/// A note for each volume on `board` that is what is left of a copy which was rebuilt elsewhere.
pub fn former_copies<'a>(
    view: &'a ClusterView,
    board: BoardId,
    disk: &'a Disk,
) -> impl Iterator<Item = Text> {
    let state = &view.state;
    let has_moved_on = move |guest| {
        let set = state.replicas(guest);
        set.is_some_and(|it| it.former.has(board) && state.in_sync(guest) == it.boards)
    };
    let unused = disk
        .volumes
        .iter()
        .filter(|it| it.role == VolumeRole::Former);
    unused.filter_map(move |volume| {
        let (name, board) = (&volume.name, &disk.board);
        let mut all = state.all_volumes();
        let guest = all
            .find(|it| it.id == volume.id && has_moved_on(it.guest))?
            .guest;
        Some(text!(
            "{board} still has a former copy of volume {name} ({}), which {} no longer uses: \
             `hearth volume remove {name} --board {board}`",
            Size(volume.total_bytes()),
            view.guest_name(guest)
        ))
    })
}

/// The guest that has this volume of `board`.
fn user(view: &ClusterView, board: BoardId, volume: &VolumeInfo) -> Option<GuestId> {
    match view.state.copy_role(board, &volume.name, volume.id) {
        CopyRole::Attached(guest) => Some(guest),
        _ => None,
    }
}

fn of_volume(view: &ClusterView, board: BoardId, volume: &VolumeInfo) -> Option<Item> {
    let (name, whole) = (&volume.name, Some(volume.total_bytes()));
    let Some(guest) = user(view, board, volume) else {
        return (!volume.used).then(|| Item {
            bytes: whole,
            what: format!("the unused volume {name}"),
            command: advice!(
                "hearth volume remove {name} --board {}",
                view.board_name(board)
            ),
        });
    };
    if view.state.manager(guest) == Manager::Trial {
        return Some(Item {
            bytes: whole,
            what: format!(
                "the trial restore {}, if that has been interrupted",
                view.guest_name(guest)
            ),
            command: advice!("hearth backup run"),
        });
    }
    // The boards delete those of backups by themselves.
    let mut kept = volume
        .snapshots
        .iter()
        .filter(|it| !it.name.starts_with(BACKUP_PREFIX));
    let oldest = &kept.next()?.name;
    Some(Item {
        bytes: volume.snapshot_bytes,
        what: match kept.count() {
            0 => format!("snapshot {oldest} of {name}"),
            others => format!("the {} snapshots of {name}, oldest first", others + 1),
        },
        command: advice!(
            "hearth guest snapshot {} {oldest} --delete",
            view.guest_name(guest)
        ),
    })
}

/// The data that leaves the cluster with the `leaving` boards, while the `deleted` guests give up their volumes: the
/// kept volumes of which no other board is known to have all data, and the foreign ones on their disks.
pub fn left_on(
    client: &mut Client,
    view: &ClusterView,
    leaving: BoardSet,
    deleted: GuestSet,
) -> Result<Vec<Loss>> {
    let disks = match leaving.iter().any(|it| view.answers(it)) {
        true => disks(client, view, &[])?,
        false => Vec::new(),
    };
    let losses = |board| losses_with(view, &disks, board, leaving, deleted);
    Ok(leaving.iter().flat_map(losses).collect())
}

fn losses_with(
    view: &ClusterView,
    disks: &[(BoardId, Disk)],
    board: BoardId,
    leaving: BoardSet,
    deleted: GuestSet,
) -> Vec<Loss> {
    let volumes = || disk_of(disks, board).into_iter().flat_map(|it| &it.volumes);
    let has_equal_elsewhere = |kept: &DetachedVolume| {
        let own = volumes().find(|it| it.id == kept.id);
        // Another board may have got an old disk since the cluster state counted its copy.
        let has_equal = |other, own: &VolumeInfo| {
            let mut copies = disk_of(disks, other).into_iter().flat_map(|it| &it.volumes);
            copies.any(|it| {
                let is_same = (it.version, it.generation) == (own.version, own.generation);
                it.id == own.id && (is_same || it.generation > own.generation)
            })
        };
        let mut others = (kept.current - leaving).iter();
        others.any(|other| own.is_none_or(|own| has_equal(other, own)))
    };
    let kept = (view.state.kept_volumes())
        .filter(|it| newest_copies(it, disks).has(board) && !has_equal_elsewhere(it));
    let (is_silent, id) = (!view.answers(board), board);
    let uncompared = (view.state.kept_volumes())
        .filter(|it| is_silent && it.current.has(id) && !leaving.covers(it.current));
    let is_last_copy = |volume: &&Volume| {
        let complete = view.state.current_copies(volume, true);
        let usable = view.state.boards_of(volume) & view.state.with_data(volume.guest);
        let complete = complete.unwrap_or(usable);
        volume.is_stored() && complete.has(board) && leaving.covers(complete)
    };
    let released = deleted.iter().flat_map(|it| view.state.volumes_of(it));
    let released = released.filter(is_last_copy).map(|it| (it.id, &it.name));
    let kept = kept.map(|it| (it.id, &it.name)).chain(released);
    let kept = kept.map(|(id, name)| {
        let copy = volumes().find(|it| it.id == id);
        ("kept", name.as_str(), copy.map(|it| it.bytes))
    });
    let foreign = volumes().filter(|it| it.role == VolumeRole::Foreign);
    let foreign = foreign.map(|it| ("foreign", it.name.as_str(), Some(it.bytes)));
    let board = view.board_name(board);
    let loss = |(role, name, bytes): (&str, &str, Option<u64>)| {
        let size = bytes
            .map(|it| format!(" ({})", Size(it)))
            .unwrap_or_default();
        let text = text!(
            "the {role} volume {name}{size} leaves the cluster with {board}; `hearth volume export {name} FILE --board \
             {board}` saves it first"
        );
        Loss::new(LossKind::Volume, name, text).on(&board)
    };
    // The other boards may have got old disks, which only a comparison with this one would show.
    let uncompared = uncompared.map(|kept| {
        let (name, others) = (&kept.name, board_names(view, kept.current - leaving));
        let text = text!(
            "the kept volume {name} loses its copy on {board}, which does not answer, so it cannot be compared with \
             that on {others}"
        );
        Loss::new(LossKind::Replica, name.as_str(), text).on(&board)
    });
    kept.chain(foreign).map(loss).chain(uncompared).collect()
}
