//! Shuts guests down and reboots them by their power buttons.
//!
//! The cluster presses the button, keeps the time and pulls the plug, so the outcome does not depend on the client.

use std::time::Duration;

use cluster_proto::ids::{Epoch, GuestId, Index};
use cluster_proto::limits::SHUTDOWN_TIMEOUT_MAX_S;
use cluster_proto::state::types::{EventKind, Operation, Phase, PowerOffAction, Wanted};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::lifecycle::{PowerAction, find_for, is_stopped, warnings_for};
use super::stopping::{Ending, progress};
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_asking;
use crate::cluster::words::duration_text;
use crate::operations::why;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, ClusterView, Code, Done, Loss, LossKind, Planned, Result, Text, Wait};

/// How long a request without force stays in effect, unless the client waits longer. It covers a slow shutdown, and
/// ends soon enough that the operator still remembers it.
const REQUEST_TIMEOUT_S: u64 = 15 * 60;
/// A guest that still runs after this long has probably not reacted.
const USUAL_SHUTDOWN: Duration = Duration::from_secs(30);

/// Presses a guest's power button.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShutdownRequest {
    /// The guest's name.
    pub guest: String,
    /// Start the guest again when it is off. Otherwise it stays off, whatever its `on_poweroff` says.
    #[serde(default)]
    pub reboot: bool,
    /// Pull its plug after this many seconds (up to 6 hours), or at once if it has no power button.
    pub force_after_s: Option<u64>,
    /// Whether to wait until the guest is off, or runs again.
    #[serde(default)]
    pub wait: Wait,
}

/// A checked [`ShutdownRequest`].
#[derive(Debug)]
pub struct ShutdownPlan(Planned<ShutdownRequest>);

/// A shutdown that has passed its checks.
pub(crate) struct Shutdown {
    request: ShutdownRequest,
    view: ClusterView,
    guest: GuestId,
    /// False if it is paused or dead.
    can_react: bool,
    timeout_s: u16,
    warnings: Vec<Text>,
}

/// Plans to shut a guest down, or to reboot it.
///
/// # Errors
/// There is no such guest, one that is to reboot does not run, `force_after_s` is out of range, a board has an earlier
/// release, or no board answers.
pub fn plan_shutdown(client: &mut Client, request: &ShutdownRequest) -> Result<ShutdownPlan> {
    executor::plan(client, request.clone()).map(ShutdownPlan)
}

impl ShutdownRequest {
    fn timeout_s(&self) -> Result<u16> {
        let waited_s = self.wait.timeout().map_or(0, |it| it.as_secs());
        let seconds = self
            .force_after_s
            .unwrap_or(waited_s.clamp(REQUEST_TIMEOUT_S, SHUTDOWN_TIMEOUT_MAX_S.into()));
        let in_range = u16::try_from(seconds)
            .ok()
            .filter(|it| *it <= SHUTDOWN_TIMEOUT_MAX_S);
        in_range.ok_or_else(|| {
            Code::InvalidRequest.error(format!(
                "a guest can be given at most {} to shut down",
                duration_text(SHUTDOWN_TIMEOUT_MAX_S)
            ))
        })
    }

    fn plug_advice(&self, can_react: bool) -> Text {
        let caution = if can_react {
            "; run `sync` in it first"
        } else {
            ""
        };
        let name = &self.guest;
        match self.reboot {
            true => text!("`hearth guest restart {name} --force` pulls its plug{caution}"),
            false => text!("`hearth guest stop {name} --force` pulls its plug{caution}"),
        }
    }
}

impl_plan!(ShutdownPlan => Done);

impl Request for ShutdownRequest {
    type Found = Shutdown;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Shutdown)> {
        let (view, name) = (client.view()?, &self.guest);
        let action = if self.reboot {
            PowerAction::Restart
        } else {
            PowerAction::Stop
        };
        let guest = find_for(client, &view, name, action)?;
        if self.reboot && !view.is_owned(guest) {
            return Err(
                Code::Conflict.error(text!("{name} does not run: {}", view.start_advice(guest)))
            );
        }
        let mut warnings = warnings_for(&view, guest, action);
        let mut symptoms = super::health::ask(client, &view)?.into_iter();
        let death = symptoms.find(|it| it.0 == guest && it.1.is_certain());
        let wait = view.failover_wait(guest).map(|wait| text!("it is {wait}"));
        let obstacle = wait.or(death.map(|it| it.1.fact().into()));
        let can_react = obstacle.is_none();
        warnings.extend(obstacle.map(|why| {
            text!(
                "{name} cannot react to its button: {why}. {}",
                self.plug_advice(can_react)
            )
        }));
        let (timeout_s, awaits_board) = (self.timeout_s()?, view.state.awaits_board(guest));
        let then = if self.reboot {
            "start it again"
        } else {
            "leave it off"
        };
        let loss = self.force_after_s.map(|_| match awaits_board {
            true => {
                text!("{name} loses its memory at once, since its board is out of the cluster")
            }
            false => text!(
                "{name} loses its memory unless it shuts down within {}",
                duration_text(timeout_s)
            ),
        });
        let effects = Effects::step(text!("press the power button of {name}, and {then}"))
            .losing_in(&view, loss.map(|it| Loss::new(LossKind::Memory, name, it)));
        let request = self.clone();
        Ok((
            effects,
            Shutdown {
                request,
                view,
                guest,
                can_react,
                timeout_s,
                warnings,
            },
        ))
    }

    fn run(&self, client: &mut Client, shutdown: Shutdown, _: &Effects) -> Result<Done> {
        let (name, view, guest) = (&self.guest, &shutdown.view, shutdown.guest);
        // After a power cut, boards show an earlier state until they have a leader.
        if self.reboot || !is_stopped(view, guest) || view.leader.is_none() {
            let operation = Operation::Shutdown {
                guest,
                then: if self.reboot {
                    PowerOffAction::Restart
                } else {
                    PowerOffAction::Stop
                },
                timeout_s: shutdown.timeout_s,
                force: self.force_after_s.is_some(),
            };
            submit(client, operation)?;
            client.notes(&shutdown.warnings);
        }
        if !self.wait.waits() {
            let verb = if self.reboot { "reboot" } else { "shut down" };
            return Ok(Done::new(text!(
                "{name} is asked to {verb}; `hearth events` shows the outcome"
            )));
        }
        let mut watch = Watch {
            plan: &shutdown,
            since: view.state.index,
            epoch: view.state.epoch(guest),
            has_begun: false,
            ending: None,
        };
        let started = client.stopwatch();
        let waited = wait_asking(client, self.wait.timeout(), &mut |_, view| {
            watch.poll(view, started.elapsed())
        })?;
        Ok(Done::after(
            waited,
            watch.success_text(),
            watch.unfinished_text(),
        ))
    }
}

