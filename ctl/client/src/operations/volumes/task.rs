//! Runs jobs on boards. Repeating a request is harmless, and polls for its status.

use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::datasets::MAX_BYTES;
use cluster_proto::service::jobs::{JobRequest, JobStatus, JobTask};
use cluster_proto::state::types::Name;
use cluster_proto::wire::codec::{Wire as _, Writer};
use hearth_pack::secret;
use storage::VolumeName;

use super::trouble::{task_error, unresponsive};
use crate::base::clock::Stopwatch;
use crate::cluster::wait::{DISK_WAIT, POLL_INTERVAL};
use crate::{Client, ClusterView, Code, Result, Wait, WithCode as _};

/// How long a board may be silent while it works on a job.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a change of snapshots may take. Its callers cannot be cancelled meanwhile.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
const _: () = assert!(SNAPSHOT_TIMEOUT.as_secs() >= DISK_WAIT.as_secs());
/// How long a board may take to close a volume that its guest no longer uses.
pub const RELEASE_TIMEOUT: Duration = DISK_WAIT;
/// A stream of which nothing arrives for this long is taken to be blocked.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a job is polled at first. Most take one flush of the disk.
const STATUS_INTERVAL: Duration = Duration::from_millis(3);
/// How often a long job is polled.
const MAX_STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// A change of a pool that takes longer than this is explained.
const SLOW_CHANGE: Duration = Duration::from_secs(10);

/// Says once why a job that reserves or frees space has not begun. `is_due` is cleared then.
pub fn explain_delay(client: &mut Client, board: BoardId, started: &Stopwatch, is_due: &mut bool) {
    if started.elapsed() > SLOW_CHANGE && std::mem::take(is_due) {
        client.note(format!(
            "{} is still working off earlier writes and deletions, which can take minutes on an SD card",
            client.board_name(board)
        ));
    }
}

/// How long to wait before polling a job again. Some take minutes, so this grows with the time since it `started`.
pub fn status_interval(started: &Stopwatch) -> Duration {
    (started.elapsed() / 4).clamp(STATUS_INTERVAL, MAX_STATUS_INTERVAL)
}

/// A random ID that is never zero.
pub fn new_job_id() -> Result<u64> {
    Ok(secret::random_number().code(Code::Failed)? | 1)
}

/// A volume's name as the protocol carries it. Both have the same maximum length.
pub fn wire_name(name: &VolumeName) -> Name {
    name.as_str().try_into().unwrap_or_default()
}

/// The task that deletes a volume with its snapshots.
pub fn removal(name: &VolumeName) -> JobTask {
    JobTask::Remove {
        name: wire_name(name),
        with_snapshots: true,
    }
}

/// The task that renames the volume `name` to `keep_as`, and gives its name to `replacement`.
pub fn exchange(name: &VolumeName, replacement: &VolumeName, keep_as: &VolumeName) -> JobTask {
    JobTask::Exchange {
        name: wire_name(name),
        replacement: wire_name(replacement),
        keep_as: wire_name(keep_as),
    }
}

/// True if a `wait` that began when `started` did has run out.
pub fn is_over(wait: Wait, started: &Stopwatch) -> bool {
    !wait.waits() || wait.timeout().is_some_and(|it| started.elapsed() > it)
}

/// Checks that all `boards` have answered, so that no job waits for one that is off.
pub fn require_answers(client: &Client, view: &ClusterView, boards: &[BoardId]) -> Result<()> {
    match boards.iter().find(|it| !view.answers(**it)) {
        Some(&silent) => Err(unresponsive(client, silent)),
        None => Ok(()),
    }
}

/// A job on one board.
pub struct BoardJob {
    pub board: BoardId,
    pub request: JobRequest,
    /// The only boot of the board that may run it.
    incarnation: Option<Incarnation>,
}

impl BoardJob {
    pub fn new(board: BoardId, task: JobTask) -> Result<Self> {
        Ok(Self::with_id(board, new_job_id()?, task))
    }

    /// A job whose ID is not its own choice.
    pub fn with_id(board: BoardId, id: u64, task: JobTask) -> Self {
        Self {
            board,
            incarnation: None,
            request: JobRequest { id, task },
        }
    }

    /// Repeats the request without waiting for the answer, so that the board does not give the job up.
    pub fn keep_alive(&self, client: &mut Client) -> Result<()> {
        client
            .send(self.board, &self.message(&mut [0; _]))
            .map(drop)
    }

