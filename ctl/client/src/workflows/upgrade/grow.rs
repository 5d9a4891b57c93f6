//! Lets a board's pool take the unused space of its disk. The board does that while it boots.

use std::slice;
use std::time::Duration;

use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::service::jobs::JobTask;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disk_restart::{check_images, report_of, restart_for};
use super::downtime::Downtime;
use super::outdated::{OutdatedBoard, check_accepted, check_restartable, predict_downtime};
use super::readiness::silent_text;
use super::rollout::{End, RollingRestart, Rollout};
use crate::operations::volumes::disks::{board_ids, hosts, no_disk};
use crate::plan::executor::{self, refusal, stale_plan};
use crate::{Client, Code, Plan, Planned, Preview, Result, Text};

/// How long a board may be away. Before its pool grows, it applies its log and finishes its deletions.
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

/// Asks to give a board's pool the unused space of its disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GrowPoolRequest {
    /// The board.
    pub board: String,
}

/// What was found, and what was done about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PoolGrown {
    /// A summary.
    pub done: Text,
    /// True if the disk has no unused space any more.
    pub complete: bool,
    /// The board.
    pub board: String,
    /// What volumes can occupy now.
    pub bytes: u64,
    /// What the pool can still gain.
    pub growth_bytes: u64,
    /// How the board's restart interrupts guests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub downtime: Vec<Downtime>,
}

/// What growing a pool would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GrowPoolPlan {
    /// What was asked for.
    pub request: GrowPoolRequest,
    /// The answer of a dry run.
    pub report: PoolGrown,
}

/// Plans to grow a pool.
///
/// # Errors
/// The board is silent, has no pool, or lacks the memory; a board runs an image on trial; or
/// the board cannot restart.
pub fn plan_grow_pool(client: &mut Client, request: &GrowPoolRequest) -> Result<GrowPoolPlan> {
    Ok(GrowPoolPlan {
        request: request.clone(),
        report: survey(client, request)?.report,
    })
}

impl Plan for GrowPoolPlan {
    type Output = PoolGrown;

    fn preview(&self) -> Preview {
        let (report, mut preview) = (&self.report, Preview::default());
        if !report.complete {
            preview.steps.push(text!(
                "{} is drained, restarts with a pool of {} instead of {}, and takes guests again",
                report.board,
                Size(report.bytes + report.growth_bytes),
                Size(report.bytes)
            ));
        }
        report
            .downtime
            .iter()
            .for_each(|it| it.add_to(&mut preview));
        preview
    }

    fn execute(self, client: &mut Client) -> Result<PoolGrown> {
        let accepted = &self.report.downtime;
        let check = |client: &mut Client| {
            let survey = survey(client, &self.request)?;
            if self.report.complete && !survey.report.complete {
                return Err(stale_plan(format!("{} restarts", survey.board.name)));
            }
            check_accepted(slice::from_ref(&survey.board), accepted).map(|()| survey)
        };
        let restart = RollingRestart {
            check: &check,
            run: &|client, survey: Survey| survey.run(client, accepted),
        };
        executor::execute(client, Planned::lossless(restart))
    }
}

struct Survey {
    report: PoolGrown,
    board: OutdatedBoard,
}

fn survey(client: &mut Client, request: &GrowPoolRequest) -> Result<Survey> {
    client.check_board_numbers()?;
    let view = client.view()?;
    let (name, id) = (
        &request.board,
        board_ids(client, slice::from_ref(&request.board))?[0],
    );
    if !hosts(&view).contains(&id) {
        return Err(no_disk(&view, id));
    }
    if view.report(id).is_none() {
        return Err(refusal(Code::Unreachable, silent_text(&view, id)));
    }
    let disk = report_of(client, &view, id)?;
    if disk.format != DiskFormat::Pool {
        return Err(no_disk(&view, id));
    }
    if disk.growth.lacks_memory {
        let why =
            text!("{name} has too little memory for the tables of a pool that fills its disk");
        return Err(refusal(Code::Unsupported, why));
    }
    let (complete, mut board) = (disk.growth.bytes == 0, OutdatedBoard::to_restart(&view, id));
    board.limit_s = RESTART_TIMEOUT.as_secs();
    if !complete {
        check_images(client, &view)?;
        check_restartable(&view, slice::from_ref(&board))?;
        predict_downtime(&view, slice::from_mut(&mut board));
    }
    let done = match complete {
        true => text!(
            "the pool of {name} has {}, and its disk has no unused space",
            Size(disk.bytes)
        ),
        false => "nothing was changed".into(),
    };
    let report = PoolGrown {
        done,
        complete,
        board: name.clone(),
        bytes: disk.bytes,
        growth_bytes: disk.growth.bytes,
        downtime: board.downtime.clone(),
    };
    Ok(Survey { report, board })
}

impl Survey {
    fn run(self, client: &mut Client, accepted: &[Downtime]) -> Result<PoolGrown> {
        let Self { mut report, board } = self;
        if report.complete {
            return Ok(report);
        }
        let (boards, mut grown) = (slice::from_ref(&board), Vec::new());
        let end = Rollout::run(client, accepted, boards, &mut grown, &|rollout, board| {
            rollout.while_drained(board, |rollout| grow(rollout, board, report.bytes))
        })?;
        if !grown.is_empty() {
            report.bytes += std::mem::take(&mut report.growth_bytes);
        }
        let size = text!("the pool of {} has {} now", board.name, Size(report.bytes));
        (report.complete, report.done) = match end {
            End::Done => (true, size),
            End::Stopped(why) if grown.is_empty() => (false, why),
            End::Stopped(why) => (true, text!("{size}; {why}")),
        };
        Ok(report)
    }
}

/// Restarts a drained board whose pool has `old_bytes`.
fn grow(rollout: &mut Rollout<'_>, board: &OutdatedBoard, old_bytes: u64) -> Result<End> {
    let (task, work) = (JobTask::GrowPool {}, "grows its pool");
    if let End::Stopped(why) = restart_for(rollout, board, task, work, RESTART_TIMEOUT)? {
        return Ok(End::Stopped(why));
    }
    let (name, view) = (&board.name, rollout.client.view()?);
    Ok(
        match report_of(rollout.client, &view, board.id())?.bytes > old_bytes {
            true => End::Done,
            false => End::Stopped(text!(
                "{name} came back without a larger pool: see `hearth board log {name}`, and try again"
            )),
        },
    )
}
