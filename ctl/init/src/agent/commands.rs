//! The commands of `hearth guest exec`. Their bytes wait in the kernel's pipes, and move only when the tool asks.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_init_protocol::stream::{
    COMMAND_LEASE_MS, Command, MAX_COMMANDS, MAX_DATA_BYTES, Output, TerminalSize, Transfer,
};
use rustix::pty::{self, OpenptFlags};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::container::process::{self, Process, Streams};

const LEASE: Duration = Duration::from_millis(COMMAND_LEASE_MS);
const MAX_CLOSED_IDS: usize = 64;
/// Ctrl-D, which ends a terminal's input.
const END_OF_INPUT: u8 = 4;

#[derive(Default)]
pub struct Commands {
    open: BTreeMap<u64, Session>,
    /// The newest closed IDs, since a delayed request to start may arrive after the one to close.
    closed: VecDeque<u64>,
}

impl Commands {
    /// Starts `command` by `launch`, unless it has been started.
    pub fn start(
        &mut self,
        command: Command,
        launch: impl FnOnce(Command, Streams) -> io::Result<Arc<Process>>,
    ) -> io::Result<()> {
        let Command { id, terminal, .. } = command;
        if self.open.contains_key(&id) || self.closed.contains(&id) {
            return Ok(());
        }
        if self.open.len() == MAX_COMMANDS {
            return Err(io::Error::other(format!(
                "{MAX_COMMANDS} commands are running, which is the limit. End one of them"
            )));
        }
        let (own, theirs) = terminal.map_or_else(open_pipes, open_terminal)?;
        own.iter()
            .try_for_each(|it| rustix::io::ioctl_fionbio(it, true))?;
        let [stdin, stdout, stderr] = own.map(File::from);
        let session = Session {
            process: launch(command, theirs)?,
            has_terminal: terminal.is_some(),
            stdin: Some(stdin),
            input_offset: 0,
            stdout: OutputStream::new(stdout),
            stderr: OutputStream::new(stderr),
            expires: Instant::now() + LEASE,
        };
        self.open.insert(id, session);
        Ok(())
    }

    pub fn transfer(&mut self, transfer: &Transfer) -> io::Result<Output> {
        let gone = || {
            io::Error::other(
                "the command is gone: the guest has restarted, or was out of reach for too long",
            )
        };
        self.open
            .get_mut(&transfer.id)
            .ok_or_else(gone)?
            .transfer(transfer)
    }

    pub fn close(&mut self, id: u64) {
        self.open.remove(&id);
        self.closed.push_front(id);
        self.closed.truncate(MAX_CLOSED_IDS);
    }

    /// Closes the commands whose lease has ended. Returns the time until the next one ends.
    pub fn expire(&mut self, now: Instant) -> Option<Duration> {
        self.open.retain(|_, it| it.expires > now);
        self.open.values().map(|it| it.expires - now).min()
    }
}

/// One command, which is killed when this is dropped.
struct Session {
    process: Arc<Process>,
    has_terminal: bool,
    /// `None` once the input has ended.
    stdin: Option<File>,
    input_offset: u64,
    stdout: OutputStream,
    stderr: OutputStream,
    expires: Instant,
}

impl Session {
    fn transfer(&mut self, transfer: &Transfer) -> io::Result<Output> {
        self.expires = Instant::now() + LEASE;
        self.stdout.acknowledge(transfer.stdout_offset)?;
        self.stderr.acknowledge(transfer.stderr_offset)?;
        if let Some(size) = transfer.terminal.filter(|_| self.has_terminal) {
            tcsetwinsize(&self.stdout.source, window(size))?;
        }
        self.write_input(transfer);
        // Read first: if the command has ended by now, the pipes hold all its output.
        let exit_code = self.process.exit_code();
        let is_stderr_drained = self
            .stderr
            .fill((MAX_DATA_BYTES - self.stdout.pending.len()).min(MAX_DATA_BYTES / 2));
        let is_stdout_drained = self.stdout.fill(MAX_DATA_BYTES - self.stderr.pending.len());
        Ok(Output {
            input_offset: self.input_offset,
            stdout: self.stdout.pending.clone(),
            stderr: self.stderr.pending.clone(),
            exit_code: exit_code.filter(|_| is_stdout_drained && is_stderr_drained),
        })
    }

    fn write_input(&mut self, transfer: &Transfer) {
        let repeated = self.input_offset.checked_sub(transfer.input_offset);
        let new = repeated.and_then(|it| transfer.input.get(it as usize..));
        let (Some(stdin), Some(new)) = (&mut self.stdin, new) else {
            return;
        };
        let accepted = match stdin.write(new) {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            // The command has closed its input, so the rest is dropped.
            Err(_) => new.len(),
        };
        self.input_offset += accepted as u64;
        let has_ended = transfer.input_ends && accepted == new.len();
        if has_ended && self.has_terminal {
            // Each transfer repeats it: one only ends an unfinished line, or is lost when a shell sets the terminal up.
            let _ = stdin.write(&[END_OF_INPUT]);
        } else if has_ended {
            self.stdin = None;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.process.kill();
    }
}

struct OutputStream {
    source: File,
    /// Where `pending` begins.
    offset: u64,
    /// What has been sent, and not acknowledged.
    pending: Vec<u8>,
}

impl OutputStream {
    fn new(source: File) -> Self {
        Self {
            source,
            offset: 0,
            pending: Vec::new(),
        }
    }

    fn acknowledge(&mut self, offset: u64) -> io::Result<()> {
        let length = offset
            .checked_sub(self.offset)
            .filter(|it| *it <= self.pending.len() as u64);
        let length = length.ok_or_else(|| {
            io::Error::other("the command's output is not available from that offset")
        })?;
        self.pending.drain(..length as usize);
        self.offset = offset;
        Ok(())
    }

    /// Reads until `limit` bytes are pending. Returns whether the source ran dry before that.
    fn fill(&mut self, limit: usize) -> bool {
        let space = limit.saturating_sub(self.pending.len());
        // An empty pipe and a closed terminal both end the read with an error.
        let _ = (&self.source)
            .take(space as u64)
            .read_to_end(&mut self.pending);
        self.pending.len() < limit
    }
}

/// Returns the init's ends and the command's.
fn open_pipes() -> io::Result<([OwnedFd; 3], Streams)> {
    let (stdin, stdout, stderr) = (process::pipe()?, process::pipe()?, process::pipe()?);
    Ok((
        [stdin.1, stdout.0.into(), stderr.0.into()],
        [stdin.0.into(), stdout.1, stderr.1],
    ))
}

/// Like [`open_pipes`]. All of a terminal's output counts as standard output.
fn open_terminal(size: TerminalSize) -> io::Result<([OwnedFd; 3], Streams)> {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let own = pty::openpt(flags)?;
    pty::unlockpt(&own)?;
    tcsetwinsize(&own, window(size))?;
    let theirs = pty::ioctl_tiocgptpeer(&own, flags)?;
    Ok((
        [own.try_clone()?, own, File::open("/dev/null")?.into()],
        [theirs.try_clone()?, theirs.try_clone()?, theirs],
    ))
}

fn window(size: TerminalSize) -> Winsize {
    Winsize {
        ws_row: size.rows,
        ws_col: size.columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    }
}
