//! Freezes a guest's file systems for the moment of a snapshot.
//!
//! The board thaws them by itself if this tool does not. So a snapshot counts as frozen only if the board confirms
//! afterwards that the freeze has lasted.

use std::fmt;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::service::guest_agent::{GuestAgentCommand, GuestAgentStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::answers::parse_frozen_count;
use super::port::{AgentPort, POLL_INTERVAL};
use crate::cluster::key_guard::holds_key;
use crate::{Client, ClusterView, Code, Result};

/// How long a guest may take to write out its caches, including the wait for another tool's freeze.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a board that does not answer, and for the confirmation of a thaw.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a guest's file systems were frozen for a snapshot. Unless they were, it holds what a power cut would leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FreezeOutcome {
    /// They were, according to the guest's agent.
    Frozen,
    /// The request has turned it off, or the volume is not in a pool.
    Skipped,
    /// No agent runs in the guest.
    NoAgent,
    /// The agent has not frozen them in time.
    TimedOut,
    /// The agent has reported an error, or has found nothing to freeze.
    Refused,
    /// The freeze may have ended before the snapshot was taken.
    Interrupted,
}

impl fmt::Display for FreezeOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Frozen => "file systems were frozen for it",
            Self::Skipped => "file systems were not frozen",
            Self::NoAgent => {
                "file systems were not frozen: qemu-guest-agent does not run in the guest"
            }
            Self::TimedOut => {
                "file systems were not frozen: the guest's agent did not answer in time"
            }
            Self::Refused => "file systems were not frozen: the guest's agent could not do it",
            Self::Interrupted => "file systems may not have been frozen: the freeze ended early",
        })
    }
}

/// Runs `snapshot` with the guest's file systems frozen if possible, unless `skip` is set. The outcome is `None` for a
/// guest that does not run or has no agent port.
///
/// # Errors
/// A cancellation or a network error, in which case `snapshot` has not run.
pub fn while_frozen<T>(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    skip: bool,
    snapshot: impl FnOnce(&mut Client) -> T,
) -> Result<(T, Option<FreezeOutcome>)> {
    // The server would block on its own disk before it could thaw it.
    let skip = skip || client.is_inside_cluster() && holds_key(&view.state, guest);
    let port = match AgentPort::open(view, guest)? {
        Some(port) if !skip => port,
        port => return Ok((snapshot(client), port.map(|_| FreezeOutcome::Skipped))),
    };
    let name = view.guest_name(guest);
    let outcome = freeze(client, &port, &name);
    if !matches!(outcome, Ok(FreezeOutcome::Frozen)) {
        // The agent may still be at work.
        thaw(client, &port, &name);
        let outcome = outcome?;
        return Ok((snapshot(client), Some(outcome)));
    }
    let taken = snapshot(client);
    let outcome = thaw(client, &port, &name);
    Ok((taken, Some(outcome)))
}

fn freeze(client: &mut Client, port: &AgentPort, name: &str) -> Result<FreezeOutcome> {
    let deadline = client.deadline(FREEZE_TIMEOUT);
    let mut reply_deadline = client.deadline(REPLY_TIMEOUT);
    let mut reported = None;
    while !deadline.has_passed() && !reply_deadline.has_passed() {
        if let Some(reply) = port.ask(client, GuestAgentCommand::Freeze, 0)? {
            reply_deadline = client.deadline(REPLY_TIMEOUT);
            let step = match reply.status {
                GuestAgentStatus::Busy => format!("waiting for another freeze of {name} to end"),
                GuestAgentStatus::Pending => format!("freezing the file systems of {name}"),
                GuestAgentStatus::Absent => return Ok(FreezeOutcome::NoAgent),
                GuestAgentStatus::Silent => break,
                GuestAgentStatus::Lost => return Ok(FreezeOutcome::Interrupted),
                GuestAgentStatus::Done | GuestAgentStatus::Refused => {
                    client.note(match parse_frozen_count(&reply.page) {
                        Ok(0) => format!("the agent of {name} has found no file system to freeze"),
                        Ok(_) => return Ok(FreezeOutcome::Frozen),
                        Err(message) => {
                            format!("the agent of {name} answers the freeze with {message:?}")
                        }
                    });
                    return Ok(FreezeOutcome::Refused);
                }
            };
            if reported.replace(reply.status) != Some(reply.status) {
                client.step(step);
            }
        }
        if client.pause(POLL_INTERVAL) {
            return Err(Code::Cancelled.error("cancelled: no snapshot was taken"));
        }
    }
    Ok(FreezeOutcome::TimedOut)
}

/// Ends the freeze, even after a cancellation. Returns whether it has lasted until now.
fn thaw(client: &mut Client, port: &AgentPort, name: &str) -> FreezeOutcome {
    let deadline = client.deadline(REPLY_TIMEOUT);
    let mut outcome = FreezeOutcome::Interrupted;
    while !deadline.has_passed() {
        if let Ok(Some(reply)) = port.ask(client, GuestAgentCommand::Thaw, 0) {
            match reply.status {
                GuestAgentStatus::Done => return FreezeOutcome::Frozen,
                GuestAgentStatus::Pending => outcome = FreezeOutcome::Frozen,
                _ => return outcome,
            }
        }
        client.sleep(POLL_INTERVAL);
    }
    client.note(format!(
        "{name} has not confirmed the thaw yet, and its board keeps trying. If its writes hang, run \
         `fsfreeze --unfreeze` there for each file system, or stop and start it"
    ));
    outcome
}
