//! Runs a command in a container. Both sides count bytes, so a lost message or a migration loses none.

use std::collections::VecDeque;
use std::time::Duration;

use hearth_init_protocol::stream::{
    Command, MAX_DATA_BYTES, Reply, Request, TerminalSize, Transfer,
};
use hearth_pack::secret;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{unexpected, wait_started};
use crate::operations::guest_agent::InitPort;
use crate::operations::guests::lifecycle::RUN_TIMEOUT;
use crate::{Client, Code, Error, Result, WithCode as _};

/// The most that [`run_command`] keeps of each output stream.
pub const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// The pause between two polls grows from the first of these to the second while a command is idle.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// If the init cannot be told within this time, the command's lease ends it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks to run a command in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExecRequest {
    /// The guest's name.
    pub guest: String,
    /// The program and its arguments. No shell interprets them.
    pub command: Vec<String>,
    /// Further variables, each as `NAME=value`.
    #[serde(default)]
    pub env: Vec<String>,
    /// Replaces the container's user, as `user` or `user:group`.
    pub user: Option<String>,
    /// Replaces the container's working directory.
    pub workdir: Option<String>,
}

impl ExecRequest {
    /// Asks to run `command` with the container's own user, directory and variables.
    pub fn new(guest: impl Into<String>, command: impl IntoIterator<Item: Into<String>>) -> Self {
        Self {
            guest: guest.into(),
            command: command.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }

    fn to_command(&self, terminal: Option<TerminalSize>) -> Result<Command> {
        if self.command.is_empty() {
            return Err(
                Code::InvalidRequest.error("the command is empty: name a program, such as sh")
            );
        }
        if !self.env.iter().all(|it| it.find('=') > Some(0)) {
            return Err(Code::InvalidRequest.error("a variable must have the form NAME=value"));
        }
        Ok(Command {
            id: secret::random_number().code(Code::Failed)?,
            arguments: self.command.clone(),
            env: self.env.clone(),
            user: self.user.clone(),
            workdir: self.workdir.clone(),
            terminal,
        })
    }
}

/// The result of one [`ExecSession::poll`].
#[derive(Debug)]
pub struct ExecUpdate {
    /// New standard output. With a terminal, that is all output.
    pub stdout: Vec<u8>,
    /// New standard error.
    pub stderr: Vec<u8>,
    /// Set once the command has ended and no output follows. It is 128 plus the number of a signal.
    pub exit_code: Option<u8>,
}

/// A running command. The caller [pushes](Self::push) input, [polls](Self::poll) at least once a minute, and
/// [closes](Self::close) it in the end.
pub struct ExecSession {
    name: String,
    port: InitPort,
    /// The next request, without its input.
    position: Transfer,
    /// The input from `position.input_offset` on.
    input: VecDeque<u8>,
    has_input_ended: bool,
    poll_delay: Duration,
}

impl ExecSession {
    /// Starts a command, on a terminal of that size or else on pipes. It waits for a container that is starting.
    ///
    /// # Errors
    /// The container does not run, or runs too many commands. A missing program gives the exit code 127 instead.
    pub fn start(
        client: &mut Client,
        request: &ExecRequest,
        terminal: Option<TerminalSize>,
    ) -> Result<Self> {
        let (command, name) = (request.to_command(terminal)?, &request.guest);
        wait_started(client, name, RUN_TIMEOUT)?;
        let view = client.view()?;
        let mut session = Self {
            name: name.clone(),
            port: InitPort::open(&view, view.guest_named(name)?)?,
            position: Transfer {
                id: command.id,
                terminal,
                ..Transfer::default()
            },
            input: VecDeque::new(),
            has_input_ended: false,
            poll_delay: Duration::ZERO,
        };
        // This is never repeated after an error: an init that has rebooted would run the command a second time.
        match session.exchange(client, &Request::Start(command)) {
            Ok(Reply::Done) => Ok(session),
            Ok(other) => Err(unexpected(name, &other)),
            Err(error) => {
                session.close(client);
                Err(error)
            }
        }
    }

    /// Queues input for the command.
    pub fn push(&mut self, input: &[u8]) {
        self.input.extend(input);
        self.poll_delay = Duration::ZERO;
    }

    /// Closes the command's input after what is queued.
    pub fn end_input(&mut self) {
        (self.has_input_ended, self.poll_delay) = (true, Duration::ZERO);
    }

    /// Whether the caller should hold further input back.
    pub fn is_input_full(&self) -> bool {
        self.input.len() >= MAX_DATA_BYTES
    }

    /// Sets the size of the command's terminal, if it has one.
    pub fn resize(&mut self, size: TerminalSize) {
        self.position.terminal = self.position.terminal.and(Some(size));
    }

