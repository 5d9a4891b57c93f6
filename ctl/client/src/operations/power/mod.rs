//! Shuts the whole cluster down.
//!
//! The cluster does the work after one command, so the outcome does not depend on the client
//! (`docs/internals/shutdown.md`). `preview` says what would happen, `watch` follows it, and `order` has the start
//! order that it reverses. `power_cut` serves a caller that is about to switch the boards off itself.

pub(crate) mod order;
mod power_cut;
pub(crate) mod preview;
pub(crate) mod watch;

use std::time::Duration;

use cluster_proto::limits::{
    HALT_DELAY, SHUTDOWN_GRACE_S, SHUTDOWN_TIMEOUT_MAX_S, WAKE_AFTER_MAX_S,
};
use cluster_proto::state::types::{Operation, ShutdownStage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::submit::submit;
use crate::cluster::wait::wait_for;
use crate::cluster::words::duration_text;
use crate::operations::guests::lost_images::pools_without_room;
use crate::operations::guests::stopping;
use crate::plan::executor::{Effects, Request, impl_plan};
use crate::{Client, ClusterView, Code, Done, Planned, Result, Text, Wait};
pub use power_cut::{Readiness, prepare_power_cut};
use watch::Watch;

/// What a wait allows for flushing and halting, beyond the guests' time.
const HALT_ALLOWANCE: Duration = Duration::from_secs(60);

/// Shuts all guests down, and halts the boards.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterShutdownRequest {
    /// Pull a guest's plug this many seconds after its button was first pressed (up to 6 hours; 120 by default).
    pub force_after_s: Option<u64>,
    /// Have the boards idle and reboot after this many seconds (up to a day), instead of turning off.
    pub wake_after_s: Option<u64>,
    /// Whether to wait until the boards are off. `unlimited` waits for as long as the guests may take, and a minute
    /// more: a cluster that has lost its power half-way never answers again.
    #[serde(default)]
    pub wait: Wait,
}

/// What became of a shutdown.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterShutdownReport {
    /// Whether the boards are off.
    #[serde(flatten)]
    pub done: Done,
    /// The guests that ended without shutting down.
    pub unclean: Vec<UncleanGuest>,
    /// The boards that nobody heard, and that may still be on.
    pub absent: Vec<String>,
}

/// A guest that ended as in a power cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UncleanGuest {
    /// Its name.
    pub guest: String,
    /// What happened, in words.
    pub why: String,
}

/// A checked [`ClusterShutdownRequest`].
#[derive(Debug)]
pub struct ClusterShutdownPlan(Planned<ClusterShutdownRequest>);

/// Plans to shut the cluster down.
///
/// # Errors
/// A time is out of range,  the boards are halting already, or there is no leader.
pub fn plan_shutdown(
    client: &mut Client,
    request: &ClusterShutdownRequest,
) -> Result<ClusterShutdownPlan> {
    let (_, (view, force_after_s, wake_after_s)) = request.check(client)?;
    if view.leader.is_none() {
        return Err(Code::NoLeader.error(
            text!("the cluster has no leader, so it cannot shut down, and its guests are paused: see `hearth status`"),
        ));
    }
    let full = pools_without_room(client, &view)?;
    let effects = preview::of(&view, full, force_after_s, wake_after_s);
    Ok(ClusterShutdownPlan(effects.into_plan(request.clone())))
}

/// The seconds after which a shutdown pulls a guest's plug. Unless they are `given`, they suit the slowest guest.
pub(crate) fn force_after_s(
    client: &mut Client,
    view: &ClusterView,
    given: Option<u64>,
) -> Result<u16> {
    let Some(given) = given else {
        let guests = view.state.owned_guests().iter();
        let timeouts = guests.map(|it| stopping::timeout_s(client, view, it));
        return Ok(timeouts.max().unwrap_or(SHUTDOWN_GRACE_S));
    };
    u16::try_from(given)
        .ok()
        .filter(|it| *it <= SHUTDOWN_TIMEOUT_MAX_S)
        .ok_or_else(|| out_of_range("a guest's time to shut down", 0, SHUTDOWN_TIMEOUT_MAX_S))
}

