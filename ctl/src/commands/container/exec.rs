//! `hearth guest exec`.

use std::io::{self, IsTerminal as _, Read as _, Write as _, stderr, stdin, stdout};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel, sync_channel};
use std::thread;
use std::time::Duration;

use hearth_client::containers::{ExecRequest, ExecSession, ExecUpdate, TerminalSize, run_command};
use hearth_client::{Client, Code, Result, WithCode as _};
use hearth_common::interrupt::Interrupt;
use hearth_common::terminal::{Escape, EscapeKey, Raw, type_keys};
use rustix::termios::tcgetwinsize;

use super::options::variable;
use crate::commands::{Output, Target, cancel_on_interrupt, cancel_token};

/// The exit codes that shells use for SIGINT and SIGPIPE.
const INTERRUPTED: u8 = 130;
const BROKEN_PIPE: u8 = 141;
const DEFAULT_SIZE: TerminalSize = TerminalSize {
    rows: 24,
    columns: 80,
};
/// How often the command's lease is renewed while its output is blocked, as by a pager.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// The chunks of input that are read ahead: enough to fill a message.
const INPUT_CHUNKS: usize = 4;
/// With `--json`, the input is read before the command starts.
const MAX_JSON_INPUT_BYTES: usize = 16 << 20;

const ABOUT: &str = "\
The command gets a terminal if standard input and output are terminals. Every key then goes to it, and Ctrl-\\ x kills \
it. Otherwise input and output pass unchanged, and Ctrl-C kills it. It keeps running through a migration.

With --json it runs to its end without a terminal, and the answer has its exit code and the first 1 MiB of its output.

Exit codes:
  the command's own; 126 if it cannot run, and 127 if it is not found
  1  with --json: the command has failed
  2  a mistake on the command line
  3  the container does not run, or the cluster does not answer";

/// Run a command in a container.
#[derive(clap::Args)]
#[command(after_long_help = ABOUT)]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The program and its arguments.
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// How a command is run.
#[derive(clap::Args)]
#[group(id = "ExecOptions")]
pub struct Options {
    /// Give it a terminal in any case.
    #[arg(long, short)]
    tty: bool,
    /// Give it no terminal.
    #[arg(long, short = 'T', conflicts_with = "tty")]
    no_tty: bool,
    /// Accepted out of habit: the command always gets standard input.
    #[arg(short, hide = true)]
    interactive: bool,
    /// Run it as this user, by name or number.
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Run it in this directory.
    #[arg(long, short, value_name = "PATH")]
    workdir: Option<String>,
    /// A further variable; may be given several times.
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = variable)]
    env: Vec<(String, String)>,
    #[command(flatten)]
    escape: Escape,
    #[command(flatten)]
    pub target: Target,
}

pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let options = &arguments.options;
    let request = options.request(&arguments.guest, &arguments.command);
    options.run(&mut options.target.connect()?, &request, json)
}

