//! The messages of `exec` and `logs`. The board relays one [`Request`] and its [`Reply`] at a time, and may lose
//! either. So each request can be repeated, and the init answers it at once.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::report::Report;

/// The longest message, as text.
pub const MAX_MESSAGE_BYTES: usize = 16_000;
/// The most input, output, log or paths in one message.
pub const MAX_DATA_BYTES: usize = 11 << 10;
/// How many commands run at once.
pub const MAX_COMMANDS: usize = 8;
/// A command is killed when nobody has asked about it for so long.
pub const COMMAND_LEASE_MS: u64 = 60_000;
/// The tag of [`Request::Report`] and [`Reply::Report`]. All other variants are tagged by their position.
const REPORT_TAG: u8 = 64;

/// What the tool asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Answered by [`Reply::Log`].
    Log(LogStart),
    /// Starts a command, unless one with this ID exists. Answered by [`Reply::Done`].
    Start(Command),
    /// Answered by [`Reply::Output`].
    Transfer(Transfer),
    /// Kills the command with this ID if it still runs, and forgets it. Answered by [`Reply::Done`].
    Close(u64),
    /// Answered by [`Reply::Changes`], or by [`Reply::Pending`] while the init counts.
    Changes,
    /// Answered by [`Reply::State`].
    State,
    /// Answered by [`Reply::Report`], or by [`Reply::Failed`] if the guest has the init of 0.2.0.
    #[serde(skip)]
    Report,
}

/// Where reading the log begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogStart {
    /// At this byte of all that the container has ever written, or at the nearest one that is kept.
    Offset(u64),
    /// So many lines before the end.
    Tail(u32),
}

/// A command to run in the container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// A random number that the tool has chosen.
    pub id: u64,
    /// The program and its arguments.
    pub arguments: Vec<String>,
    /// Further variables, each as `NAME=value`.
    pub env: Vec<String>,
    /// Replaces the container's user.
    pub user: Option<String>,
    /// Replaces the container's working directory.
    pub workdir: Option<String>,
    /// Gives it a terminal instead of pipes.
    pub terminal: Option<TerminalSize>,
}

/// A terminal's size in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Its height.
    pub rows: u16,
    /// Its width.
    pub columns: u16,
}

/// Sends a command input, and fetches its output. Offsets count bytes from the command's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The command.
    pub id: u64,
    /// Where `input` begins.
    pub input_offset: u64,
    /// Bytes for its standard input.
    pub input: Vec<u8>,
    /// No input follows these.
    pub input_ends: bool,
    /// How much of its standard output the tool has. The init drops that, and answers with what follows.
    pub stdout_offset: u64,
    /// The same for its standard error.
    pub stderr_offset: u64,
    /// The terminal's present size.
    pub terminal: Option<TerminalSize>,
}

/// What the init answers. The tool must not trust it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The request has failed, for this reason.
    Failed(String),
    /// It has succeeded.
    Done,
    /// It is to be repeated.
    Pending,
    /// A part of the log.
    Log(LogPage),
    /// A command's progress.
    Output(Output),
    /// What was written outside the volumes.
    Changes(Changes),
    /// What the container does.
    State(State),
    /// The state of the whole guest. It travels as JSON, so that it can gain fields.
    #[serde(skip)]
    Report(Report),
}

/// A part of the container's output, in which secrets are masked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// Where `bytes` begin.
    pub offset: u64,
    /// Empty at the end.
    pub bytes: Vec<u8>,
    /// Where the log ends now.
    pub end: u64,
}

/// The answer to a [`Transfer`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// How much input the init has accepted in all. The rest is to be sent again.
    pub input_offset: u64,
    /// Standard output, from the requested offset on.
    pub stdout: Vec<u8>,
    /// Standard error, likewise.
    pub stderr: Vec<u8>,
    /// Set once the command has ended and no output follows this. It is 128 plus the number of a signal.
    pub exit_code: Option<u8>,
}

/// The files that a new image would discard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// How many there are.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The paths and sizes of the largest ones.
    pub largest: Vec<(String, u64)>,
}

/// A container's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The digest of its image.
    pub digest: String,
    /// For how long its entrypoint has run.
    pub uptime_ms: u64,
    /// The verdict of its HEALTHCHECK, if it has one.
    pub health: Option<Health>,
    /// The start of that check's last output, in which secrets are masked.
    pub health_output: String,
    /// The paths that are kept across an update.
    pub volumes: Vec<String>,
}

/// The verdict of a HEALTHCHECK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// There is none yet.
    Starting,
    /// The check passes.
    Healthy,
    /// It has failed too often in a row.
    Unhealthy,
}

impl Request {
    /// The message as Base64 text; `None` if that would exceed [`MAX_MESSAGE_BYTES`].
    pub fn encode(&self) -> Option<String> {
        match self {
            Self::Report => encode(&REPORT_TAG),
            other => encode(other),
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub fn decode(text: &str) -> Option<Self> {
        match decode::<u8>(text)? {
            REPORT_TAG => Some(Self::Report),
            _ => decode(text),
        }
    }
}

impl Reply {
    /// The message as Base64 text; `None` if that would exceed [`MAX_MESSAGE_BYTES`].
    pub fn encode(&self) -> Option<String> {
        match self {
            Self::Report(report) => encode(&(REPORT_TAG, report.clone().into_json()?)),
            other => encode(other),
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub fn decode(text: &str) -> Option<Self> {
        decode(text).or_else(|| {
            let (_, json) = decode::<(u8, String)>(text).filter(|it| it.0 == REPORT_TAG)?;
            serde_json::from_str(&json).ok().map(Self::Report)
        })
    }
}

fn encode(message: &impl Serialize) -> Option<String> {
    let mut buffer = [0; MAX_MESSAGE_BYTES / 4 * 3];
    Some(STANDARD.encode(postcard::to_slice(message, &mut buffer).ok()?))
}

fn decode<T: DeserializeOwned>(text: &str) -> Option<T> {
    if text.len() > MAX_MESSAGE_BYTES {
        return None;
    }
    postcard::from_bytes(&STANDARD.decode(text).ok()?).ok()
}
