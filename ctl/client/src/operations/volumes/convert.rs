//! Answers a request to convert running boards' disks. Boards do that when they boot, so nothing is left to do.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disks::{board_ids, hosts};
use crate::{Client, Result, Text};

/// Asks that boards' disks have pools.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConvertRequest {
    /// Only these boards; otherwise all.
    pub boards: Vec<String>,
}

/// A board with extents. None runs any more, but the API's schema names this.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ExtentDisk {
    /// The board's name.
    pub name: String,
    /// The free space in one piece that its conversion needs.
    pub needs_bytes: u64,
    /// Why it stays as it is.
    pub not_convertible: Option<String>,
    /// How its restart interrupts guests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub downtime: Vec<crate::upgrade::Downtime>,
}

/// What was found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Converted {
    /// A summary.
    pub done: Text,
    /// True, since no running board uses extents.
    pub complete: bool,
    /// Always empty.
    pub boards: Vec<ExtentDisk>,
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
            true => text!("{name} has a pool"),
            false => {
                text!("{name} has no disk in use; if it should, see `hearth board log {name}`")
            }
        }
    });
    Ok(Converted {
        done: Text::join(lines, "\n"),
        complete: true,
        boards: Vec::new(),
        converted: Vec::new(),
    })
}
