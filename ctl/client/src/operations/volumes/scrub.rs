//! Has boards verify every block of a volume and its snapshots against the pool's checksums.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::datasets::ScrubReport;
use cluster_proto::service::jobs::JobTask;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::catalog::disk_report;
use super::task::{is_over, run_task, wire_name};
use super::trouble::unresponsive;
use crate::base::clock::Stopwatch;
use crate::cluster::wait::POLL_INTERVAL;
use crate::{Client, ClusterView, Code, Result, Text, Wait};

/// How long a board may be silent while it checks a volume.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// What one board's scrub of a volume has found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScrubResult {
    /// The board's name.
    pub board: String,
    /// How much it has verified.
    pub checked_bytes: u64,
    /// The number of 4 KiB blocks that failed their checksums, whether or not they were repaired since.
    pub bad_blocks: u64,
    /// True if the board is still at work, so that the counts are incomplete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
}

impl ScrubResult {
    /// The result in words.
    pub fn text(&self) -> Text {
        let (board, checked) = (&self.board, Size(self.checked_bytes));
        match self.bad_blocks {
            _ if self.pending => {
                text!("{board} is scrubbing its copy: `hearth status` will show any damage")
            }
            0 => text!("{board} has verified {checked}, and found no damage"),
            bad => text!(
                "{board} has verified {checked}, and {} KiB failed their checksums: `hearth status` shows what is \
                 not repaired",
                bad.saturating_mul(4)
            ),
        }
    }
}

/// Scrubs a volume on all `boards` at once, and waits for them until the `wait` that began with `started` is over.
pub fn scrub(
    client: &mut Client,
    view: &ClusterView,
    name: &VolumeName,
    boards: &[BoardId],
    wait: Wait,
    started: &Stopwatch,
) -> Result<Vec<ScrubResult>> {
    if boards.is_empty() {
        return Ok(Vec::new());
    }
    run_task(
        client,
        view,
        boards,
        JobTask::Scrub {
            volume: Some(wire_name(name)),
        },
    )?;
    let meter = client.meter(format!("scrubbing {name}"));
    let mut reports = vec![
        ScrubReport {
            is_running: true,
            ..ScrubReport::default()
        };
        boards.len()
    ];
    loop {
        // A board that has finished is not asked again, since its next scrub would replace the result.
        for (board, report) in boards.iter().zip(&mut reports).filter(|it| it.1.is_running) {
            *report = progress(client, view, *board)?;
        }
        if reports.iter().all(|it| !it.is_running) || is_over(wait, started) {
            break;
        }
        meter.show_part(
            reports.iter().map(|it| it.checked_bytes).sum(),
            reports.iter().map(|it| it.total_bytes).sum(),
        );
        if client.pause(POLL_INTERVAL) {
            return Err(Code::Cancelled.error(text!(
                "stopped waiting: the scrub continues, and `hearth status` shows any damage"
            )));
        }
    }
    let result = |(board, report): (&BoardId, ScrubReport)| ScrubResult {
        board: view.board_name(*board),
        checked_bytes: report.checked_bytes,
        bad_blocks: report.bad_blocks,
        pending: report.is_running,
    };
    check_not_restarted(client, view, boards)?;
    for (board, report) in boards.iter().zip(&reports) {
        if !report.is_running && report.checked_bytes < report.total_bytes {
            return Err(Code::Damaged.error(text!(
                "{} could not finish the scrub, because its disk has failed: see `hearth status`",
                view.board_name(*board)
            )));
        }
    }
    Ok(boards.iter().zip(reports).map(result).collect())
}

fn progress(client: &mut Client, view: &ClusterView, board: BoardId) -> Result<ScrubReport> {
    let deadline = client.deadline(SILENCE_TIMEOUT);
    while !deadline.has_passed() {
        if let Some(report) = disk_report(client, view, board)? {
            return Ok(report.scrub);
        }
    }
    Err(unresponsive(client, board))
}

/// A board that has restarted reports no scrub and no bad block, which must not pass for a sound volume.
fn check_not_restarted(
    client: &mut Client,
    before: &ClusterView,
    boards: &[BoardId],
) -> Result<()> {
    let now = client.view()?;
    match boards
        .iter()
        .find(|it| now.state.tenure(**it) != before.state.tenure(**it))
    {
        Some(board) => Err(Code::Unreachable.error(format!(
            "{} was away during the scrub: check the volume again",
            now.board_name(*board)
        ))),
        None => Ok(()),
    }
}
