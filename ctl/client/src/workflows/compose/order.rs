//! Has a guest's engine carry out an order, and passes its progress on.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use hearth_init_protocol::project::{MISTAKE, NOTHING_NEW, Order, PROGRAM};
use hearth_init_protocol::report::EngineReport;

use crate::cluster::key_guard::Use;
use crate::cluster::wait::wait_asking;
use crate::operations::containers::definition::settings_of;
use crate::operations::containers::{
    DEFAULT_HEALTH_TIMEOUT_S, ExecRequest, ExecSession, MAX_OUTPUT_BYTES, plain_line, plain_text,
    wait_started,
};
use crate::operations::guest_agent::ask_reports;
use crate::operations::guests::lifecycle::is_stopped;
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result};

/// How long a guest gets to start Docker, which first starts the containers that have a restart policy.
pub(crate) const ENGINE_TIMEOUT: Duration = Duration::from_secs(4 * DEFAULT_HEALTH_TIMEOUT_S);
/// Long enough for a backup's freeze.
const REPORT_TIMEOUT: Duration = Duration::from_secs(45);
/// The most of a line of progress that is kept.
const MAX_LINE_BYTES: usize = 4 << 10;

/// Whether a guest runs Compose projects.
pub(crate) fn is_compose(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<bool> {
    Ok(settings_of(client, view, guest)?.is_some_and(|it| it.is_compose))
}

/// Finds a Compose guest that is not stopped.
pub(super) fn require_guest(
    client: &mut Client,
    view: &ClusterView,
    name: &str,
) -> Result<GuestId> {
    let guest = view.guest_named(name)?;
    client.permit(view, guest, Use::Reach)?;
    let why = if !is_compose(client, view, guest)? {
        text!(
            "{name} is not a Compose guest: `hearth guest create NAME --compose FOLDER` creates one"
        )
    } else if is_stopped(view, guest) {
        text!(
            "{name} is stopped, and only it knows its projects: `hearth guest start {name}` starts it"
        )
    } else {
        return Ok(guest);
    };
    Err(refusal(Code::Conflict, why))
}

/// The engine's report, if Docker runs.
pub(crate) fn ask_engine(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Option<EngineReport> {
    let (_, report) = ask_reports(client, view, [guest], REPORT_TIMEOUT)
        .ok()?
        .pop()?;
    report.engine.filter(|it| it.is_ready)
}

/// Waits until Docker runs in a guest.
pub(crate) fn wait_for_engine(client: &mut Client, name: &str) -> Result<EngineReport> {
    let view = client.view()?;
    let guest = require_guest(client, &view, name)?;
    let mut engine = ask_engine(client, &view, guest);
    if engine.is_none() {
        let waited = wait_asking(client, Some(ENGINE_TIMEOUT), &mut |client, view| {
            // This notices an engine that has ended.
            wait_started(client, name, ENGINE_TIMEOUT)?;
            engine = ask_engine(client, view, view.guest_named(name)?);
            Ok(Vec::from_iter(
                engine
                    .is_none()
                    .then(|| text!("{name}: Docker is starting")),
            ))
        })?;
        if let Some(code) = waited.code() {
            return Err(code.error(text!(
                "Docker has not started in {name}: see `hearth guest logs {name}`"
            )));
        }
    }
    Ok(engine.unwrap_or_default())
}

/// Returns the exit code and what the order has printed. Its failure is an error with the engine's words.
pub(crate) fn run(client: &mut Client, guest: &str, order: &Order) -> Result<(u8, String)> {
    let mut output = Vec::new();
    let code = stream(client, guest, order, &mut |bytes| {
        output.extend(bytes);
        // The end has the error, or the newest lines of a log.
        output.drain(..output.len().saturating_sub(MAX_OUTPUT_BYTES));
        Ok(true)
    })?;
    let text = String::from_utf8_lossy(&output).into_owned();
    // The engine does not know its guest's name.
    let why = || plain_text(text.trim_end()).replace(" GUEST ", &format!(" {guest} "));
    match code {
        0 | NOTHING_NEW => Ok((code, text)),
        1 => Err(Code::Failed.error(why())),
        MISTAKE => Err(Code::InvalidRequest.error(why())),
        _ => Err(Code::Failed.error(text!(
            "the engine of {guest} has ended the command with code {code}: see `hearth why {guest}`"
        ))),
    }
}

/// Gives `sink` the order's output until that returns false, and returns the exit code.
pub(super) fn stream(
    client: &mut Client,
    guest: &str,
    order: &Order,
    sink: &mut dyn FnMut(&[u8]) -> Result<bool>,
) -> Result<u8> {
    let mut session =
        ExecSession::start(client, &ExecRequest::new(guest, [PROGRAM, "order"]), None)?;
    session.push(&order.encode());
    session.end_input();
    let code = relay(client, &mut session, guest, sink);
    session.close(client);
    code
}

fn relay(
    client: &mut Client,
    session: &mut ExecSession,
    guest: &str,
    sink: &mut dyn FnMut(&[u8]) -> Result<bool>,
) -> Result<u8> {
    let (meter, mut line) = (client.meter(guest), Vec::new());
    loop {
        let update = session.poll(client)?;
        if session.is_input_full() {
            meter.status("sending the files");
        }
        for part in update.stderr.split_inclusive(|it| *it == b'\n') {
            line.extend(part);
            line.truncate(MAX_LINE_BYTES);
            if part.ends_with(b"\n") {
                let text = plain_line(&String::from_utf8_lossy(&std::mem::take(&mut line)));
                match text.strip_prefix("warning: ") {
                    Some(warning) => client.note(warning),
                    None if is_about_a_layer(&text) => meter.status(text),
                    None => client.step(text),
                }
            }
        }
        if !update.stdout.is_empty() && !sink(&update.stdout)? {
            return Ok(0);
        }
        if let Some(code) = update.exit_code {
            return Ok(code);
        }
        if client.pause(session.poll_delay()) {
            return Err(Code::Cancelled.error(format!(
                "cancelled. If {guest} had begun to change a project, it completes that by itself"
            )));
        }
    }
}

/// Compose has several such lines for each layer that it pulls. They begin with its short digest.
fn is_about_a_layer(line: &str) -> bool {
    let word = line.split(' ').next().unwrap_or_default();
    word.len() == 12 && word.bytes().all(|it| it.is_ascii_hexdigit())
}
