//! Waits until a container has started or is healthy, and recognises one that keeps exiting.

use std::time::Duration;

use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::state::types::{CheckProbe, Phase};
use hearth_init_protocol::project::ON_TRIAL;
use hearth_init_protocol::stream::{Health, LogStart, Reply, Request, State};

use super::conditions::{self, Conditions};
use super::status::try_asking;
use super::{ContainerEnd, ask_state, plain_line};
use crate::cluster::key_guard::Use;
use crate::cluster::wait::wait_asking;
use crate::operations::guest_agent::InitPort;
use crate::operations::guests::checks;
use crate::operations::guests::lifecycle::is_stopped;
use crate::operations::why;
use crate::{Client, ClusterView, Code, Result, Text, Waited};

/// How long a new container gets to become healthy, unless the operator chooses.
pub const DEFAULT_HEALTH_TIMEOUT_S: u64 = 300;
/// A container without a HEALTHCHECK must stay up for this long.
pub(super) const SETTLING_S: u64 = 10;
/// The lines of the log that a timeout quotes.
const QUOTED_LINES: u32 = 10;

/// Waits until the entrypoint runs, so that commands can be run beside it.
///
/// # Errors
/// As for [`wait_healthy`].
pub fn wait_started(client: &mut Client, guest: &str, timeout: Duration) -> Result<()> {
    wait(client, guest, timeout, |_, _, _| None)
}

/// Waits until the container passes its HEALTHCHECK, or has stayed up for ten seconds if it has none, and the guest
/// passes its own check.
///
/// # Errors
/// The container ends ([`Code::Failed`]) or the time runs out ([`Code::Timeout`]); the message then ends with its last
/// lines. Or the guest is stopped or not a container, or the wait is cancelled.
pub fn wait_healthy(client: &mut Client, guest: &str, timeout: Duration) -> Result<()> {
    wait(client, guest, timeout, |view, id, state| {
        // The default check only repeats the verdict that the init has just given.
        let has_check = view
            .state
            .guest_check(id)
            .is_some_and(|it| it.probe != CheckProbe::Container {});
        Some(match state.health {
            Some(Health::Starting) => "its HEALTHCHECK has not passed yet".into(),
            Some(Health::Unhealthy) => "its HEALTHCHECK fails".into(),
            None if state.uptime_ms < SETTLING_S * 1000 => {
                text!("it has no HEALTHCHECK, so it has to stay up for {SETTLING_S} s")
            }
            _ if has_check && !checks::passes_check(view, id) => {
                checks::trouble(view, id).unwrap_or("its check has not passed yet".into())
            }
            _ => return None,
        })
    })
}

/// Waits until a Compose guest's engine passes its HEALTHCHECK. The guest's own check may concern any of its services.
pub(crate) fn wait_for_healthcheck(
    client: &mut Client,
    guest: &str,
    timeout: Duration,
) -> Result<()> {
    wait(client, guest, timeout, |_, _, state| {
        let reason = match state.health_output.trim() {
            ON_TRIAL => "its services are starting, with their ports closed",
            _ => "Docker is starting",
        };
        state
            .health
            .is_some_and(|it| it != Health::Healthy)
            .then(|| reason.into())
    })
}

/// Waits until the entrypoint runs, and `obstacle` finds nothing.
fn wait(
    client: &mut Client,
    name: &str,
    timeout: Duration,
    obstacle: fn(&ClusterView, GuestId, &State) -> Option<Text>,
) -> Result<()> {
    let view = client.view()?;
    let id = view.guest_named(name)?;
    InitPort::open(&view, id)?;
    client.permit(&view, id, Use::Reach)?;
    // A guest that is about to start still has the epoch of its previous run, whose end does not count.
    let is_fresh = !view.is_owned(id) && !may_have_ended(&view, id);
    let since = Epoch(view.state.epoch(id).0 + u64::from(is_fresh));
    let waited = wait_asking(client, Some(timeout), &mut |client, view| {
        let id = view.guest_named(name)?;
        fail_if_ended(client, view, id, since)?;
        if view
            .state
            .guest(id)
            .is_some_and(|it| it.phase != Phase::Running)
        {
            return Ok(Vec::from_iter(
                why::explain(view, id).map(|it| it.in_short()),
            ));
        }
        let pending = match ask_state(client, view, id) {
            Some(state) => obstacle(view, id, &state),
            None => {
                let troubles = conditions::ask(client, view, id)
                    .map(|it| Conditions::of(name, &it).into_texts());
                let trouble = troubles.and_then(|it| it.into_iter().next());
                Some(trouble.unwrap_or("its container has not started yet".into()))
            }
        };
        Ok(Vec::from_iter(pending.map(|it| text!("{name}: {it}"))))
    })?;
    match waited {
        Waited::Complete => Ok(()),
        Waited::Cancelled(_) => {
            Err(Code::Cancelled.error(text!("cancelled while waiting for {name}")))
        }
        Waited::TimedOut(pending) => Err(Code::Timeout.error(text!(
            "timed out after {} s. {}{}",
            timeout.as_secs(),
            Text::join(&pending, "; "),
            recent_output(client, id).unwrap_or_default()
        ))),
    }
}

/// True if the guest is stopped, or has failed recently.
pub(super) fn may_have_ended(view: &ClusterView, id: GuestId) -> bool {
    is_stopped(view, id) || view.state.guest(id).is_some_and(|it| it.failures > 0)
}

fn fail_if_ended(client: &mut Client, view: &ClusterView, id: GuestId, since: Epoch) -> Result<()> {
    if !may_have_ended(view, id) {
        return Ok(());
    }
    let name = view.guest_name(id);
    let end = ContainerEnd::ask(client, view, id)?.filter(|it| it.0 >= since);
    match (end, is_stopped(view, id)) {
        (None, false) => Ok(()),
        (Some((_, end)), false) => {
            Err(Code::Failed.error(format!("the container of {name} {end}")))
        }
        (end, true) => Err(Code::Conflict.error(text!(
            "{name} is stopped, and `hearth guest start {name}` starts it{}",
            String::from_iter(end.map(|it| format!(". Its container {}", it.1)))
        ))),
    }
}

/// Quotes the end of a running container's log, and its HEALTHCHECK's output.
fn recent_output(client: &mut Client, id: GuestId) -> Option<String> {
    let view = client
        .view()
        .ok()
        .filter(|it| client.may_read_output(it, id))?;
    let Reply::Log(page) = try_asking(
        client,
        &view,
        id,
        &Request::Log(LogStart::Tail(QUOTED_LINES)),
    )?
    else {
        return None;
    };
    let log = String::from_utf8_lossy(&page.bytes);
    let check = ask_state(client, &view, id).filter(|it| !it.health_output.is_empty());
    let check = check.map(|it| format!("HEALTHCHECK: {}", it.health_output));
    let lines = log
        .lines()
        .take(QUOTED_LINES as usize)
        .chain(check.as_deref());
    Some(
        lines
            .map(|it| format!("\n  | {}", plain_line(it)))
            .collect(),
    )
}
