//! Waits for a running restic, and ends it.

use std::fs::File;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};
use std::{io, thread};

use hearth_client::{Code, Error, Result};
use rustix::process::{Pid, Signal, kill_process};

/// restic is a process of this machine, so all waits here go by this machine's clock.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A long wait polls less often, because restic may have to share one core with this program.
pub(super) const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a command has run so far, divided by this, is the next pause.
const POLL_DIVISOR: u32 = 32;
/// How long restic may take to remove its lock after it was interrupted.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Passes up to that time while restic runs. Its error ends restic.
pub type Wait<'a> = dyn FnMut(Duration) -> Result<()> + 'a;

/// A running restic. Dropping it interrupts it.
pub struct Running {
    pub(super) child: Child,
    pub(super) errors: File,
    pub(super) _record: Option<tempfile::NamedTempFile>,
}

impl Running {
    pub(super) fn wait(&mut self, wait: &mut Wait<'_>) -> Result<ExitStatus> {
        let started = Instant::now();
        loop {
            let status = self.child.try_wait().map_err(cannot_run)?;
            if let Some(status) = status.filter(ExitStatus::success) {
                return Ok(status);
            }
            // Ctrl-C reaches restic too, and must not look like its failure.
            wait((started.elapsed() / POLL_DIVISOR).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL))?;
            if let Some(status) = status {
                return Ok(status);
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let started = Instant::now();
        let is_running = |child: &mut Child| matches!(child.try_wait(), Ok(None));
        // It may end by itself at any moment, so none of these errors matters.
        if is_running(&mut self.child) {
            let _ = kill_process(Pid::from_child(&self.child), Signal::INT);
        }
        while is_running(&mut self.child) && started.elapsed() < EXIT_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
        let _ = self.child.kill();
        // Not even that ends a process which waits for a file of this one.
        while is_running(&mut self.child) && started.elapsed() < 2 * EXIT_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

pub(super) fn cannot_run(error: io::Error) -> Error {
    Code::Unsupported.error(format!(
        "cannot run restic: {error}. Backups need version 0.14 or later (`apt install restic`)"
    ))
}
