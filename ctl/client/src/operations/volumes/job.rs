//! Runs one task on a volume, on one or more boards.
//!
//! A job has a random ID. Sending its request again is harmless, and is also how the client polls for progress.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::jobs::{ExportMode, ImportTarget};
use cluster_proto::service::volumes::{
    MAX_REQUEST, VolumeError, VolumeRequest, VolumeState, VolumeTask,
};
use cluster_proto::wire::codec::{Wire as _, Writer};
use hearth_pack::DiskImage;
use storage::VolumeName;

use super::disks::name_list;
use super::fill::{abort, fill};
use super::import::{Import, ImportMode};
pub use super::task::new_job_id;
use super::task::{SILENCE_TIMEOUT, explain_delay, status_interval, wire_name};
use super::trouble::{job_error, unresponsive};
use crate::base::clock::Stopwatch;
use crate::cluster::wait::POLL_INTERVAL;
use crate::cluster::words::listed;
use crate::{Client, ClusterView, Code, Result, Wait};

/// How long a board may take to close a volume that its guest no longer uses.
pub const RELEASE_TIMEOUT: Duration = crate::cluster::wait::DISK_WAIT;

/// What a job does with its volume.
pub enum Task {
    /// Creates it, filled with zeros.
    Create,
    /// Creates it from an image.
    Fill(DiskImage),
    /// Creates it from an image, as a thin volume or a template. That needs a pool.
    Import {
        image: DiskImage,
        target: ImportTarget,
    },
    Remove,
    /// Creates it as a snapshot of this volume.
    Snapshot(VolumeName),
    /// Creates it as a snapshot of all these volumes, taken when the save with this ID pauses their guest.
    SnapshotOnSave {
        id: u64,
        volumes: Vec<VolumeName>,
    },
    Grow,
    /// Renames it to `keep_as`, and gives its name to `replacement`.
    Exchange {
        replacement: VolumeName,
        keep_as: VolumeName,
    },
    /// Opens it for reading.
    Read,
    /// Opens it for reading, including damaged blocks.
    Salvage,
}

impl Task {
    /// Creates a volume from an image.
    pub fn from_image(image: DiskImage, is_thin: bool) -> Self {
        match is_thin {
            true => Self::Import {
                image,
                target: ImportTarget::Volume { is_thin },
            },
            false => Self::Fill(image),
        }
    }

    /// What a stream sends for a task that reads.
    pub fn export_mode(&self) -> ExportMode {
        match self {
            Self::Salvage => ExportMode::Salvage,
            _ => ExportMode::Verified,
        }
    }
}

/// A task and its volume.
pub struct Job<'a> {
    name: &'a VolumeName,
    /// The volume's new size; 0 for tasks that set none.
    mib: u32,
    task: Task,
}

/// A board that has not finished a job yet.
struct Worker {
    board: BoardId,
    /// Thousandths of the job that are done; `None` until the board has accepted it.
    done: Option<u64>,
    last_reply: Stopwatch,
}

impl<'a> Job<'a> {
    pub fn new(name: &'a VolumeName, mib: u32, task: Task) -> Self {
        Self { name, mib, task }
    }

    /// Builds the request for this job, with a fresh ID unless the task brings its own.
    pub fn request(&self) -> Result<VolumeRequest> {
        let (task, others) = match &self.task {
            Task::Create => (VolumeTask::Make, vec![]),
            Task::Fill(_) | Task::Import { .. } => (VolumeTask::Fill, vec![]),
            Task::Remove => (VolumeTask::Remove, vec![]),
            Task::Snapshot(of) => (VolumeTask::Copy, vec![of]),
            Task::SnapshotOnSave { volumes, .. } => {
                (VolumeTask::CopyWhenSaved, volumes.iter().collect())
            }
            Task::Grow => (VolumeTask::Grow, vec![]),
            Task::Exchange {
                replacement,
                keep_as,
            } => (VolumeTask::Exchange, vec![replacement, keep_as]),
            Task::Read => (VolumeTask::Read, vec![]),
            Task::Salvage => (VolumeTask::Salvage, vec![]),
        };
        let id = match self.task {
            Task::SnapshotOnSave { id, .. } => id,
            _ => new_job_id()?,
        };
        Ok(VolumeRequest {
            id,
            task,
            name: wire_name(self.name),
            mib: match self.task {
                Task::Remove => VolumeRequest::WITH_SNAPSHOTS,
                _ => self.mib,
            },
            others: others.into_iter().map(wire_name).collect(),
        })
    }

    /// Runs the job on all `boards` at once, and waits until they have finished.
    pub fn run(self, client: &mut Client, view: &ClusterView, boards: &[BoardId]) -> Result<()> {
        self.start(client, view, boards, Wait::Unlimited).map(drop)
    }

