//! A child process. One thread starts it and waits for it, since both can block, and others hold its handle.

use std::fs::File;
use std::io::{self, PipeReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Child;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use rustix::fs::{Mode, fchmod};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use crate::support::{background, lock};
use crate::sys;

/// The exit codes of a shell.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;
const SIGNAL_BASE: i32 = 128;

/// A child's standard input, output and error.
pub type Streams = [OwnedFd; 3];

/// A pipe that any user can open again, as `/dev/stdout` for example.
pub fn pipe() -> io::Result<(PipeReader, OwnedFd)> {
    let (reader, writer) = io::pipe()?;
    fchmod(&writer, Mode::from_raw_mode(0o666))?;
    Ok((reader, writer.into()))
}

/// No input, and all output to `output`.
pub fn output_only(output: OwnedFd) -> io::Result<Streams> {
    Ok([File::open("/dev/null")?.into(), output.try_clone()?, output])
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Starting,
    /// It is to be killed as soon as it has started.
    Cancelled,
    Running(Pid),
    Ended(u8),
}

/// The handle of a process that leads a process group.
#[derive(Default)]
pub struct Process {
    state: Mutex<State>,
    has_ended: Condvar,
}

impl Process {
    /// Calls `launch` in a new thread. Its failure is reported as by a shell: on standard error, and in the exit code.
    pub fn start(
        streams: Streams,
        launch: impl FnOnce(Streams) -> io::Result<Child> + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let process = Arc::new(Self::default());
        let handle = process.clone();
        let mut errors = File::from(streams[2].try_clone()?);
        background(move || {
            match launch(streams) {
                Ok(child) => {
                    drop(errors);
                    process.adopt(&child);
                    process.reap(child);
                }
                Err(error) => {
                    // The reader may have gone.
                    let _ = writeln!(errors, "{error}");
                    let is_missing = error.kind() == io::ErrorKind::NotFound;
                    *lock(&process.state) =
                        State::Ended(if is_missing { NOT_FOUND } else { CANNOT_RUN });
                    process.has_ended.notify_all();
                }
            }
            Ok(())
        })?;
        Ok(handle)
    }

    pub(super) fn adopt(&self, child: &Child) {
        let before = std::mem::replace(
            &mut *lock(&self.state),
            State::Running(Pid::from_child(child)),
        );
        if before == State::Cancelled {
            self.kill();
        }
    }

    /// Waits for the exit code. The PID is released under the lock, so no signal reaches a later owner of it.
    pub(super) fn reap(&self, mut child: Child) -> u8 {
        // A failure shows again below.
        let _ = waitid(
            WaitId::Pid(Pid::from_child(&child)),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        );
        let mut state = lock(&self.state);
        let code = child
            .wait()
            .ok()
            .and_then(|it| it.code().or_else(|| Some(SIGNAL_BASE + it.signal()?)));
        let code = code.map_or(u8::MAX, |it| it as u8);
        *state = State::Ended(code);
        self.has_ended.notify_all();
        code
    }

    pub fn exit_code(&self) -> Option<u8> {
        match *lock(&self.state) {
            State::Ended(code) => Some(code),
            _ => None,
        }
    }

    pub fn signal(&self, number: i32) {
        if let State::Running(pid) = *lock(&self.state) {
            // It fails only if the process has ended.
            let _ = sys::send_signal(pid, number);
        }
    }

    /// Kills its process group, unless it has ended.
    pub fn kill(&self) {
        let mut state = lock(&self.state);
        match *state {
            State::Starting => *state = State::Cancelled,
            State::Running(pid) => _ = kill_process_group(pid, Signal::KILL),
            State::Cancelled | State::Ended(_) => {}
        }
    }

    /// Its exit code, if it ends in time.
    pub fn wait(&self, timeout: Duration) -> Option<u8> {
        drop(
            self.has_ended
                .wait_timeout_while(lock(&self.state), timeout, |it| {
                    !matches!(it, State::Ended(_))
                }),
        );
        self.exit_code()
    }
}
