//! Commands in a container: one that runs to its end, and a terminal over a WebSocket.
//!
//! Neither is a task, because a task is stored, and a command and its output may hold secrets.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::ws::{Message, WebSocket};
use axum::response::Response;
use hearth_client::containers::{
    CommandOutput, ExecRequest, ExecSession, TerminalSize, run_command,
};
use hearth_client::{Client, Code, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::interval;

use super::console::{send, upgrade};
use super::status::named_guest;
use super::stream::take_slot;
use crate::access::Access::Guest;
use crate::access::Role::Operator;
use crate::consoles::{INPUT_INTERVAL, INPUT_QUEUE};
use crate::encoding::to_json;
use crate::error::{ApiError, ApiResult};
use crate::http::{Call, Content, NoQuery, Route, blocking, json_response, route, schema_of};
use crate::limits::{MAX_RESPONSE_WAIT_S, RECHECK_INTERVAL};

const DEFAULT_TIMEOUT_S: u64 = 60;
const DEFAULT_SHELL: [&str; 3] = [
    "sh",
    "-c",
    "command -v bash >/dev/null && exec bash; exec sh",
];
const DEFAULT_SIZE: TerminalSize = TerminalSize {
    rows: 24,
    columns: 80,
};
/// The pieces of output that wait for a slow socket before the command has to wait too.
const OUTPUT_QUEUE: usize = 8;

const SHELL_DESCRIPTION: &str = "\
Binary messages are the terminal's input and output. A text message from the client, like \
`{\"rows\": 24, \"columns\": 80}`, resizes it. Closing the socket kills the command. The token is sent as for a console.";

/// Asks to run a command in a container.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RunCommand {
    /// The program and its arguments. No shell is involved.
    command: Vec<String>,
    /// Its standard input.
    #[serde(default)]
    input: String,
    /// Further variables, each as `NAME=value`.
    #[serde(default)]
    env: Vec<String>,
    /// Replaces the container's user.
    user: Option<String>,
    /// Replaces the container's working directory.
    workdir: Option<String>,
    /// It is killed after this many seconds: 60 by default, and at most 300.
    timeout_s: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ShellQuery {
    /// The program to run. The default is bash if the image has it, or else sh.
    program: Option<String>,
    /// Replaces the container's user.
    user: Option<String>,
}

/// A text message on a shell's WebSocket. The socket closes after `exit` or `error`.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
enum ShellMessage {
    /// The command has been started.
    Started,
    /// The command has ended.
    Exit { code: u8 },
    /// The command could not be started, or was lost.
    Error { text: String },
}

impl From<ShellMessage> for Message {
    fn from(message: ShellMessage) -> Self {
        Self::text(to_json(&message))
    }
}

pub fn routes() -> Vec<Route> {
    vec![
        route("exec", "POST /guests/{guest}/exec")
            .custom(Guest(Operator), run_to_end)
            .summary("Run a command in a container, and get its output")
            .description("It is not a task. The status is 200 whatever the command's exit code is.")
            .taking(Content::Json(schema_of::<RunCommand>))
            .returning(Content::Json(schema_of::<CommandOutput>)),
        route("shell", "GET /guests/{guest}/shell")
            .custom(Guest(Operator), open_shell)
            .summary("Open a terminal in a container by WebSocket")
            .description(SHELL_DESCRIPTION)
            .with_query::<ShellQuery>()
            .returning(Content::WebSocket(schema_of::<ShellMessage>)),
    ]
}

/// Records who enters the guest of the path, but not with which command. `action` is like "ran a command".
fn enter(call: &Call, action: &str) -> ApiResult<Client> {
    let guest = named_guest(call)?.name;
    call.app.audit(
        &call.who,
        Some(&guest),
        None,
        &format!("{action} in {guest}"),
    );
    call.client()
}

async fn run_to_end(call: Call, body: Body) -> ApiResult<Response> {
    call.query::<NoQuery>()?;
    let run: RunCommand = Call::parse(&Call::read_object(&call.parts, body).await?.into())?;
    let timeout_s = run.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S);
    if !(1..=MAX_RESPONSE_WAIT_S).contains(&timeout_s) {
        return Err(ApiError::invalid(format!(
            "timeout_s must be from 1 to {MAX_RESPONSE_WAIT_S}"
        )));
    }
    let mut request = ExecRequest::new(call.name("guest"), run.command);
    (request.env, request.user, request.workdir) = (run.env, run.user, run.workdir);
    // It may last minutes, so it takes none of the few slots for queries.
    let slot = take_slot(&call)?;
    blocking(move || {
        let (mut client, _slot) = (enter(&call, "ran a command")?, slot);
        let output = run_command(
            &mut client,
            &request,
            run.input.as_bytes(),
            Duration::from_secs(timeout_s),
        );
        Ok(json_response(
            &output.map_err(|it| call.who.censor(it.into()))?,
        ))
    })
    .await
}

