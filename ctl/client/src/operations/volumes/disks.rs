//! What the boards' disks hold, and what the cluster state expects them to hold.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::state::types::{Phase, Volume, Wanted};
use hearth_pack::{FullClusterState, Size};
use storage::VolumeName;

use super::catalog::{disk_report, read_pool};
pub use super::inventory::{Disk, SnapshotInfo, VolumeInfo, VolumeRole};
use crate::operations::replicas::{boards_of, names_of};
use crate::plan::loss::VolumeSize;
use crate::{Client, ClusterView, Code, Error, Result};

/// One board's copy of a volume.
#[derive(Clone, Copy)]
pub struct VolumeCopy {
    /// The board that has it.
    pub board: BoardId,
    /// Its size.
    pub bytes: u64,
}

/// The boards that can have a disk.
pub fn hosts(view: &ClusterView) -> Vec<BoardId> {
    let boards = view.state.boards().filter(|it| !it.1.witness);
    boards.map(|it| it.0).collect()
}

/// The disks of the `named` boards, or of all if there are none. Boards that do not answer are left out.
///
/// # Errors
/// No board answers any more.
pub fn disks(
    client: &mut Client,
    view: &ClusterView,
    named: &[BoardId],
) -> Result<Vec<(BoardId, Disk)>> {
    let mut disks = Vec::new();
    for board in hosts(view) {
        if named.is_empty() || named.contains(&board) {
            let mut found = disk(client, view, board)?;
            // An outage of the network must not pass for a board that is off, or its volumes would be skipped.
            let was_online = view.state.disks.pools.has(board) && view.report(board).is_some();
            if found.is_none() && was_online && client.view()?.report(board).is_some() {
                found = disk(client, view, board)?;
            }
            disks.extend(found.map(|disk| (board, disk)));
        }
    }
    Ok(disks)
}

/// Like [`disks`], with the volumes of stopped guests marked as used.
pub fn marked_disks(
    client: &mut Client,
    view: &ClusterView,
    named: &[BoardId],
) -> Result<Vec<(BoardId, Disk)>> {
    let mut all = disks(client, view, named)?;
    all.iter_mut().for_each(|it| mark_used(&mut it.1));
    Ok(all)
}

/// Also marks the volumes of stopped and pending guests as used. A board reports only those that are open.
fn mark_used(disk: &mut Disk) {
    for volume in &mut disk.volumes {
        volume.used |= volume.role == VolumeRole::Attached;
    }
}

/// Looks a board up in the result of [`disks`].
pub fn disk_of(disks: &[(BoardId, Disk)], board: BoardId) -> Option<&Disk> {
    disks.iter().find(|it| it.0 == board).map(|it| &it.1)
}

/// Lists a board's disk. Returns `None` if the board does not answer, or has no disk with volumes.
pub fn disk(client: &mut Client, view: &ClusterView, board: BoardId) -> Result<Option<Disk>> {
    match disk_report(client, view, board)? {
        Some(report) if report.format == DiskFormat::Pool => {
            read_pool(client, view, board, &report)
        }
        _ => Ok(None),
    }
}

/// The state of a guest's replica, according to the disk that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// The board does not answer.
    Unknown,
    /// At least one of the volumes does not exist.
    Missing,
    /// It is new, or its resync did not finish.
    New,
    /// It has been in sync, under this replica name.
    Replica(u32),
}

/// Asks a board for the state of its replica of a guest's volumes.
pub fn copy_state(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    guest: GuestId,
) -> Result<CopyState> {
    let Some(disk) = disk(client, view, board)? else {
        return Ok(CopyState::Unknown);
    };
    let find = |volume: &Volume| disk.volumes.iter().find(|it| it.id == volume.id);
    let replicas: Option<Vec<_>> = view
        .state
        .replicated(guest)
        .map(|it| Some(find(it)?.replica))
        .collect();
    Ok(match replicas.as_deref() {
        None => CopyState::Missing,
        Some([first, rest @ ..]) if *first != 0 && rest.iter().all(|it| it == first) => {
            CopyState::Replica(*first)
        }
        Some(_) => CopyState::New,
    })
}

/// A guest's volumes, each with the largest size that a board reports.
pub fn volume_sizes(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Vec<VolumeSize>> {
    let boards: Vec<_> = boards_of(&view.state, guest).iter().collect();
    let disks = disks(client, view, &boards)?;
    let sized = |name| {
        let sizes = disks.iter().filter_map(|it| Some(it.1.volume(name)?.bytes));
        VolumeSize::new(name, sizes.max())
    };
    Ok(names_of(&view.state, guest).iter().map(sized).collect())
}

/// The snapshots of a guest's volumes on `board`; `None` if the board does not answer.
pub fn snapshots_on(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    board: BoardId,
) -> Result<Option<Vec<SnapshotInfo>>> {
    let names = names_of(&view.state, guest);
    Ok(disk(client, view, board)?.map(|disk| disk.snapshots(&names).cloned().collect()))
}

/// The boards on which the cluster state expects a volume of this name.
pub fn expected_boards(state: &FullClusterState, name: &str) -> Vec<BoardId> {
    let volumes = state.all_volumes();
    let matching = volumes.filter(|it| it.name == name);
    let boards = matching.flat_map(|it| state.boards_of(it).iter());
    let mut boards: Vec<_> = boards.collect();
    boards.sort_unstable();
    boards.dedup();
    boards
}

/// True if a guest's volume or a kept one has this name, on any board.
pub fn is_known_name(state: &FullClusterState, name: &str) -> bool {
    state.volume_on(name, state.board_set()).is_some()
}

/// The cluster state's entries for local and replicated volumes called `name`.
pub fn attachments<'a>(
    view: &'a ClusterView,
    name: &'a VolumeName,
) -> impl Iterator<Item = &'a Volume> {
    let volumes = view.state.volumes();
    volumes.filter(|it| it.name == name.as_str() && it.is_stored())
}

