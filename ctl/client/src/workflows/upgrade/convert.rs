//! Converts boards' disks from extents to pools. A board does that while it boots, so this is a rolling restart.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::datasets::{ConvertObstacle, DiskFormat, DiskReport, POOLS_SINCE};
use cluster_proto::service::jobs::{JobError, JobStatus, JobTask};
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Upgraded;
use super::claim::{already_claimed, running_image};
use super::downtime::Downtime;
use super::outdated::{OutdatedBoard, check_accepted, check_restartable, predict_downtime};
use super::readiness::silent_text;
use super::rollout::{End, RollingRestart, Rollout, has_rejoined, unchanged};
use super::sd_card::card_state;
use crate::operations::volumes::catalog::disk_report;
use crate::operations::volumes::convert::{
    IRREVERSIBLE, obstacle_code, obstacle_reason, obstacle_text,
};
use crate::operations::volumes::disks::{board_ids, hosts, no_disk};
use crate::operations::volumes::task::{BoardJob, require_release};
use crate::operations::volumes::trouble::{task_error, unresponsive};
use crate::plan::executor::{self, refusal, stale_plan};
use crate::{Client, ClusterView, Code, Plan, Planned, Preview, Result};

/// How long a drained board may stay busy, and how often it is asked meanwhile.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a board may be away: for its restart, and for each GiB of volumes that it may have to read from a slow
/// SD card.
const RESTART_TIMEOUT: Duration = Duration::from_secs(180);
const TIMEOUT_PER_GIB: Duration = Duration::from_secs(120);

/// Asks to convert disks with extents to pools.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConvertRequest {
    /// Only these boards; otherwise all that can be converted.
    pub boards: Vec<String>,
}

/// A board whose disk has extents, or that does not answer.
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
    pub downtime: Vec<Downtime>,
}

/// What was found, and what was done about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Converted {
    /// A summary.
    pub done: String,
    /// True if none of the requested boards has extents any more.
    pub complete: bool,
    /// The boards that had extents.
    pub boards: Vec<ExtentDisk>,
    /// Those of them that have a pool now.
    pub converted: Vec<String>,
}

/// What a conversion would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvertPlan {
    /// What was asked for.
    pub request: ConvertRequest,
    /// The answer of a dry run. The execution converts no boards but those listed here as convertible.
    pub report: Converted,
}

/// Plans a conversion.
///
/// # Errors
/// A board runs an earlier release or an image on trial, there is no leader, a restart would cost the quorum because a
/// voter is missing, or a named disk or every disk cannot be converted.
pub fn plan_convert(client: &mut Client, request: &ConvertRequest) -> Result<ConvertPlan> {
    Ok(ConvertPlan {
        request: request.clone(),
        report: survey(client, request)?.report,
    })
}

impl Plan for ConvertPlan {
    type Output = Converted;

    fn preview(&self) -> Preview {
        let mut preview = Preview::default();
        for board in &self.report.boards {
            preview.steps.push(match &board.not_convertible {
                Some(why) => format!("{} stays as it is: {why}", board.name),
                None => format!(
                    "{} is drained, restarts with a pool that takes up to {} of its free space, and takes guests again",
                    board.name, Size(board.needs_bytes)
                ),
            });
            board.downtime.iter().for_each(|it| it.add_to(&mut preview));
        }
        preview.steps.push(IRREVERSIBLE.into());
        preview
    }

    fn execute(self, client: &mut Client) -> Result<Converted> {
        let announced = self.report.boards.iter().flat_map(|it| &it.downtime);
        let accepted = &Vec::from_iter(announced.cloned());
        let restart = RollingRestart {
            check: &|client| self.check(client, accepted),
            run: &|client, survey| survey.run(client, accepted),
        };
        executor::execute(client, Planned::lossless(restart))
    }
}

impl ConvertPlan {
    fn check(&self, client: &mut Client, accepted: &[Downtime]) -> Result<Survey> {
        let survey = survey(client, &self.request)?;
        let planned = self.report.boards.iter();
        let planned = planned.filter(|it| it.not_convertible.is_none());
        let is_planned = |name| planned.clone().any(|it| &it.name == name);
        if let Some(board) = survey.restarts.iter().find(|it| !is_planned(&it.name)) {
            return Err(stale_plan(format!("{} is converted", board.name)));
        }
        check_accepted(&survey.restarts, accepted).map(|()| survey)
    }
}