async fn open_shell(mut call: Call, _: Body) -> ApiResult<Response> {
    let ShellQuery { program, user } = call.query()?;
    let upgrade = upgrade(&mut call).await?;
    let slot = take_slot(&call)?;
    let mut request = match program {
        Some(program) => ExecRequest::new(call.name("guest"), [program]),
        None => ExecRequest::new(call.name("guest"), DEFAULT_SHELL),
    };
    request.user = user;
    let (client, call) =
        blocking(move || Ok((Box::new(enter(&call, "opened a shell")?), call))).await?;
    Ok(upgrade.on_upgrade(async move |mut socket| {
        let (typed, input) = mpsc::channel(INPUT_QUEUE);
        let (output, printed) = mpsc::channel(OUTPUT_QUEUE);
        let shell = tokio::task::spawn_blocking(move || {
            Shell {
                client,
                input,
                output,
            }
            .run(&request)
        });
        let has_ended = relay(&call, &mut socket, typed, printed).await.is_some();
        if let Ok(result) = shell.await
            && has_ended
        {
            let last = match result {
                Ok(code) => ShellMessage::Exit { code },
                Err(error) => ShellMessage::Error {
                    text: call.who.censor(error.into()).trouble,
                },
            };
            send(&mut socket, last.into()).await;
        }
        send(&mut socket, Message::Close(None)).await;
        drop(slot);
    }))
}

/// Runs until the command has ended. Returns `None` if the socket closes or stalls first, or the token ends.
async fn relay(
    call: &Call,
    socket: &mut WebSocket,
    input: mpsc::Sender<Message>,
    mut output: mpsc::Receiver<Message>,
) -> Option<()> {
    let mut checks = interval(RECHECK_INTERVAL);
    // While the command has not taken this, no more is read, and output still flows.
    let mut typed = None;
    loop {
        tokio::select! {
            printed = output.recv() => match printed {
                Some(message) => send(socket, message).await?,
                None => return Some(()),
            },
            received = socket.recv(), if typed.is_none() => typed = match received?.ok()? {
                Message::Close(_) => return None,
                Message::Ping(_) | Message::Pong(_) => None,
                message => Some(message),
            },
            Ok(slot) = input.reserve(), if typed.is_some() => slot.send(typed.take()?),
            _ = checks.tick() => {
                call.is_still_authorized().then_some(())?;
                send(socket, Message::Ping(Bytes::new())).await?;
            }
        }
    }
}

/// Moves bytes between one command and its socket, on a thread that may block.
struct Shell {
    client: Box<Client>,
    input: mpsc::Receiver<Message>,
    output: mpsc::Sender<Message>,
}

impl Shell {
    /// Returns the command's exit code.
    fn run(mut self, request: &ExecRequest) -> Result<u8> {
        let mut session = ExecSession::start(&mut self.client, request, Some(DEFAULT_SIZE))?;
        let result = self.follow(&mut session);
        session.close(&mut self.client);
        result
    }

    fn follow(&mut self, session: &mut ExecSession) -> Result<u8> {
        let closed = || Code::Cancelled.error("the socket has closed");
        self.output
            .blocking_send(ShellMessage::Started.into())
            .map_err(|_| closed())?;
        while !self.output.is_closed() {
            self.wait_for_input(session)?;
            let update = session.poll(&mut self.client)?;
            let printed = [update.stdout, update.stderr].concat();
            if !printed.is_empty() {
                self.output
                    .blocking_send(Message::binary(printed))
                    .map_err(|_| closed())?;
            }
            if let Some(code) = update.exit_code {
                return Ok(code);
            }
        }
        Err(closed())
    }

    /// Waits until the next poll is due, which input makes it at once.
    fn wait_for_input(&mut self, session: &mut ExecSession) -> Result<()> {
        let no_size = |error| {
            Code::InvalidRequest.error(format!("a text message must be a terminal's size: {error}"))
        };
        let mut waited = Duration::ZERO;
        loop {
            // Only what is queued already is taken, so that a flood of messages cannot hold up the poll.
            for _ in 0..INPUT_QUEUE {
                match (!session.is_input_full()).then(|| self.input.try_recv()) {
                    Some(Ok(Message::Text(size))) => {
                        session.resize(serde_json::from_str(&size).map_err(no_size)?)
                    }
                    Some(Ok(keys)) => session.push(&keys.into_data()),
                    _ => break,
                }
            }
            if waited >= session.poll_delay() {
                return Ok(());
            }
            std::thread::sleep(INPUT_INTERVAL);
            waited += INPUT_INTERVAL;
        }
    }
}