    /// How long to wait for input before the next poll. It grows while the command is idle.
    pub fn poll_delay(&self) -> Duration {
        self.poll_delay
    }

    /// Sends queued input, and fetches new output.
    ///
    /// # Errors
    /// The container has ended or restarted, its init does not answer, or the poll is cancelled.
    pub fn poll(&mut self, client: &mut Client) -> Result<ExecUpdate> {
        let offered = self.input.len().min(MAX_DATA_BYTES);
        let request = Request::Transfer(Transfer {
            input: self.input.range(..offered).copied().collect(),
            input_ends: self.has_input_ended && offered == self.input.len(),
            ..self.position.clone()
        });
        let sent = self.position.input_offset;
        let output = match self.exchange(client, &request)? {
            Reply::Output(it) if (sent..=sent + offered as u64).contains(&it.input_offset) => it,
            Reply::Failed(_) => return Err(self.lost()),
            other => return Err(unexpected(&self.name, &other)),
        };
        let accepted = (output.input_offset - sent) as usize;
        self.input.drain(..accepted);
        self.position.input_offset = output.input_offset;
        self.position.stdout_offset += output.stdout.len() as u64;
        self.position.stderr_offset += output.stderr.len() as u64;
        self.poll_delay = match accepted + output.stdout.len() + output.stderr.len() {
            0 => (2 * self.poll_delay).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL),
            _ => Duration::ZERO,
        };
        Ok(ExecUpdate {
            stdout: output.stdout,
            stderr: output.stderr,
            exit_code: output.exit_code,
        })
    }

    /// Renews the command's lease while the caller can take no more output.
    ///
    /// # Errors
    /// As for [`Self::poll`].
    pub fn keep_alive(&mut self, client: &mut Client) -> Result<()> {
        self.exchange(client, &Request::Transfer(self.position.clone()))
            .map(drop)
    }

    /// Kills the command if it still runs, and frees its slot.
    pub fn close(self, client: &mut Client) {
        let mut port = self.port.with_timeout(CLOSE_TIMEOUT);
        _ = client.uncancellable(|client| port.exchange(client, &Request::Close(self.position.id)));
    }

    fn exchange(&mut self, client: &mut Client, request: &Request) -> Result<Reply> {
        self.port
            .exchange(client, request)
            .map_err(|error| match error.code {
                Code::Conflict | Code::Busy => self.lost(),
                _ => error,
            })
    }

    fn lost(&self) -> Error {
        Code::Failed.error(text!(
            "the command's result is unknown, and it is not repeated: the container has ended or restarted, or the \
             connection was lost for a minute. See `hearth why {}`",
            self.name
        ))
    }
}

/// What a command has printed, with invalid UTF-8 replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommandOutput {
    /// Its exit code: 128 plus its number for a signal.
    pub exit_code: u8,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
    /// True if either was longer than 1 MiB, and the rest is left out.
    pub truncated: bool,
}

/// Runs a command to its end, at most once. An exit code other than 0 is not an error.
///
/// # Errors
/// Those of [`ExecSession`], or the command takes longer than `timeout`, and is killed.
pub fn run_command(
    client: &mut Client,
    request: &ExecRequest,
    input: &[u8],
    timeout: Duration,
) -> Result<CommandOutput> {
    let mut session = ExecSession::start(client, request, None)?;
    session.push(input);
    session.end_input();
    let output = collect(client, &mut session, timeout);
    session.close(client);
    output
}

fn collect(
    client: &mut Client,
    session: &mut ExecSession,
    timeout: Duration,
) -> Result<CommandOutput> {
    let deadline = client.deadline(timeout);
    let (mut stdout, mut stderr, mut truncated) = (Vec::new(), Vec::new(), false);
    loop {
        let update = session.poll(client)?;
        for (kept, new) in [(&mut stdout, update.stdout), (&mut stderr, update.stderr)] {
            kept.extend(new);
            truncated |= kept.len() > MAX_OUTPUT_BYTES;
            kept.truncate(MAX_OUTPUT_BYTES);
        }
        if let Some(exit_code) = update.exit_code {
            let [stdout, stderr] =
                [stdout, stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
            return Ok(CommandOutput {
                exit_code,
                stdout,
                stderr,
                truncated,
            });
        }
        if deadline.has_passed() {
            return Err(Code::Timeout.error(format!(
                "the command was killed after {} s",
                timeout.as_secs()
            )));
        }
        if client.pause(session.poll_delay()) {
            return Err(Code::Cancelled.error("cancelled: the command was killed"));
        }
    }
}
