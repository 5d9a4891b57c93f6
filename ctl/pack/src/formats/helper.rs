//! Runs another program while the caller reports progress and may cancel.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How much of a program's output is read.
const MAX_OUTPUT_BYTES: u64 = 64 << 10;

/// A running program, which is killed when this is dropped.
pub struct Helper {
    child: Child,
    errors: File,
}

/// How a program has ended.
pub struct Outcome {
    pub status: ExitStatus,
    /// Its standard error as one line.
    pub errors: String,
}

impl Helper {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Self::start(command.stdin(Stdio::null()))
    }

    /// Also returns a pipe to the program's standard input.
    pub fn spawn_with_input(command: &mut Command) -> io::Result<(Self, ChildStdin)> {
        let mut helper = Self::start(command.stdin(Stdio::piped()))?;
        let input = helper.child.stdin.take();
        Ok((helper, input.ok_or(io::ErrorKind::BrokenPipe)?))
    }

    fn start(command: &mut Command) -> io::Result<Self> {
        let errors = tempfile::tempfile()?;
        let child = command.stderr(errors.try_clone()?).spawn()?;
        Ok(Self { child, errors })
    }

    /// Waits for the program's end, unless `tick` fails first. `tick` also runs after the end, because Ctrl-C reaches
    /// the program too and must not look like its failure.
    pub fn wait<E: From<io::Error>>(
        mut self,
        mut tick: impl FnMut() -> Result<(), E>,
    ) -> Result<Outcome, E> {
        loop {
            let status = self.child.try_wait()?;
            std::thread::sleep(POLL_INTERVAL);
            tick()?;
            if let Some(status) = status {
                let errors = match read_output(&self.errors)?.trim() {
                    "" => status.to_string(),
                    text => text.replace(char::is_control, " "),
                };
                return Ok(Outcome { status, errors });
            }
        }
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The text that a program has written to `file`.
pub fn read_output(mut file: &File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A path by which another program opens `file`, even if that has no name.
pub fn path_of(file: &File) -> io::Result<PathBuf> {
    Ok(fs::canonicalize("/proc/self")?.join(format!("fd/{}", file.as_raw_fd())))
}
