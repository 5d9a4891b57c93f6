//! Lists the volumes of all boards.

use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::service::jobs::JobTask;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::disk_report;
use super::disks::{Disk, disk_of, hosts, marked_disks, name_list};
use super::task::run_task;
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
