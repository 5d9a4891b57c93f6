//! Streams an image to several boards at once, and continues where an interrupted import has stopped.
//!
//! A pool keeps a *resume point* with an incomplete volume: an offset, and a digest of the image up to there. An import
//! continues only if its own image has that digest, so two different files are never mixed.

mod patch;
mod reader;
mod streams;

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::service::datasets::POOLS_SINCE;
use cluster_proto::service::jobs::{
    ImportTarget, JobError, JobStatus, JobTask, Origin, ResumePoint,
};
use hearth_pack::{DiskImage, Size};
use storage::VolumeName;

use super::task::{BoardJob, explain_delay, require_release, status_interval, wire_name};
use super::trouble::{stream_blocked, task_error, unresponsive};
use crate::cluster::wait::POLL_INTERVAL;
use crate::{Client, ClusterView, Code, Error, Meter, Result};
pub use patch::{Change, Changes, Patch};
use reader::ImageReader;
pub use reader::{ContentId, summarize, thin_bytes};
use streams::{Outcome, Records};

/// How often an import is started before the command gives up.
const ATTEMPTS: u32 = 3;
/// How often the boards hear from the tool while it compares its image with what they have.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a board may take to notice that the tool of an earlier import is gone.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long after its stream a board's answer may still be one from before.
const LATE_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// An image, and what it is to become.
pub struct Import<'a> {
    pub name: &'a VolumeName,
    pub mib: u32,
    pub target: ImportTarget,
    pub image: &'a mut DiskImage,
    pub mode: ImportMode,
}

/// What the boards do with the image. All but the first need version 8 of the protocol.
pub enum ImportMode {
    /// They store all of it.
    Whole,
    /// They store only what differs from this dataset, and share the rest.
    Over(Origin),
    /// It is one chunk of this version, with which they repair that chunk of this dataset.
    Repair(Origin, u32, BlockVersion),
}

/// How one attempt has ended, short of an error.
enum Attempt {
    Done,
    /// A board cannot take a stream, for this reason.
    Unavailable(Error),
    /// This board has lost its job.
    Interrupted(BoardId),
}

impl Import<'_> {
    /// The only target that can also be sent in fragments.
    pub const PLAIN: ImportTarget = ImportTarget::Volume { is_thin: false };

    /// Returns the boards that still lack a [plain](Self::PLAIN) volume, because one of them cannot take a stream.
    pub fn run(
        mut self,
        client: &mut Client,
        view: &ClusterView,
        boards: &[BoardId],
    ) -> Result<Vec<BoardId>> {
        let is_plain = self.target == Self::PLAIN && matches!(self.mode, ImportMode::Whole);
        let mut boards = boards.to_vec();
        if is_plain && !boards.iter().all(|it| view.supports(*it, POOLS_SINCE)) {
            return Ok(boards);
        }
        boards
            .iter()
            .try_for_each(|it| require_release(client, view, *it))?;
        let (all, mut attempts) = (boards.len(), 0);
        loop {
            let mut jobs = boards
                .iter()
                .map(|it| self.job(client, *it))
                .collect::<Result<Vec<_>>>()?;
            let attempt = self.attempt(client, &mut jobs);
            boards = jobs.iter().map(|it| it.board).collect();
            attempts += 1;
            let is_unavailable = matches!(attempt, Ok(Attempt::Unavailable(_)));
            let error = match attempt {
                Ok(Attempt::Done) => return Ok(Vec::new()),
                Ok(Attempt::Interrupted(board)) if attempts < ATTEMPTS => {
                    client.note(format!(
                        "the transfer to {} was interrupted: trying again",
                        view.board_name(board)
                    ));
                    continue;
                }
                Ok(Attempt::Interrupted(board)) => unresponsive(client, board),
                Ok(Attempt::Unavailable(error)) | Err(error) => error,
            };
            if !is_unavailable && matches!(error.code, Code::Unreachable | Code::Transport) {
                return Err(error.map_message(|why| {
                    format!("{why}. On a pool, repeating the command continues the transfer")
                }));
            }
            jobs.iter().for_each(|job| job.cancel(client));
            return match error {
                _ if is_unavailable && is_plain => Ok(boards),
                error if boards.len() == all => Err(error),
                error => Err(error.map_message(|why| {
                    format!("{why}. Another board has finished: see `hearth volume list`")
                })),
            };
        }
    }

    fn job(&self, client: &Client, board: BoardId) -> Result<BoardJob> {
        let (name, mib, target) = (wire_name(self.name), self.mib, self.target);
        let cluster = client.key().cluster;
        let task = match &self.mode {
            ImportMode::Whole => JobTask::Import {
                name,
                mib,
                target,
                cluster,
            },
            ImportMode::Over(base) => JobTask::ImportOver {
                name,
                mib,
                is_thin: target != Self::PLAIN,
                base: base.clone(),
                cluster,
            },
            ImportMode::Repair(origin, chunk, version) => JobTask::Repair {
                origin: origin.clone(),
                chunk: *chunk,
                version: *version,
                cluster,
            },
        };
        BoardJob::new(board, task)
    }

    /// Runs the jobs, and removes those that succeed.
    fn attempt(&mut self, client: &mut Client, jobs: &mut Vec<BoardJob>) -> Result<Attempt> {
        let renew = |client: &Client, board| self.job(client, board);
        let points = match open(client, (self.name, self.mib), jobs, &renew)? {
            Ok(points) => points,
            Err(why) => return Ok(Attempt::Unavailable(why)),
        };
        let start = self.common_start(client, jobs, points)?;
        if start.offset > 0 {
            client.note(format!(
                "continuing an interrupted transfer after {}",
                Size(start.offset)
            ));
        }
        let meter = client.meter(self.image.path.display().to_string());
        send(
            client,
            jobs,
            &mut ImageReader::new(self.image, start),
            &meter,
        )
    }

    /// The earliest of the boards' resume points if all of them match the image, or else its start.
    fn common_start(
        &mut self,
        client: &mut Client,
        jobs: &[BoardJob],
        mut points: Vec<ResumePoint>,
    ) -> Result<ResumePoint> {
        points.sort_by_key(|it| it.offset);
        let Some(&earliest) = points.first().filter(|it| it.offset > 0) else {
            return Ok(ResumePoint::default());
        };
        let meter = client.meter(format!("comparing {}", self.image.path.display()));
        let mut reader = ImageReader::new(self.image, ResumePoint::default());
        let mut keepalive = client.deadline(KEEPALIVE_INTERVAL);
        for point in points {
            while reader.point.offset < point.offset && !reader.is_at_end() {
                reader.read_chunk()?;
                meter.show_part(reader.point.offset, earliest.offset);
                if client.is_cancelled() {
                    return Err(cancelled());
                }
                if keepalive.has_passed() {
                    jobs.iter().try_for_each(|job| job.poll(client).map(drop))?;
                    keepalive = client.deadline(KEEPALIVE_INTERVAL);
                }
            }
            if reader.point != point {
                return Ok(ResumePoint::default());
            }
        }
        Ok(earliest)
    }
}

