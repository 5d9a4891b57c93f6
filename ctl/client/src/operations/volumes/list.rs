//! Lists the volumes of all boards.

use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::service::jobs::JobTask;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::disk_report;
use super::disks::{Disk, disk, disk_of, hosts, marked_disks, name_list};
use super::task::run_task;
use crate::operations::replicas::{boards_of, names_of};
use crate::{Client, Result};

/// The disks of all boards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeList {
    /// The disks of the boards that answer.
    pub boards: Vec<Disk>,
    /// The boards that do not answer, or have no disk with volumes.
    pub without: Vec<String>,
}

/// Lists the volumes on the disks of all boards.
///
/// # Errors
/// No board answers.
pub fn list(client: &mut Client) -> Result<VolumeList> {
    let view = client.view()?;
    let mut pools = Vec::new();
    for board in hosts(&view) {
        if disk_report(client, &view, board)?.is_some_and(|it| it.format == DiskFormat::Pool) {
            pools.push(board);
        }
    }
    if !pools.is_empty()
        && let Err(why) = run_task(client, &view, &pools, JobTask::Measure {})
    {
        client.note(format!(
            "{why}; the figures of used space may be out of date"
        ));
    }
    let disks = marked_disks(client, &view, &[])?;
    let mut without = hosts(&view);
    without.retain(|it| disk_of(&disks, *it).is_none());
    Ok(VolumeList {
        boards: disks.into_iter().map(|it| it.1).collect(),
        without: name_list(&view, &without),
    })
}

/// Lists the copies of one guest's volumes. `without` has the boards that should have one and do not answer.
///
/// # Errors
/// There is no such guest, or no board answers.
pub fn list_of_guest(client: &mut Client, guest: &str) -> Result<VolumeList> {
    let view = client.view()?;
    let guest = view.guest_named(guest)?;
    let names = names_of(&view.state, guest);
    let mut list = VolumeList {
        boards: Vec::new(),
        without: Vec::new(),
    };
    for board in boards_of(&view.state, guest).iter() {
        let Some(mut disk) = disk(client, &view, board)? else {
            list.without.push(view.board_name(board));
            continue;
        };
        (disk.volumes).retain(|volume| names.iter().any(|it| it.as_str() == volume.name));
        (disk.interrupted, disk.templates) = (Vec::new(), Vec::new());
        list.boards.push(disk);
    }
    Ok(list)
}
