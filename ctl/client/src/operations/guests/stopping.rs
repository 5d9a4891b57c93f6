//! The one way in which every operation stops a guest, and what it says meanwhile and afterwards.
//!
//! The boards ask the guest to shut down, and pull its plug when its time has run out. A client only begins that and
//! watches, so a stop finishes without it.

use std::time::Duration;

use cluster_proto::ids::{GuestId, GuestSet, Index};
use cluster_proto::limits::{SHUTDOWN_GRACE_S, SHUTDOWN_TIMEOUT_MAX_S};
use cluster_proto::state::types::{
    EventKind, Operation, PowerOffAction, Reason, ShutdownMode, Wanted,
};
use hearth_pack::FullClusterState;

use super::lifecycle::{RUN_TIMEOUT, is_stopped};
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_until;
use crate::cluster::words::{self, duration_text};
use crate::operations::containers::definition::settings_of;
use crate::operations::why;
use crate::{Advice, Client, ClusterView, Result, Text, Waited};

/// How long a container's init may take to save its data after the container's own `stop_timeout`, in seconds.
const UNMOUNT_ALLOWANCE_S: u64 = 60;

/// Stops a guest and waits until it is off. A note says so if its plug had to be pulled.
pub fn stop(client: &mut Client, guest: GuestId) -> Result<Waited> {
    let stop = Stop::begin(client, guest, PowerOffAction::Stop)?;
    let waited = wait_until(client, Some(stop.longest_wait()), &mut |view| {
        let explanation = || why::explain(view, guest).map(|it| it.in_short());
        let is_pending = !is_stopped(view, guest);
        Vec::from_iter(
            is_pending
                .then(|| progress(view, guest).or_else(explanation))
                .flatten(),
        )
    })?;
    stop.note_ending(client);
    Ok(waited)
}

/// A stop that the cluster has accepted.
pub(crate) struct Stop {
    guest: GuestId,
    /// The log index before the stop.
    since: Index,
    timeout_s: u16,
}

impl Stop {
    /// Begins to stop a guest, which gets its own timeout.
    pub fn begin(client: &mut Client, guest: GuestId, then: PowerOffAction) -> Result<Self> {
        let view = client.view()?;
        let timeout_s = timeout_s(client, &view, guest);
        Self::within(client, &view, guest, then, timeout_s)
    }

    /// The same with another timeout.
    pub fn within(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        then: PowerOffAction,
        timeout_s: u16,
    ) -> Result<Self> {
        submit(
            client,
            Operation::Stop {
                guest,
                then,
                timeout_s,
            },
        )?;
        Ok(Self {
            guest,
            since: view.state.index,
            timeout_s,
        })
    }

    /// How long it makes sense to wait for its end.
    pub fn longest_wait(&self) -> Duration {
        RUN_TIMEOUT + Duration::from_secs(self.timeout_s.into())
    }

    /// How it has ended, if it has.
    pub fn ending(&self, view: &ClusterView) -> Option<Ending> {
        Ending::since(view, self.guest, self.since)
    }

    /// Tells the user if the guest has not shut down cleanly.
    pub fn note_ending(&self, client: &mut Client) {
        if let Ok(view) = client.view() {
            let problem = self.ending(&view).and_then(Ending::problem);
            client.notes(problem.map(|it| format!("{} {it}", view.guest_name(self.guest))));
        }
    }
}

/// The operation that pulls a guest's plug at once, even during a stop.
pub(crate) fn plug_operation(guest: GuestId, then: PowerOffAction) -> Operation {
    match then {
        PowerOffAction::Stop => Operation::Want {
            guest,
            wanted: Wanted::Stopped,
        },
        PowerOffAction::Restart => Operation::Restart { guest },
    }
}

/// How long a guest may take to shut down, in seconds.
pub(crate) fn timeout_s(client: &mut Client, view: &ClusterView, guest: GuestId) -> u16 {
    let recorded = view.state.stop_timeout_s(guest);
    match view.owner(guest).is_some_and(|it| view.is_heard(it)) {
        true => recorded.max(configured_timeout_s(client, view, guest)),
        false => recorded,
    }
}

fn configured_timeout_s(client: &mut Client, view: &ClusterView, guest: GuestId) -> u16 {
    // A container whose settings cannot be read must still be stoppable.
    let settings = settings_of(client, view, guest).ok().flatten();
    allowance_s(settings.and_then(|it| it.stop_timeout_ms))
}

/// A container's init keeps its `stop_timeout` itself, so the cluster only has to allow enough time for that.
pub(crate) fn allowance_s(stop_timeout_ms: Option<u64>) -> u16 {
    u16::try_from(stop_timeout_ms.unwrap_or(0).div_ceil(1000) + UNMOUNT_ALLOWANCE_S)
        .unwrap_or(u16::MAX)
        .clamp(SHUTDOWN_GRACE_S, SHUTDOWN_TIMEOUT_MAX_S)
}