impl Survey {
    fn run(self, client: &mut Client, accepted: &[Downtime]) -> Result<Converted> {
        let mut report = self.report;
        if report.complete {
            return Ok(report);
        }
        let done = &mut report.converted;
        let end = Rollout::run(client, accepted, &self.restarts, done, &|rollout, board| {
            rollout.while_drained(board, |rollout| convert(rollout, board))
        })?;
        report.done = match &report.converted[..] {
            [] => "no conversion has finished".into(),
            names => format!("converted: {}", names.join(", ")),
        };
        match end {
            End::Done => report.complete = report.converted.len() == report.boards.len(),
            End::Stopped(why) => {
                report.done = format!("{why}. The conversion stops here; {}", report.done)
            }
        }
        for board in &report.boards {
            if board.not_convertible.is_some() {
                report.done += &format!("; {} stays as it is", board.name);
            }
        }
        Ok(report)
    }
}

const OFFER_START: &str = "`hearth volume convert` gives";

impl Upgraded {
    /// True if converting disks to pools is among what is left to do.
    pub fn offers_conversion(&self) -> bool {
        self.next.iter().any(|it| it.starts_with(OFFER_START))
    }

    /// Replaces that offer by its outcome.
    pub fn add_conversion(&mut self, converted: &Converted) {
        self.next.retain(|it| !it.starts_with(OFFER_START));
        self.done = format!("{}; {}", self.done, converted.done);
    }
}

/// Suggests a conversion if every board has an image with pools for good, and a disk can be converted.
pub(super) fn offer(client: &mut Client) -> Option<String> {
    let view = client.view().ok()?;
    let mut names = Vec::new();
    for board in hosts(&view) {
        let report = disk_report(client, &view, board).ok()??;
        if report.format == DiskFormat::Extents && report.convert_obstacle.is_none() {
            names.push(view.board_name(board));
        }
    }
    (!names.is_empty() && check_images(client, &view).is_ok()).then(|| {
        format!("{OFFER_START} {} a pool, for snapshots, thin volumes and checksums; it cannot be undone", names.join(", "))
    })
}

/// Refuses to give these boards an image without pools if one of them has a pool.
pub(super) fn refuse_downgrade(
    client: &mut Client,
    view: &ClusterView,
    boards: &[OutdatedBoard],
) -> Result<()> {
    for board in boards
        .iter()
        .filter(|it| !it.witness && view.supports(it.id(), POOLS_SINCE))
    {
        if report_of(client, view, board.id())?.format == DiskFormat::Pool {
            let why = format!(
                "this image cannot read the pool of {}, which would lose its volumes; use a later one",
                board.name
            );
            return Err(refusal(Code::Unsupported, why));
        }
    }
    Ok(())
}

pub(super) fn report_of(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
) -> Result<DiskReport> {
    disk_report(client, view, board)?.ok_or_else(|| unresponsive(client, board))
}

/// A conversion ends the way back to an earlier release, so all boards that answer must be past that.
pub(super) fn check_images(client: &mut Client, view: &ClusterView) -> Result<()> {
    let answers = |it: &BoardId| view.report(*it).is_some();
    for board in hosts(view).into_iter().filter(answers) {
        require_release(client, view, board)?;
        if running_image(client, board)?.is_some_and(|it| it.claimant.is_some()) {
            return Err(already_claimed());
        }
        let board = OutdatedBoard::to_restart(view, board);
        if card_state(client, &board)?.on_trial {
            let why = format!(
                "{} runs its image on trial; finish `hearth upgrade` first",
                board.name
            );
            return Err(refusal(Code::Conflict, why));
        }
    }
    Ok(())
}

struct Survey {
    report: Converted,
    /// The boards that can be converted.
    restarts: Vec<OutdatedBoard>,
}