    /// Starts the job on all `boards` at once, and returns true if they finish within `wait`. A job that the boards
    /// cannot finish without the client is always waited for.
    pub fn start(
        mut self,
        client: &mut Client,
        view: &ClusterView,
        boards: &[BoardId],
        wait: Wait,
    ) -> Result<bool> {
        let boards = &self.stream(client, view, boards)?;
        if boards.is_empty() {
            return Ok(true);
        }
        let request = self.request()?;
        let needs_client = matches!(
            self.task,
            Task::Fill(_) | Task::Import { .. } | Task::SnapshotOnSave { .. }
        );
        let (meter, started) = (client.meter(self.label()), client.stopwatch());
        let mut may_be_slow = matches!(self.task, Task::Create | Task::Grow | Task::Remove);
        let worker = |&board| Worker {
            board,
            done: None,
            last_reply: client.stopwatch(),
        };
        let mut workers: Vec<_> = boards.iter().map(worker).collect();
        let ids = |workers: &[Worker]| workers.iter().map(|it| it.board).collect::<Vec<_>>();
        loop {
            let mut await_contents = true;
            for worker in &mut workers {
                await_contents &= worker.poll(client, &request, boards.len())?;
            }
            if await_contents && let Task::Fill(image) | Task::Import { image, .. } = &mut self.task
            {
                let mut buffer = [0; MAX_REQUEST];
                fill(
                    client,
                    request.id,
                    &job_message(&request, &mut buffer),
                    image,
                    &ids(&workers),
                )?;
                continue;
            }
            workers.retain(|it| it.done < Some(VolumeState::DONE.into()));
            let Some(slowest) = workers.iter().map(|it| it.done).min() else {
                return Ok(true);
            };
            // A caller may rely on a snapshot's instant having passed, which is certain once data is being copied.
            let has_begun =
                slowest.is_some_and(|done| done > 0 || !matches!(self.task, Task::Snapshot(_)));
            if has_begun && !needs_client && is_over(wait, &started) {
                return Ok(false);
            }
            if slowest == Some(0) {
                explain_delay(client, workers[0].board, &started, &mut may_be_slow);
            }
            let done = slowest.unwrap_or(0);
            meter.show(done / 10, (u64::from(self.mib) << 20) / 1000 * done);
            if client.pause(status_interval(&started)) {
                if needs_client {
                    abort(client, request.id, &ids(&workers))?;
                    return Err(Code::Cancelled.error("cancelled: no volume was created"));
                }
                let names = listed(&name_list(view, &ids(&workers)), "and");
                return Err(Code::Cancelled.error(format!(
                    "stopped waiting: {names} will finish alone, and `hearth \
                     volume list` shows the result"
                )));
            }
        }
    }

    /// Streams the job's image, if it has one. Returns the boards that still need the job.
    fn stream(
        &mut self,
        client: &mut Client,
        view: &ClusterView,
        boards: &[BoardId],
    ) -> Result<Vec<BoardId>> {
        let (image, target) = match &mut self.task {
            Task::Fill(image) => (image, Import::PLAIN),
            Task::Import { image, target } => (image, *target),
            _ => return Ok(boards.into()),
        };
        Import {
            name: self.name,
            mib: self.mib,
            target,
            image,
            mode: ImportMode::Whole,
        }
        .run(client, view, boards)
    }

    fn label(&self) -> String {
        match &self.task {
            Task::Snapshot(of) => format!("copying {of}"),
            Task::SnapshotOnSave { .. } => "taking a snapshot of its volumes".into(),
            Task::Grow => format!("growing {}", self.name),
            _ => format!("clearing {}", self.name),
        }
    }
}

impl Worker {
    /// Asks for the board's progress, and returns true if it is ready to receive the volume's contents.
    fn poll(
        &mut self,
        client: &mut Client,
        request: &VolumeRequest,
        board_count: usize,
    ) -> Result<bool> {
        match poll_job(client, self.board, request)? {
            Some(state) if state.trouble != VolumeError::None => {
                let others = match board_count {
                    1 => "",
                    _ => ". The others continue: `hearth volume list` shows the result",
                };
                Err(job_error(client, self.board, state.trouble)
                    .map_message(|why| format!("{why}{others}")))
            }
            Some(state) => {
                (self.done, self.last_reply) = (Some(state.done.into()), client.stopwatch());
                Ok(state.gathered.is_some())
            }
            None if self.last_reply.elapsed() > SILENCE_TIMEOUT => {
                Err(unresponsive(client, self.board))
            }
            None => Ok(false),
        }
    }
}

/// True if a `wait` that began when `started` did has run out.
pub fn is_over(wait: Wait, started: &Stopwatch) -> bool {
    !wait.waits() || wait.timeout().is_some_and(|it| started.elapsed() > it)
}

/// Runs a job on the volume of a guest that has just stopped, and retries while the board may still have the volume
/// open. The job must be safe to repeat.
pub fn run_when_released<'a>(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    job: impl Fn() -> Job<'a>,
) -> Result<()> {
    let deadline = client.deadline(RELEASE_TIMEOUT);
    loop {
        let result = job().run(client, view, &[board]);
        if result.is_ok() || deadline.has_passed() || client.pause(POLL_INTERVAL) {
            return result;
        }
    }
}

/// Sends a job's request, and returns the job's state if the board answers.
pub fn poll_job(
    client: &mut Client,
    board: BoardId,
    request: &VolumeRequest,
) -> Result<Option<VolumeState>> {
    let mut buffer = [0; MAX_REQUEST];
    client.query(
        board,
        &job_message(request, &mut buffer),
        |reply| match reply {
            ServiceMessage::VolumeIs { id, state } if id == request.id => Some(state),
            _ => None,
        },
    )
}

/// Encodes a job's request into `buffer`.
pub fn job_message<'a>(
    request: &VolumeRequest,
    buffer: &'a mut [u8; MAX_REQUEST],
) -> ServiceMessage<'a> {
    let mut writer = Writer::new(&mut buffer[..]);
    let fits = request.put(&mut writer).is_ok();
    assert!(fits, "a name has 63 letters at most");
    let length = writer.used();
    ServiceMessage::Volume {
        order: &buffer[..length],
    }
}