/// Tells the cluster the timeouts of these guests, which it needs for the stops that it begins by itself.
pub fn record_timeouts(client: &mut Client, guests: GuestSet) {
    if guests.is_empty() {
        return;
    }
    // Whatever the caller does next reports a cluster that does not answer.
    let Ok(view) = client.view() else { return };
    for guest in guests.iter() {
        let timeout_s = configured_timeout_s(client, &view, guest);
        if timeout_s > view.state.stop_timeout_s(guest)
            && let Err(why) = submit(client, Operation::SetStopTimeout { guest, timeout_s })
        {
            client.note(text!(
                "a drain, group or check gives {} only {} to shut down: {why}",
                view.guest_name(guest),
                duration_text(view.state.stop_timeout_s(guest))
            ));
        }
    }
}

/// The guests that can have a timeout of their own, including groups' templates.
pub(crate) fn containers(state: &FullClusterState) -> GuestSet {
    let guests = state.guests().map(|it| it.0);
    guests.filter(|it| state.is_container(*it)).collect()
}

/// How a shutdown has ended, by the cluster's events.
#[derive(Clone, Copy)]
pub(crate) enum Ending {
    Clean,
    Ignored,
    /// The guest has no button, or is known not to react to it.
    NoButton {
        is_missing: bool,
    },
    /// The copy ended for another reason, such as the loss of its board.
    Interrupted(Reason),
}

impl Ending {
    /// The end of the guest's newest shutdown that began after the log index `since`.
    pub fn since(view: &ClusterView, guest: GuestId, since: Index) -> Option<Self> {
        let (mut has_begun, mut ending) = (false, None);
        let events = view.state.events.iter();
        for event in events.filter(|it| it.index > since && it.guest == Some(guest)) {
            let seen = match (event.what, event.cause()) {
                (EventKind::ShuttingDown | EventKind::Rebooting, _) => {
                    (has_begun, ending) = (true, None);
                    continue;
                }
                (EventKind::ButtonIgnored, _) => Self::Ignored,
                (EventKind::ButtonMissing, reason) => Self::NoButton {
                    is_missing: reason == Reason::None,
                },
                (EventKind::Left, Reason::ShutDown) => Self::Clean,
                (EventKind::Left, reason) => Self::Interrupted(reason),
                _ => continue,
            };
            ending.get_or_insert(seen);
        }
        ending.filter(|_| has_begun)
    }

    /// What went wrong in a shutdown that had to end the guest, as the rest of a sentence about the guest.
    fn problem(self) -> Option<String> {
        Some(match self {
            Self::Clean => return None,
            Self::Ignored => "did not shut down in time, so its plug was pulled".into(),
            Self::NoButton { is_missing: true } => {
                "has no power button, so its plug was pulled".into()
            }
            Self::NoButton { is_missing: false } => {
                "could not react to its power button, so its plug was pulled".into()
            }
            Self::Interrupted(why) => {
                format!("did not finish its shutdown ({})", words::reason(why))
            }
        })
    }

    /// The answer for a guest that now is in that `state`, such as "is stopped".
    pub fn answer(ending: Option<Self>, name: &str, state: &str) -> String {
        match ending.map(Self::problem) {
            None => format!("{name} {state}"),
            Some(None) => format!("{name} has shut down, and {state}"),
            Some(Some(problem)) => format!("{name} {problem}; it {state}"),
        }
    }
}

/// Describes a guest's shutdown, if its button is being pressed.
pub(crate) fn progress(view: &ClusterView, guest: GuestId) -> Option<Text> {
    let shutdown = view.state.shutdown(guest)?;
    let otherwise = match shutdown.mode {
        ShutdownMode::Request => "it is left running",
        ShutdownMode::Force | ShutdownMode::Stop => "its plug is pulled",
        ShutdownMode::Withdrawn => return None,
    };
    Some(text!(
        "{} is asked to shut down: its power button is pressed for up to {}, and then {otherwise}",
        view.guest_name(guest),
        duration_text(shutdown.timeout_s)
    ))
}

/// The command to advise for stopping a guest.
pub(crate) fn stop_command(state: &FullClusterState, guest: GuestId) -> Advice {
    let name = state.guest(guest).map_or("", |it| &it.name);
    advice!("hearth guest stop {name} --wait")
}

/// The longest that a guest may now take before its plug is pulled. Waits must not give up earlier.
pub(crate) fn longest_grace(view: &ClusterView) -> Duration {
    let forced = view
        .state
        .guests()
        .filter_map(|it| view.state.forced_shutdown(it.0));
    Duration::from_secs(forced.map(|it| it.timeout_s).max().unwrap_or(0).into())
}