/// The same, followed by those that guests get only at their next start.
pub fn claims<'a>(view: &'a ClusterView, name: &'a VolumeName) -> impl Iterator<Item = &'a Volume> {
    let pending = view
        .state
        .guests()
        .filter_map(|it| view.state.pending(it.0));
    let pending = pending
        .flat_map(|it| it.stored())
        .filter(|it| it.name == name.as_str());
    attachments(view, name).chain(pending)
}

/// True if a guest has an owner, or is waiting for one.
pub fn is_to_run(view: &ClusterView, id: GuestId) -> bool {
    let guest = view.state.guest(id);
    guest.is_some_and(|it| it.phase != Phase::Unowned || it.wanted == Wanted::Running)
}

/// Validates a volume's name.
///
/// # Errors
/// [`Code::InvalidRequest`], with the rule for names.
pub fn volume_name(text: &str) -> Result<VolumeName> {
    VolumeName::new(text).ok_or_else(|| {
        Code::InvalidRequest
            .error("a name has up to 63 lower-case letters, digits and inner hyphens")
    })
}

/// `wanted` if that is not taken, or else the first free one of `wanted-2`, `wanted-3` and so on.
pub fn unused_name(wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2_u32..).map(|number| format!("{wanted}-{number}"));
    let mut names = [wanted.to_string()].into_iter().chain(numbered);
    names
        .find(|it| !is_taken(it))
        .expect("only so many names are taken")
}

/// Resolves board names.
pub fn board_ids(client: &Client, names: &[String]) -> Result<Vec<BoardId>> {
    names.iter().map(|name| client.board(name)).collect()
}

/// Resolves a board name that a request may leave out.
pub fn optional_board(client: &Client, name: Option<&str>) -> Result<Option<BoardId>> {
    name.map(|name| client.board(name)).transpose()
}

/// The names of these boards, in the same order.
pub fn name_list(view: &ClusterView, boards: &[BoardId]) -> Vec<String> {
    boards.iter().map(|it| view.board_name(*it)).collect()
}

/// Rounds a size up to whole MiB.
pub fn mib(bytes: u64) -> Result<u32> {
    u32::try_from(bytes.div_ceil(1 << 20))
        .map_err(|_| Code::NoSpace.error(format!("{} are more than any disk has", Size(bytes))))
}

/// The error for a board whose disk is unknown.
pub fn no_disk(view: &ClusterView, board: BoardId) -> Error {
    Code::Unreachable.error(text!(
        "{} does not answer, or has no disk with volumes: see `hearth volume list`",
        view.board_name(board)
    ))
}

/// The error for a volume that no answering board has.
pub fn no_volume(name: &VolumeName) -> Error {
    Code::NotFound.error(text!(
        "no board that answers has a volume {name}: see `hearth volume list`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, BETA, Scene};

    #[test]
    fn obstacles_are_reported_before_anything_changes() {
        let volume = |name: &str, used| VolumeInfo {
            name: name.into(),
            bytes: 64 << 20,
            read_only: false,
            used,
            ready: true,
            ..VolumeInfo::default()
        };
        let disk = Disk {
            board: "alpha".into(),
            bytes: 1 << 30,
            free_bytes: 512 << 20,
            volumes: vec![volume("data", true), volume("old", false)],
            ..Disk::default()
        };
        let create = |name, mib| disk.check_creatable(&volume_name(name)?, mib);
        let remove = |name| disk.check_removable(&volume_name(name)?).map(drop);
        for (result, code, text) in [
            (
                remove("data"),
                Code::Conflict,
                "the volume data of alpha belongs to a guest",
            ),
            (
                create("data", 8),
                Code::AlreadyExists,
                "alpha has a volume data already, which is a guest's",
            ),
            (
                create("old", 8),
                Code::AlreadyExists,
                "alpha has a volume old of 64 MiB already",
            ),
            (
                create("new", 513),
                Code::NoSpace,
                "alpha has no space for 513 MiB",
            ),
            (remove("new"), Code::NotFound, "alpha has no volume new"),
        ] {
            let error = result.unwrap_err();
            assert!(
                error.code == code && error.message.starts_with(text),
                "{error:?}"
            );
        }
        assert!(create("new", 512).is_ok() && remove("old").is_ok());
    }

    #[test]
    fn a_volume_that_a_guest_waits_for_is_made_where_it_is_to_be() {
        let mut scene = Scene::new();
        let name = VolumeName::new("data").unwrap();
        assert_eq!(expected_boards(&scene.0.state, name.as_str()), []);
        scene.replicate();
        let data = &scene.0.state.all_volumes().last();
        let name = VolumeName::new(&data.expect("one").name).unwrap();
        assert_eq!(
            expected_boards(&scene.0.state, name.as_str()),
            [ALPHA, BETA]
        );
    }
}
