//! Lists the volumes of all boards.

use cluster_proto::service::jobs::JobTask;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disks::{Disk, disk, disk_of, hosts, marked_disks, name_list};
use super::figures::{pools, refresh};
use super::task::run_task;
use crate::operations::replicas::{boards_of, names_of};
use crate::{Client, ClusterView, Result};

/// The disks of all boards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeList {
    /// The disks of the boards that answer.
    pub boards: Vec<Disk>,
    /// The boards that do not answer, or have no disk with volumes.
    pub without: Vec<String>,
}

/// Lists the volumes on the disks of all boards. A pool that has yet to apply recent writes gives estimates.
///
/// # Errors
/// No board answers.
pub fn list(client: &mut Client) -> Result<VolumeList> {
    let view = client.view()?;
    let pools = pools(client, &view)?;
    refresh(client, &view, &pools)?;
    read_list(client, &view)
}

/// Like [`list`], after the pools have applied all earlier writes and deletions. On an SD card that can take minutes.
///
/// # Errors
/// No board answers, or one cannot count its used space.
pub fn list_exact(client: &mut Client) -> Result<VolumeList> {
    let view = client.view()?;
    let pools = pools(client, &view)?;
    run_task(client, &view, &pools, JobTask::Measure {})?;
    read_list(client, &view)
}

fn read_list(client: &mut Client, view: &ClusterView) -> Result<VolumeList> {
    let disks = marked_disks(client, view, &[])?;
    let mut without = hosts(view);
    without.retain(|it| disk_of(&disks, *it).is_none());
    Ok(VolumeList {
        boards: disks.into_iter().map(|it| it.1).collect(),
        without: name_list(view, &without),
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
        (disk.interrupted, disk.deleting, disk.templates) = Default::default();
        list.boards.push(disk);
    }
    Ok(list)
}