impl Options {
    pub fn request(&self, guest: &str, command: &[String]) -> ExecRequest {
        let mut request = ExecRequest::new(guest, command);
        request.env = Vec::from_iter(
            self.env
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        (request.user, request.workdir) = (self.user.clone(), self.workdir.clone());
        request
    }

    pub fn run(&self, client: &mut Client, request: &ExecRequest, json: bool) -> Result<Output> {
        let has_terminal = self.tty || !self.no_tty && is_on_terminal();
        execute(client, request, has_terminal, self.escape.key, json)
    }
}

pub fn is_on_terminal() -> bool {
    stdin().is_terminal() && stdout().is_terminal()
}

/// Without `json`, this ends the process with the command's exit code.
pub fn execute(
    client: &mut Client,
    request: &ExecRequest,
    has_terminal: bool,
    escape: EscapeKey,
    json: bool,
) -> Result<Output> {
    if json {
        let input = whole_input()?;
        cancel_on_interrupt()?;
        let output = run_command(client, request, &input, Duration::MAX)?;
        return Ok(Output::document(&output)?.failed_if(output.exit_code != 0));
    }
    let code = match attach(client, request, has_terminal, escape) {
        Err(error) if error.code == Code::Cancelled => INTERRUPTED,
        other => other?,
    };
    std::process::exit(code.into())
}

fn whole_input() -> Result<Vec<u8>> {
    let mut input = Vec::new();
    if !stdin().is_terminal() {
        let read = stdin()
            .take(MAX_JSON_INPUT_BYTES as u64 + 1)
            .read_to_end(&mut input);
        read.map_err(|error| Code::File.error(format!("cannot read the input: {error}")))?;
    }
    if input.len() > MAX_JSON_INPUT_BYTES {
        let mib = MAX_JSON_INPUT_BYTES >> 20;
        return Err(Code::InvalidRequest.error(format!(
            "the input is longer than {mib} MiB: leave --json out"
        )));
    }
    Ok(input)
}

/// Runs the command on this process's input and output, and returns its exit code.
fn attach(
    client: &mut Client,
    request: &ExecRequest,
    has_terminal: bool,
    escape: EscapeKey,
) -> Result<u8> {
    let interrupt = Interrupt::catch_all().code(Code::Failed)?;
    thread::spawn(move || {
        while !interrupt.wait(Duration::from_hours(1)) {}
        cancel_token().cancel();
    });
    let mut session = ExecSession::start(client, request, has_terminal.then(terminal_size))?;
    let _raw = has_terminal.then(|| Raw::console_of(&request.guest, escape));
    let code = relay(client, &mut session, escape);
    session.close(client);
    code
}

fn relay(client: &mut Client, session: &mut ExecSession, escape: EscapeKey) -> Result<u8> {
    let (mut input, printer) = (Some(read_input(escape)), Printer::start());
    while !client.is_cancelled() {
        while let Some(chunks) = input.as_ref().filter(|_| !session.is_input_full()) {
            match chunks.recv_timeout(session.poll_delay()) {
                Ok(chunk) => session.push(&chunk),
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => {
                    session.end_input();
                    input = None;
                }
            }
        }
        if input.is_none() || session.is_input_full() {
            client.pause(session.poll_delay());
        }
        session.resize(terminal_size());
        let update = session.poll(client)?;
        let exit_code = update.exit_code;
        if !printer.print(update, || session.keep_alive(client))? {
            return Ok(BROKEN_PIPE);
        }
        if let Some(code) = exit_code {
            return Ok(code);
        }
    }
    Ok(INTERRUPTED)
}

fn terminal_size() -> TerminalSize {
    let size = tcgetwinsize(stdin())
        .ok()
        .filter(|it| it.ws_row > 0 && it.ws_col > 0);
    size.map_or(DEFAULT_SIZE, |it| TerminalSize {
        rows: it.ws_row,
        columns: it.ws_col,
    })
}

/// Starts a thread that reads standard input. The channel closes at its end.
fn read_input(escape: EscapeKey) -> Receiver<Vec<u8>> {
    let (sender, chunks) = sync_channel(INPUT_CHUNKS);
    thread::spawn(move || {
        if type_keys(escape, |keys| sender.send(keys).is_ok()) {
            cancel_token().cancel();
        }
    });
    chunks
}

/// Writes output on a thread of its own, since its reader may block for longer than the command's lease.
struct Printer {
    updates: Sender<ExecUpdate>,
    results: Receiver<io::Result<()>>,
}

impl Printer {
    fn start() -> Self {
        let ((updates, queued), (report, results)) = (channel::<ExecUpdate>(), channel());
        thread::spawn(move || {
            queued.iter().try_for_each(|update| {
                let _ = stderr().write_all(&update.stderr);
                report.send(
                    stdout()
                        .write_all(&update.stdout)
                        .and_then(|()| stdout().flush()),
                )
            })
        });
        Self { updates, results }
    }

    /// Calls `while_blocked` until the output is written, and returns whether anybody still reads it.
    fn print(
        &self,
        update: ExecUpdate,
        mut while_blocked: impl FnMut() -> Result<()>,
    ) -> Result<bool> {
        self.updates
            .send(update)
            .expect("the thread lives as long as its channels");
        loop {
            match self.results.recv_timeout(KEEP_ALIVE_INTERVAL) {
                Ok(written) => return super::is_still_read(written),
                Err(_) => while_blocked()?,
            }
        }
    }
}
