//! Restarts a board for work on its disk, which it does while it boots.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::datasets::DiskReport;
use cluster_proto::service::jobs::{JobError, JobStatus, JobTask};

use super::claim::{already_claimed, running_image};
use super::outdated::OutdatedBoard;
use super::rollout::{End, Rollout, has_rejoined, unchanged};
use super::sd_card::card_state;
use crate::operations::volumes::catalog::disk_report;
use crate::operations::volumes::disks::hosts;
use crate::operations::volumes::task::BoardJob;
use crate::operations::volumes::trouble::{task_error, unresponsive};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result};

/// How long a drained board may stay busy, and how often it is asked meanwhile.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
const BUSY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn report_of(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
) -> Result<DiskReport> {
    disk_report(client, view, board)?.ok_or_else(|| unresponsive(client, board))
}

/// Refuses to change a disk during an upgrade, since a board on trial may go back to another image.
pub(super) fn check_images(client: &mut Client, view: &ClusterView) -> Result<()> {
    let answers = |it: &BoardId| view.report(*it).is_some();
    for board in hosts(view).into_iter().filter(answers) {
        if running_image(client, board)?.is_some_and(|it| it.claimant.is_some()) {
            return Err(already_claimed());
        }
        let board = OutdatedBoard::to_restart(view, board);
        if card_state(client, &board)?.on_trial {
            let why = text!(
                "{} runs its image on trial; finish `hearth upgrade` first",
                board.name
            );
            return Err(refusal(Code::Conflict, why));
        }
    }
    Ok(())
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
