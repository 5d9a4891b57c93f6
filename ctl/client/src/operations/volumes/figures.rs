//! Has boards bring their figures of used space up to date, as far as that is possible without a long checkpoint.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::service::jobs::{JobStatus, JobTask};
use storage::VolumeName;

use super::catalog::disk_report;
use super::disks::{Disk, disks, hosts};
use super::task::{BoardJob, status_interval};
use crate::{Client, ClusterView, Code, Result};

/// How long a listing or a status waits for better figures.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// A plan that waits for longer says why.
const NOTE_AFTER: Duration = Duration::from_secs(2);

/// The boards that answer and have a pool.
pub fn pools(client: &mut Client, view: &ClusterView) -> Result<Vec<BoardId>> {
    let mut pools = Vec::new();
    for board in hosts(view) {
        if disk_report(client, view, board)?.is_some_and(|it| it.format == DiskFormat::Pool) {
            pools.push(board);
        }
    }
    Ok(pools)
}

/// Waits a moment for these pools' figures. Those that are not exact by then are marked as estimates.
pub fn refresh(client: &mut Client, view: &ClusterView, pools: &[BoardId]) -> Result<()> {
    Counts::new(pools)?.wait(client, view, QUERY_TIMEOUT)
}

/// Lists all disks, for a plan that depends on what the snapshots of these volumes hold.
pub fn counted_disks(
    client: &mut Client,
    view: &ClusterView,
    volumes: &[VolumeName],
) -> Result<Vec<(BoardId, Disk)>> {
    let all = disks(client, view, &[])?;
    match count_snapshots(client, view, &all, volumes)? {
        true => disks(client, view, &[]),
        false => Ok(all),
    }
}

/// Waits until the boards know what the snapshots of these volumes hold. Returns false if there are none.
pub fn count_snapshots(
    client: &mut Client,
    view: &ClusterView,
    disks: &[(BoardId, Disk)],
    volumes: &[VolumeName],
) -> Result<bool> {
    let holders = disks
        .iter()
        .filter(|it| it.1.snapshots(volumes).next().is_some());
    let pools = Vec::from_iter(holders.map(|it| it.0));
    let mut counts = Counts::new(&pools)?;
    counts.wait(client, view, NOTE_AFTER)?;
    if !counts.running.is_empty() {
        client.note("counting what the snapshots hold");
        counts.wait(client, view, Duration::MAX)?;
    }
    let running = counts.running.first().map(|it| it.board);
    match counts.failed.first().copied().or(running) {
        None => Ok(!pools.is_empty()),
        Some(_) if client.is_cancelled() => {
            Err(Code::Cancelled.error("cancelled: nothing was changed"))
        }
        Some(board) => Err(Code::Busy.error(format!(
            "{} could not count what its snapshots hold: try again",
            view.board_name(board)
        ))),
    }
}

/// The boards that have yet to finish.
struct Counts {
    running: Vec<BoardJob>,
    failed: Vec<BoardId>,
}

impl Counts {
    fn new(pools: &[BoardId]) -> Result<Self> {
        let job = |&board: &BoardId| BoardJob::new(board, JobTask::Refresh {});
        Ok(Self {
            running: pools.iter().map(job).collect::<Result<_>>()?,
            failed: Vec::new(),
        })
    }

    fn wait(&mut self, client: &mut Client, view: &ClusterView, timeout: Duration) -> Result<()> {
        let started = client.stopwatch();
        loop {
            for job in std::mem::take(&mut self.running) {
                match job.poll(client) {
                    Err(_) | Ok(JobStatus::Failed { .. }) => self.failed.push(job.board),
                    Ok(JobStatus::Done {})
                        if disk_report(client, view, job.board)?
                            .is_none_or(|it| !it.is_counting) => {}
                    Ok(_) => self.running.push(job),
                }
            }
            if self.running.is_empty()
                || started.elapsed() >= timeout
                || client.pause(status_interval(&started))
            {
                return Ok(());
            }
        }
    }
}