/// Follows one shutdown through the cluster's state.
struct Watch<'a> {
    plan: &'a Shutdown,
    /// The log index and the guest's epoch before the request.
    since: Index,
    epoch: Epoch,
    /// False until a view shows the request: the board that answers may be behind.
    has_begun: bool,
    ending: Option<Ending>,
}

impl Watch<'_> {
    /// What is still pending, after the client has waited so long.
    fn poll(&mut self, view: &ClusterView, elapsed: Duration) -> Result<Vec<Text>> {
        let Shutdown {
            request, guest: id, ..
        } = self.plan;
        let name = &request.guest;
        let Some(guest) = view.state.guest(*id) else {
            // A group deletes a retiring member as soon as it has stopped.
            return if request.reboot {
                Err(view.no_guest(name))
            } else {
                Ok(Vec::new())
            };
        };
        self.read_events(view);
        if let Some(progress) = progress(view, *id) {
            let hint = (elapsed > USUAL_SHUTDOWN).then(|| {
                if view.state.is_container(*id) {
                    return text!("the container is slow to stop: see `hearth guest logs {name}`");
                }
                text!(
                    "{name} has not reacted, or is slow: `hearth guest console {name}` shows which. It needs a program \
                     that handles the button, such as systemd-logind or acpid"
                )
            });
            return Ok([progress].into_iter().chain(hint).collect());
        }
        let explanation = || Vec::from_iter(why::explain(view, *id).map(|it| it.in_short()));
        let is_forced = request.force_after_s.is_some();
        let is_overruled = (guest.wanted == Wanted::Running) != request.reboot
            || view.state.shutdown(*id).is_some();
        match self.ending {
            _ if !request.reboot && is_stopped(view, *id) => Ok(Vec::new()),
            _ if !self.has_begun => Ok(explanation()),
            Some(Ending::NoButton { .. }) if !is_forced => Err(Code::Unsupported.error(text!(
                "{name} has no power button, because it was booted on an older guest machine; it gets one when it \
                 next starts. {}",
                request.plug_advice(self.plan.can_react)
            ))),
            Some(Ending::Ignored) if !is_forced => Err(Code::Timeout.error(text!(
                "{name} did not react to its power button, which is no longer pressed. {}",
                request.plug_advice(self.plan.can_react)
            ))),
            _ if is_overruled => Err(Code::Conflict.error(text!(
                "another command for {name} came in between: see `hearth events`"
            ))),
            _ if guest.phase == Phase::Running && view.state.epoch(*id) > self.epoch => Ok(Vec::new()),
            _ => Ok(explanation()),
        }
    }

    fn read_events(&mut self, view: &ClusterView) {
        let (guest, since) = (self.plan.guest, self.since);
        self.has_begun |= view.state.events.iter().any(|it| {
            matches!(it.what, EventKind::ShuttingDown | EventKind::Rebooting)
                && it.index > since
                && it.guest == Some(guest)
        });
        self.ending = Ending::since(view, guest, since).or(self.ending);
    }

    fn success_text(&self) -> String {
        let request = &self.plan.request;
        let state = if request.reboot {
            "runs again"
        } else {
            "is stopped"
        };
        Ending::answer(self.ending, &request.guest, state)
    }

    fn unfinished_text(&self) -> Text {
        let request = &self.plan.request;
        let name = &request.guest;
        match self.ending {
            Some(_) => text!("{name} is off, and the cluster does the rest:"),
            None => text!(
                "{name} has not shut down yet. `hearth guest start {name}` withdraws the request, and {}:",
                request.plug_advice(self.plan.can_react)
            ),
        }
    }
}