/// Waits until all boards are receiving, and returns their resume points. Extents have to be cleared first.
fn open(
    client: &mut Client,
    (name, mib): (&VolumeName, u32),
    jobs: &mut [BoardJob],
    renew: &dyn Fn(&Client, BoardId) -> Result<BoardJob>,
) -> Result<Result<Vec<ResumePoint>>> {
    let (meter, started) = (client.meter(format!("clearing {name}")), client.stopwatch());
    let mut may_be_slow = true;
    loop {
        let (mut points, mut progress) = (Vec::new(), Vec::new());
        for job in &mut *jobs {
            match job.poll(client)? {
                JobStatus::Receiving { resume } => points.push(resume),
                JobStatus::Running { done } => {
                    if done == 0 {
                        explain_delay(client, job.board, &started, &mut may_be_slow);
                    }
                    progress.push(u64::from(done));
                }
                JobStatus::Failed {
                    error: JobError::InUse,
                } if started.elapsed() < TAKEOVER_TIMEOUT => {
                    client.sleep(KEEPALIVE_INTERVAL);
                    *job = renew(client, job.board)?;
                }
                JobStatus::Failed {
                    error: error @ (JobError::NoDisk | JobError::NeedsPool),
                } => return Ok(Err(task_error(client, job.board, error))),
                JobStatus::Failed { error } => {
                    return Err(task_error(client, job.board, error));
                }
                JobStatus::Done {} => {
                    return Err(task_error(client, job.board, JobError::Exists));
                }
            }
        }
        if points.len() == jobs.len() {
            return Ok(Ok(points));
        }
        if let Some(done @ 1..) = progress.into_iter().min() {
            meter.show(done / 10, (u64::from(mib) << 20) / 1000 * done);
            client.sleep(POLL_INTERVAL);
        }
        if client.pause(status_interval(&started)) {
            return Err(cancelled());
        }
    }
}

/// Sends all records, and removes the jobs that succeed.
fn send(
    client: &mut Client,
    jobs: &mut Vec<BoardJob>,
    records: &mut dyn Records,
    meter: &Meter,
) -> Result<Attempt> {
    match streams::send(client, jobs, records, meter)? {
        Outcome::Cancelled => Err(cancelled()),
        Outcome::Blocked(board) => Ok(Attempt::Unavailable(stream_blocked(client, board))),
        Outcome::Broken(board) => finish(client, jobs, Some(board)),
        Outcome::Delivered => finish(client, jobs, None),
    }
}

/// Waits for the boards that are making their copies durable, and removes their jobs. `broken` is a board whose stream
/// has ended early.
fn finish(
    client: &mut Client,
    jobs: &mut Vec<BoardJob>,
    mut broken: Option<BoardId>,
) -> Result<Attempt> {
    let (mut index, started) = (0, client.stopwatch());
    while let Some(job) = jobs.get(index) {
        match job.poll(client)? {
            JobStatus::Done {} => drop(jobs.remove(index)),
            JobStatus::Running { .. } if client.pause(status_interval(&started)) => {
                return Err(Code::Cancelled
                    .error("cancelled at the very end: `hearth volume list` shows the result"));
            }
            JobStatus::Running { .. } => {}
            // This may be the second answer to a request that was repeated before the stream began.
            JobStatus::Receiving { .. } if started.elapsed() < LATE_ANSWER_TIMEOUT => {
                client.sleep(status_interval(&started));
            }
            // A board that has restarted takes the request for a new job.
            JobStatus::Receiving { .. }
            | JobStatus::Failed {
                error: JobError::Abandoned,
            } => {
                broken.get_or_insert(job.board);
                index += 1;
            }
            JobStatus::Failed { error } => return Err(task_error(client, job.board, error)),
        }
    }
    Ok(broken
        .filter(|_| !jobs.is_empty())
        .map_or(Attempt::Done, Attempt::Interrupted))
}

fn cancelled() -> Error {
    Code::Cancelled.error("cancelled: no volume was created")
}
