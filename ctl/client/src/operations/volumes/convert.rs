//! Answers a request to convert running boards' disks. Boards do that when they boot, so nothing is left to do.

use cluster_proto::service::datasets::{ConvertObstacle, DiskReport};
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disks::{board_ids, hosts};
use crate::{Client, Result};

/// Asks that boards' disks have pools.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConvertRequest {
    /// Only these boards; otherwise all.
    pub boards: Vec<String>,
}

/// What was found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Converted {
    /// A summary.
    pub done: String,
    /// True, since no running board uses extents.
    pub complete: bool,
    /// Always empty.
    pub boards: Vec<String>,
    /// Always empty.
    pub converted: Vec<String>,
}

/// Says which of the requested boards have a pool.
///
/// # Errors
/// A named board does not exist, or the cluster does not answer.
pub fn confirm_pools(client: &mut Client, request: &ConvertRequest) -> Result<Converted> {
    let (view, named) = (client.view()?, board_ids(client, &request.boards)?);
    let boards = if named.is_empty() {
        hosts(&view)
    } else {
        named
    };
    let lines = boards.into_iter().map(|board| {
        let name = view.board_name(board);
        match view.state.disks.pools.has(board) {
            true => format!("{name} has a pool"),
            false => {
                format!("{name} has no disk in use; if it should, see `hearth board log {name}`")
            }
        }
    });
    Ok(Converted {
        done: Vec::from_iter(lines).join("\n"),
        complete: true,
        boards: Vec::new(),
        converted: Vec::new(),
    })
}

/// Why a board's disk cannot be converted, if that is so.
pub fn obstacle_text(report: &DiskReport) -> Option<String> {
    Some(obstacle_reason(
        report.convert_obstacle?,
        report.convert_needs_bytes,
    ))
}

/// Words an obstacle on a disk whose conversion needs `needed_bytes`.
fn obstacle_reason(obstacle: ConvertObstacle, needed_bytes: u64) -> String {
    let needed = Size(needed_bytes);
    match obstacle {
        ConvertObstacle::TooSmall => {
            format!("a pool needs a disk of at least {needed}")
        }
        ConvertObstacle::NoSpace => {
            format!("that takes {needed} of free space in one piece; remove or move a volume")
        }
        ConvertObstacle::EndInUse => {
            "a volume lies in the disk's last 4 MiB, or beyond 4 TiB; remove or move it".into()
        }
        ConvertObstacle::Misaligned => {
            "a volume is not aligned to 64 KiB; export it, and create it again".into()
        }
        ConvertObstacle::Unwritable => "the disk is read-only or has failed".into(),
        ConvertObstacle::NoMemory => {
            "the board has too little memory for a pool of this size".into()
        }
        ConvertObstacle::Failed => "the last attempt has failed; see `hearth board log`".into(),
    }
}