fn survey(client: &mut Client, request: &ConvertRequest) -> Result<Survey> {
    client.check_board_numbers()?;
    let (view, named) = (client.view()?, board_ids(client, &request.boards)?);
    let mut hosts = hosts(&view);
    if let Some(witness) = named.iter().find(|it| !hosts.contains(it)) {
        return Err(no_disk(&view, *witness));
    }
    check_images(client, &view)?;
    let (mut boards, mut restarts, mut refused) = (Vec::new(), Vec::new(), None);
    hosts.retain(|it| named.is_empty() || named.contains(it));
    for board in hosts {
        let mut disk = ExtentDisk {
            name: view.board_name(board),
            needs_bytes: 0,
            not_convertible: None,
            downtime: Vec::new(),
        };
        if view.report(board).is_none() {
            let why = disk.not_convertible.insert(silent_text(&view, board));
            refused.get_or_insert(refusal(Code::Unreachable, why));
            boards.push(disk);
            continue;
        }
        let report = report_of(client, &view, board)?;
        match report.format {
            DiskFormat::Extents => {}
            DiskFormat::None if !named.is_empty() => return Err(no_disk(&view, board)),
            DiskFormat::None | DiskFormat::Pool => continue,
        }
        disk.needs_bytes = report.convert_needs_bytes;
        match report.convert_obstacle {
            None | Some(ConvertObstacle::Failed) => {
                let mut restart = OutdatedBoard::to_restart(&view, board);
                restart.limit_s = restart_timeout(&report).as_secs();
                restarts.push(restart);
            }
            Some(obstacle) => {
                let why = obstacle_reason(obstacle, disk.needs_bytes);
                let text = format!("{} cannot be converted: {why}", disk.name);
                refused.get_or_insert(refusal(obstacle_code(obstacle), text));
                disk.not_convertible = Some(why);
            }
        }
        boards.push(disk);
    }
    if let Some(error) = refused.filter(|_| restarts.is_empty() || !named.is_empty()) {
        return Err(error);
    }
    let complete = boards.is_empty();
    check_restartable(&view, &restarts)?;
    predict_downtime(&view, &mut restarts);
    let convertible = boards.iter_mut().filter(|it| it.not_convertible.is_none());
    for (disk, restart) in convertible.zip(&restarts) {
        disk.downtime.clone_from(&restart.downtime);
    }
    let done = match complete {
        true => "there is no disk with extents to convert".into(),
        false => "nothing was changed".into(),
    };
    Ok(Survey {
        report: Converted {
            done,
            complete,
            boards,
            converted: Vec::new(),
        },
        restarts,
    })
}

fn restart_timeout(disk: &DiskReport) -> Duration {
    RESTART_TIMEOUT + TIMEOUT_PER_GIB * u32::try_from(disk.used_bytes >> 30).unwrap_or(u32::MAX)
}

fn convert(rollout: &mut Rollout<'_>, board: &OutdatedBoard) -> Result<End> {
    let (name, view) = (&board.name, rollout.client.view()?);
    let timeout = restart_timeout(&report_of(rollout.client, &view, board.id())?);
    let (task, work) = (JobTask::Convert {}, "converts its disk");
    if let End::Stopped(why) = restart_for(rollout, board, task, work, timeout)? {
        return Ok(End::Stopped(why));
    }
    let view = rollout.client.view()?;
    let report = report_of(rollout.client, &view, board.id())?;
    if report.format == DiskFormat::Pool {
        rollout.client.step(format!("{name}: has a pool"));
        return Ok(End::Done);
    }
    let why = obstacle_text(&report).unwrap_or("look at its log, and try again".into());
    Ok(End::Stopped(format!(
        "{name} came back without a pool: {why}"
    )))
}

/// Has a drained board record a task for its next boot and restart, and waits until it is back. `work` words the task.
pub(super) fn restart_for(
    rollout: &mut Rollout<'_>,
    board: &OutdatedBoard,
    task: JobTask,
    work: &str,
    timeout: Duration,
) -> Result<End> {
    let (name, id, client) = (&board.name, board.id(), &mut *rollout.client);
    let before = client.view()?.state.board(id).map(|it| it.incarnation);
    let job = BoardJob::new(id, task)?;
    let deadline = client.deadline(BUSY_TIMEOUT);
    loop {
        if client.is_cancelled() {
            return Ok(unchanged(board));
        }
        match job.poll(client) {
            Ok(JobStatus::Failed {
                error: JobError::Busy,
            }) if !deadline.has_passed() => client.sleep(BUSY_INTERVAL),
            Ok(JobStatus::Failed { error }) => {
                return Ok(End::Stopped(task_error(client, id, error).message));
            }
            // A board may restart before its answer has left.
            Ok(_) | Err(_) => break,
        }
    }
    client.step(format!("{name}: restarts and {work}"));
    let waited = rollout.wait_until_back(timeout, name, |view| has_rejoined(view, id, before))?;
    Ok(End::of_restart(&waited, name))
}
