//! Reads a board's report on its disk, and the catalog of its pool.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::datasets::{DatasetEntry, DatasetKind, DatasetPage, DiskReport};
use cluster_proto::state::types::CopyRole;
use cluster_proto::wire::codec::whole;

use super::inventory::{Disk, SnapshotInfo, TemplateInfo, VolumeInfo, VolumeRole};
pub use crate::cluster::pools::disk_report;
use crate::{Client, ClusterView, Code, Result};

/// How often the listing of a catalog that keeps changing starts over.
const MAX_RESTARTS: usize = 16;

/// Checks that a guest is not paused by a full pool. A change to its volumes would wait behind its write, and hold up
/// the deletions that free space.
pub fn check_not_paused(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<()> {
    if let Some(owner) = view.owner(guest)
        && disk_report(client, view, owner)?.is_some_and(|it| it.waiting.contains(&guest))
    {
        return Err(Code::NoSpace.error(format!(
            "{} is paused, because the pool of {} is full: delete a snapshot or a volume there first",
            view.guest_name(guest), view.board_name(owner)
        )));
    }
    Ok(())
}

/// Lists the pool that `report` describes. Returns `None` if the board stops answering.
pub fn read_pool(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    report: &DiskReport,
) -> Result<Option<Disk>> {
    let Some(mut entries) = read_entries(client, board)? else {
        return Ok(None);
    };
    entries.sort_by(|a, b| (&a.name, a.time, &a.snapshot).cmp(&(&b.name, b.time, &b.snapshot)));
    let mut disk = Disk {
        board: view.board_name(board),
        format: report.format.into(),
        bytes: report.bytes,
        // No plan may count on space that the writes in the log can still take.
        free_bytes: report
            .free_bytes
            .min(report.bytes.saturating_sub(report.max_promised_bytes)),
        used_bytes: report
            .used_bytes
            .max(report.max_used_bytes.min(report.bytes)),
        ..Disk::default()
    };
    for entry in &entries {
        match entry.kind {
            DatasetKind::Volume if entry.is_ready || entry.is_taken => {
                let volume = identified(view, board, volume(entry, &entries));
                match volume.role {
                    VolumeRole::Deleted => disk.deleting.push(volume),
                    _ => disk.volumes.push(volume),
                }
            }
            DatasetKind::Volume => disk.interrupted.push(volume(entry, &[])),
            DatasetKind::Template => disk.templates.push(TemplateInfo {
                name: entry.name.to_string(),
                id: entry.id,
                time: entry.time,
                bytes: entry.bytes,
                used_bytes: entry.used_bytes,
                ready: entry.is_ready,
            }),
            DatasetKind::Snapshot => {}
        }
    }
    for volume in disk.volumes.iter_mut().chain(&mut disk.interrupted) {
        volume.estimated =
            report.is_lagging || report.is_count_outdated && !volume.snapshots.is_empty();
    }
    Ok(Some(disk))
}

fn read_entries(client: &mut Client, board: BoardId) -> Result<Option<Vec<DatasetEntry>>> {
    for _ in 0..MAX_RESTARTS {
        let (mut entries, mut from, mut edition) = (Vec::new(), 0, None);
        loop {
            let page =
                client.query_reliably(board, &ServiceMessage::AskDatasets { from }, |reply| {
                    match reply {
                        ServiceMessage::Datasets { from: of, page } if of == from => {
                            whole::<DatasetPage>(page).ok()
                        }
                        _ => None,
                    }
                })?;
            let Some(page) = page else { return Ok(None) };
            if *edition.get_or_insert(page.edition) != page.edition {
                break;
            }
            entries.extend(page.entries);
            match page.next {
                None => return Ok(Some(entries)),
                Some(next) if next > from => from = next,
                Some(_) => break,
            }
        }
    }
    Err(Code::Busy.error(format!(
        "the volumes of {} keep changing: try again",
        client.board_name(board)
    )))
}

/// Adds what a volume of `board` is to the cluster.
fn identified(view: &ClusterView, board: BoardId, volume: VolumeInfo) -> VolumeInfo {
    let id = view.state.dataset_id(board, &volume.name, volume.id);
    let role = match view.state.copy_role(board, &volume.name, id) {
        CopyRole::Attached(_) => VolumeRole::Attached,
        CopyRole::Kept => VolumeRole::Kept,
        CopyRole::Former => VolumeRole::Former,
        CopyRole::Deleted { unless_snapshot }
            if !unless_snapshot || volume.snapshots.is_empty() =>
        {
            VolumeRole::Deleted
        }
        CopyRole::Deleted { .. } | CopyRole::Foreign => VolumeRole::Foreign,
    };
    let expected = view.state.attached_on(&volume.name, BoardSet::of(board));
    let is_namesake = expected.is_some() && role != VolumeRole::Attached && volume.ready;
    VolumeInfo {
        id,
        role,
        is_namesake,
        ..volume
    }
}

fn volume(entry: &DatasetEntry, all: &[DatasetEntry]) -> VolumeInfo {
    let snapshots = all
        .iter()
        .filter(|it| it.kind == DatasetKind::Snapshot && it.name == entry.name && it.is_ready);
    let snapshots = snapshots.map(|it| SnapshotInfo {
        name: it.snapshot.to_string(),
        id: it.id,
        time: it.time,
        bytes: it.bytes,
    });
    VolumeInfo {
        name: entry.name.to_string(),
        id: entry.volume_id,
        role: VolumeRole::Foreign,
        is_namesake: false,
        bytes: entry.bytes,
        read_only: entry.is_read_only,
        used: entry.is_taken,
        ready: entry.is_ready,
        thin: entry.is_thin,
        used_bytes: entry.used_bytes,
        snapshot_bytes: entry.snapshot_bytes,
        estimated: false,
        snapshots: snapshots.collect(),
        awaits_resync: entry.awaits_resync,
        replica: entry.replica,
        generation: entry.generation,
        version: entry.version,
    }
}
