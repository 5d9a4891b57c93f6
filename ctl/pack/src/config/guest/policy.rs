//! The keys `failover_delay`, `check` and `check_*` of a guest or group.

use cluster_proto::limits::{
    CHECK_FAILURES_MAX, CHECK_INTERVAL_MAX_S, CHECK_STARTUP_MAX_S, FAILOVER_DELAY_MAX_MS,
};
use cluster_proto::state::types::{CheckProbe, GuestCheck, GuestPolicy};
use hearth_common::units::Unit;

use crate::config::guest::role::Role;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::parse;

const HTTP_PORT: u16 = 80;

/// Parses `tcp:PORT`, `http:[PORT][/PATH]`, `agent` or `container`.
///
/// # Errors
/// It is none of these.
pub fn probe(text: &str) -> Result<CheckProbe, String> {
    let malformed = || {
        format!(
            "{text:?} is not a check: write it like \"tcp:22\", \"http:8080/health\", \"agent\" or \"container\""
        )
    };
    let number = |it: &str| it.parse().ok().filter(|it| *it != 0).ok_or_else(malformed);
    match text.split_once(':') {
        None if text == "agent" => Ok(CheckProbe::Agent {}),
        None if text == "container" => Ok(CheckProbe::Container {}),
        None if text == "http" => probe("http:"),
        None if text == "none" => {
            Err("\"none\" is not a check: leave `check` out to have none".into())
        }
        Some(("tcp", port)) => Ok(CheckProbe::Tcp {
            port: number(port)?,
        }),
        Some(("http", rest)) if rest.starts_with("//") => {
            Err("a check is not a URL: leave the host out, like \"http:8080/health\"".into())
        }
        Some(("http", rest)) => {
            let (port, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
            Ok(CheckProbe::Http {
                port: if port.is_empty() {
                    HTTP_PORT
                } else {
                    number(port)?
                },
                path: parse::http_path(path)?,
            })
        }
        _ => Err(malformed()),
    }
}

/// A text that [`probe`] parses to this probe.
pub fn probe_text(probe: &CheckProbe) -> String {
    match probe {
        CheckProbe::Tcp { port } => format!("tcp:{port}"),
        CheckProbe::Http { port, path } => format!("http:{port}{path}"),
        CheckProbe::Agent {} => "agent".into(),
        CheckProbe::Container {} => "container".into(),
    }
}

/// What decides whether a guest's check can work.
pub(crate) struct CheckContext {
    pub role: Role,
    pub has_nic: bool,
    pub is_container: bool,
    pub has_agent_port: bool,
    /// Whether there is a single board, which runs its guests without a cluster.
    pub is_standalone: bool,
}

/// Reads the keys, with defaults for wrong values.
pub(crate) fn read(keys: &mut Keys<'_, '_, '_>, context: &CheckContext) -> GuestPolicy {
    let delay = keys.time(
        "failover_delay",
        Unit::MILLISECONDS,
        0..=FAILOVER_DELAY_MAX_MS,
        "failover_delay = \"10s\"",
    );
    GuestPolicy {
        failover_delay_ms: delay.map_or(0, |it| it.value),
        check: read_check(keys, context),
    }
}

fn read_check(keys: &mut Keys<'_, '_, '_>, context: &CheckContext) -> Option<GuestCheck> {
    let is_off = context.is_container && keys.is_word("check", "none");
    let is_implied = context.is_container && !context.is_standalone && !keys.has("check");
    let probe = if is_off {
        None
    } else if is_implied {
        Some(Located::new(CheckProbe::Container {}, keys.span.clone()))
    } else {
        keys.parsed("check", "check = \"tcp:22\"", probe)
    };
    let has_check = is_implied || keys.has("check") && !is_off;
    for key in ["check_startup", "check_interval", "check_failures"] {
        if keys.has(key) && !has_check {
            keys.refuse(key, "add a line like check = \"tcp:22\", or remove it");
        }
    }
    let mut seconds = |key, least: u32, most: u16| {
        let time = keys.time(
            key,
            Unit::SECONDS,
            least..=most.into(),
            &format!("{key} = \"30s\""),
        )?;
        u16::try_from(time.value).ok()
    };
    let startup_s = seconds("check_startup", 0, CHECK_STARTUP_MAX_S);
    let interval_s = seconds("check_interval", 1, CHECK_INTERVAL_MAX_S);
    let failures = keys.number(
        "check_failures",
        1..=CHECK_FAILURES_MAX,
        "check_failures = 3",
    );
    let probe = probe?;
    if let Some((message, help)) = obstacle(&probe.value, context) {
        keys.problem(probe.span, message, help);
    }
    Some(GuestCheck {
        probe: probe.value,
        startup_s: startup_s.unwrap_or(GuestCheck::DEFAULT_STARTUP_S),
        interval_s: interval_s.unwrap_or(GuestCheck::DEFAULT_INTERVAL_S),
        failures: failures.map_or(GuestCheck::DEFAULT_FAILURES, |it| it.value),
    })
}

/// Why a check could never pass, and what to do.
fn obstacle(probe: &CheckProbe, context: &CheckContext) -> Option<(&'static str, String)> {
    match probe {
        _ if context.is_standalone => Some((
            "a standalone board runs no `check`",
            crate::config::cluster_table::CLUSTER_OF_ONE.into(),
        )),
        CheckProbe::Container {} if !context.is_container => Some((
            "this check is only for container guests",
            "choose another check, like check = \"tcp:22\"".into(),
        )),
        CheckProbe::Agent {} if !context.has_agent_port => Some((
            "this check needs a port for the guest agent",
            "write agent = true in the guest's table, and run qemu-guest-agent in the guest".into(),
        )),
        CheckProbe::Tcp { .. } | CheckProbe::Http { .. } if !context.has_nic => Some((
            "this check needs a NIC",
            format!(
                "add a line {} (--nic on the command line)",
                context.role.nic_heading()
            ),
        )),
        _ => None,
    }
}