/// How long a shutdown may take until the boards have halted.
pub(crate) fn longest_duration(view: &ClusterView, force_after_s: u16) -> Duration {
    // There are at most as many waves as guests.
    let waves = order::shutdown_waves(&view.state).len() as u32;
    Duration::from_secs(force_after_s.into()) * waves
        + HALT_ALLOWANCE
        + Duration::from_micros(view.state.settings.timing().scaled(HALT_DELAY).0)
}

fn out_of_range(what: &str, least: u32, most: impl Into<u32>) -> crate::Error {
    let most = duration_text(most);
    Code::InvalidRequest.error(format!("{what} must be between {least} s and {most}"))
}

fn check_not_halting(view: &ClusterView) -> Result<()> {
    match (view.state.shutdown_stage(), status_line(view)) {
        (Some(ShutdownStage::Boards), Some(line)) => Err(Code::Conflict.error(line)),
        _ => Ok(()),
    }
}

impl_plan!(ClusterShutdownPlan => ClusterShutdownReport);

impl Request for ClusterShutdownRequest {
    type Found = (ClusterView, u16, Option<u32>);
    type Output = ClusterShutdownReport;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let view = client.view()?;
        let force_after_s = force_after_s(client, &view, self.force_after_s)?;
        let wake_after_s = self.wake_after_s.map(|seconds| {
            u32::try_from(seconds)
                .ok()
                .filter(|it| (1..=WAKE_AFTER_MAX_S).contains(it))
                .ok_or_else(|| out_of_range("the time until boards wake", 1, WAKE_AFTER_MAX_S))
        });
        let wake_after_s = wake_after_s.transpose()?;
        check_not_halting(&view)?;
        // Whoever hurries a UPS's shutdown must not leave the boards off by accident.
        let wake_after_s = wake_after_s.or_else(|| view.state.cluster_shutdown?.wake_after_s);
        // A battery does not wait for a new plan or an election, so the execution asks for no more than this.
        Ok((Effects::default(), (view, force_after_s, wake_after_s)))
    }

    fn run(
        &self,
        client: &mut Client,
        (view, force_after_s, wake_after_s): Self::Found,
        _: &Effects,
    ) -> Result<ClusterShutdownReport> {
        submit(
            client,
            Operation::ShutDownCluster {
                force_after_s,
                wake_after_s,
            },
        )?;
        let mut watch = Watch::new(&view, wake_after_s.is_some());
        if !self.wait.waits() {
            let done = Done::new(text!(
                "the cluster is shutting down; `hearth status` shows how far it is"
            ));
            return Ok(watch.report(done));
        }
        let longest = longest_duration(&view, force_after_s);
        let timeout = self.wait.timeout().unwrap_or(longest);
        let waited = wait_for(client, Some(timeout), &mut |client| {
            watch.poll(client.view())
        })?;
        let complete = text!(
            "the cluster has shut down, and {}",
            return_text(wake_after_s)
        );
        let incomplete = watch.unfinished_text();
        Ok(watch.report(Done::after(waited, complete, incomplete)))
    }
}

/// Cancels a shutdown. Guests that have shut down already start again.
///
/// # Errors
/// The boards are halting already, or the cluster does not answer.
pub fn cancel_shutdown(client: &mut Client) -> Result<Done> {
    let view = client.view()?;
    check_not_halting(&view)?;
    if !view.state.is_shutting_down() {
        return Ok(Done::new("the cluster is not shutting down"));
    }
    submit(client, Operation::CancelClusterShutdown {})?;
    Ok(Done::new(
        "the shutdown is cancelled; guests that have shut down start again",
    ))
}

/// Says how far the cluster's shutdown is and how it ends, if there is one.
pub fn status_line(view: &ClusterView) -> Option<Text> {
    let shutdown = view.state.cluster_shutdown?;
    Some(match shutdown.stage {
        ShutdownStage::Guests => text!(
            "the cluster is shutting down, and waits for {}: `hearth shutdown --cancel` keeps it running",
            order::names(&view.state, view.state.owned_guests())
        ),
        ShutdownStage::Boards => text!(
            "the cluster has shut its guests down and halts its boards; it {}",
            return_text(shutdown.wake_after_s)
        ),
    })
}

/// How a cluster comes back, as a predicate.
fn return_text(wake_after_s: Option<u32>) -> String {
    match wake_after_s {
        Some(seconds) => format!(
            "starts again {} later, or when its power returns",
            duration_text(seconds)
        ),
        None => "starts again when its boards' power is switched off and on".into(),
    }
}
