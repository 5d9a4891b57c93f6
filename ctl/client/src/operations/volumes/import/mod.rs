//! Streams an image to several boards at once, and continues where an interrupted import has stopped.
//!
//! A pool keeps a *resume point* with an incomplete volume: an offset, and a digest of the image up to there. An import
//! continues only if its own image has that digest, so two different files are never mixed. An image whose contents
//! have a known digest uses that at every point, and so continues without being read again.

mod patch;
mod reader;
mod streams;

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::replication::block_version::BlockVersion;
use cluster_proto::service::jobs::{
    ImportTarget, JobError, JobStatus, JobTask, Origin, ResumePoint,
};
use cluster_proto::state::types::Digest;
use hearth_pack::{DiskImage, Size};
use storage::VolumeName;

use super::task::{BoardJob, explain_delay, require_answers, status_interval, wire_name};
use super::trouble::{stream_blocked, task_error, unresponsive};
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
    /// The name of the new dataset.
    pub name: &'a VolumeName,
    /// Its size in MiB.
    pub mib: u32,
    /// Its kind.
    pub target: ImportTarget,
    /// Its contents.
    pub image: &'a mut DiskImage,
    /// What the boards do with them.
    pub mode: ImportMode,
}

/// What the boards do with the image.
pub enum ImportMode {
    /// They store all of it.
    Whole,
    /// They store only what differs from this dataset, and share the rest.
    Over(Origin),
    /// One of those two, for contents with this digest. Whatever ends it, the boards keep what has arrived for a day.
    Identified(Digest, Option<Origin>),
    /// It is one chunk of this version, with which they repair that chunk of this dataset.
    Repair(Origin, u32, BlockVersion),
}

/// How one attempt has ended, short of an error.
enum Attempt {
    Done,
    /// This board answers requests, but not in its stream.
    Blocked(BoardId),
    /// This board has lost its job.
    Interrupted(BoardId),
}

impl<'a> Import<'a> {
    /// An import that shares nothing with other datasets.
    pub fn whole(
        name: &'a VolumeName,
        mib: u32,
        target: ImportTarget,
        image: &'a mut DiskImage,
    ) -> Self {
        Self {
            name,
            mib,
            target,
            image,
            mode: ImportMode::Whole,
        }
    }

    /// Sends the image to all `boards`, and waits until they have made it durable.
    pub fn run(
        mut self,
        client: &mut Client,
        view: &ClusterView,
        boards: &[BoardId],
    ) -> Result<()> {
        require_answers(client, view, boards)?;
        let mut boards = boards.to_vec();
        let (all, mut attempts) = (boards.len(), 0);
        loop {
            let mut jobs = boards
                .iter()
                .map(|it| self.job(client, *it))
                .collect::<Result<Vec<_>>>()?;
            let attempt = self.attempt(client, &mut jobs);
            boards = jobs.iter().map(|it| it.board).collect();
            attempts += 1;
            let is_blocked = matches!(attempt, Ok(Attempt::Blocked(_)));
            let error = match attempt {
                Ok(Attempt::Done) => return Ok(()),
                Ok(Attempt::Interrupted(board)) if attempts < ATTEMPTS => {
                    client.note(format!(
                        "the transfer to {} was interrupted: trying again",
                        view.board_name(board)
                    ));
                    continue;
                }
                Ok(Attempt::Interrupted(board)) => unresponsive(client, board),
                Ok(Attempt::Blocked(board)) => stream_blocked(client, board),
                Err(error) => error,
            };
            if self.identity().is_some() {
                return Err(error);
            }
            if !is_blocked && matches!(error.code, Code::Unreachable | Code::Transport) {
                return Err(error.map_message(|why| {
                    text!("{why}. Repeating the command continues the transfer")
                }));
            }
            jobs.iter().for_each(|job| job.cancel(client));
            return match error {
                error if boards.len() == all => Err(error),
                error => Err(error.map_message(|why| {
                    text!("{why}. Another board has finished: see `hearth volume list`")
                })),
            };
        }
    }

    fn identity(&self) -> Option<Digest> {
        match self.mode {
            ImportMode::Identified(digest, _) => Some(digest),
            _ => None,
        }
    }

    fn job(&self, client: &Client, board: BoardId) -> Result<BoardJob> {
        let (name, mib, target) = (wire_name(self.name), self.mib, self.target);
        let cluster = client.key().cluster;
        let task = match (&self.mode, target) {
            (
                ImportMode::Over(base) | ImportMode::Identified(_, Some(base)),
                ImportTarget::Volume { volume_id, is_thin },
            ) => JobTask::ImportOver {
                name,
                volume_id,
                mib,
                is_thin,
                base: base.clone(),
                cluster,
            },
            (ImportMode::Whole | ImportMode::Identified(..) | ImportMode::Over(_), _) => {
                JobTask::Import {
                    name,
                    mib,
                    target,
                    cluster,
                }
            }
            (ImportMode::Repair(origin, chunk, version), _) => JobTask::Repair {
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
        let points = open(client, jobs, &renew)?;
        let start = self.common_start(client, jobs, points)?;
        if start.offset > 0 {
            client.note(format!(
                "continuing an interrupted transfer after {}",
                Size(start.offset)
            ));
        }
        let meter = client.meter(self.image.path.display().to_string());
        let identity = self.identity();
        let mut reader = ImageReader::new(self.image, start).identified_by(identity);
        send(client, jobs, &mut reader, &meter)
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
        if let Some(identity) = self.identity() {
            let is_same = points.iter().all(|it| it.digest == identity);
            return Ok(if is_same {
                earliest
            } else {
                ResumePoint::default()
            });
        }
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

/// Waits until all boards are receiving, and returns their resume points.
fn open(
    client: &mut Client,
    jobs: &mut [BoardJob],
    renew: &dyn Fn(&Client, BoardId) -> Result<BoardJob>,
) -> Result<Vec<ResumePoint>> {
    let (started, mut may_be_slow) = (client.stopwatch(), true);
    loop {
        let mut points = Vec::new();
        for job in &mut *jobs {
            match job.poll(client)? {
                JobStatus::Receiving { resume } => points.push(resume),
                JobStatus::Running { .. } => {
                    explain_delay(client, job.board, &started, &mut may_be_slow)
                }
                JobStatus::Failed {
                    error: JobError::InUse,
                } if started.elapsed() < TAKEOVER_TIMEOUT => {
                    client.sleep(KEEPALIVE_INTERVAL);
                    *job = renew(client, job.board)?;
                }
                JobStatus::Failed { error } => {
                    return Err(task_error(client, job.board, error));
                }
                JobStatus::Done {} => {
                    return Err(task_error(client, job.board, JobError::Exists));
                }
            }
        }
        if points.len() == jobs.len() {
            return Ok(points);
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
        Outcome::Blocked(board) => Ok(Attempt::Blocked(board)),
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
                return Err(Code::Cancelled.error(text!(
                    "cancelled at the very end: `hearth volume list` shows the result"
                )));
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