    /// Starts the job unless the board knows it, and returns its status.
    pub fn poll(&self, client: &mut Client) -> Result<JobStatus> {
        let mut buffer = [0; MAX_BYTES];
        let message = self.message(&mut buffer);
        let deadline = client.deadline(SILENCE_TIMEOUT);
        while !deadline.has_passed() {
            if let Some(status) = self.ask(client, &message)? {
                return Ok(status);
            }
            if client.is_cancelled() {
                return Err(stopped_waiting());
            }
            // This renews the session with a board that has restarted.
            client.peers(self.board)?;
        }
        Err(unresponsive(client, self.board))
    }

    /// Ends a job that depends on the tool. A board that misses this times the job out.
    pub fn cancel(&self, client: &mut Client) {
        let message = ServiceMessage::CancelJob {
            id: self.request.id,
        };
        let deadline = client.deadline(CONNECT_TIMEOUT);
        while let Ok(Some(JobStatus::Running { .. } | JobStatus::Receiving { .. })) =
            self.ask(client, &message)
            && !deadline.has_passed()
        {
            client.sleep(STATUS_INTERVAL);
        }
    }

    fn message<'a>(&self, buffer: &'a mut [u8; MAX_BYTES]) -> ServiceMessage<'a> {
        let mut to = Writer::new(buffer);
        self.request.put(&mut to).expect("every request fits");
        let length = to.used();
        ServiceMessage::Job {
            incarnation: self.incarnation,
            request: &buffer[..length],
        }
    }

    fn ask(&self, client: &mut Client, message: &ServiceMessage<'_>) -> Result<Option<JobStatus>> {
        client.query(self.board, message, |reply| match reply {
            ServiceMessage::JobIs { id, status } if id == self.request.id => Some(status),
            _ => None,
        })
    }
}

fn stopped_waiting() -> crate::Error {
    Code::Cancelled.error(text!(
        "stopped waiting: `hearth volume list` shows the result"
    ))
}

/// Runs a task that has no stream on all `boards` at once. If it fails on one, the others still finish.
pub fn run_task(
    client: &mut Client,
    view: &ClusterView,
    boards: &[BoardId],
    task: JobTask,
) -> Result<()> {
    start_task(client, view, boards, task, Wait::Unlimited).map(drop)
}

/// Starts such a task, and returns true if the boards finish it within `wait`.
pub fn start_task(
    client: &mut Client,
    view: &ClusterView,
    boards: &[BoardId],
    task: JobTask,
    wait: Wait,
) -> Result<bool> {
    require_answers(client, view, boards)?;
    let mut jobs = Vec::new();
    for &board in boards {
        let mut job = BoardJob::new(board, task.clone())?;
        // A restart can lose writes. Taken again afterwards, a snapshot would differ from the other copies of its ID.
        if let JobTask::Snapshot { .. } | JobTask::Rollback { .. } = task {
            job.incarnation = view.state.board(board).map(|it| it.incarnation);
        }
        jobs.push(job);
    }
    await_jobs(client, jobs.iter().collect(), wait)
}

/// Polls jobs that have the same task, and returns true if they end within `wait`.
pub fn await_jobs(client: &mut Client, mut jobs: Vec<&BoardJob>, wait: Wait) -> Result<bool> {
    let is_limited = jobs.iter().any(|it| {
        matches!(
            it.request.task,
            JobTask::Snapshot { .. } | JobTask::DeleteSnapshot { .. }
        )
    });
    let mut may_be_slow = !is_limited;
    let (started, mut first_error) = (client.stopwatch(), None);
    loop {
        jobs.retain(|job| {
            let error = match job.poll(client) {
                Ok(JobStatus::Failed { error }) => task_error(client, job.board, error),
                Ok(status) => return status != JobStatus::Done {},
                Err(error) => error,
            };
            first_error.get_or_insert(error);
            false
        });
        if jobs.is_empty() || is_over(wait, &started) {
            return first_error.map_or(Ok(jobs.is_empty()), Err);
        }
        explain_delay(client, jobs[0].board, &started, &mut may_be_slow);
        if is_limited && started.elapsed() > SNAPSHOT_TIMEOUT {
            return Err(Code::Timeout.error(text!(
                "{} has not finished, and may do so later: `hearth status` shows whether the guest's writes wait",
                client.board_name(jobs[0].board)
            )));
        }
        if client.pause(status_interval(&started)) {
            return Err(stopped_waiting());
        }
    }
}

/// Runs a task on the volume of a guest that has just stopped, and retries while the board may still have the volume
/// open. The task must be safe to repeat.
pub fn run_when_released(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    task: &JobTask,
) -> Result<()> {
    let deadline = client.deadline(RELEASE_TIMEOUT);
    loop {
        let result = run_task(client, view, &[board], task.clone());
        if result.is_ok() || deadline.has_passed() || client.pause(POLL_INTERVAL) {
            return result;
        }
    }
}
