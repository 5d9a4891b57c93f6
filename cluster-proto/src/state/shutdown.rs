//! Clean shutdowns, and guests that power themselves off (docs/internals/protocol.md, "Shutdown").
//!
//! A guest keeps its phase while it shuts down, so it migrates and fails over to its standby as usual. Whichever board
//! owns it presses its power button, and reports if the time runs out. However its copy ends, the shutdown ends with
//! it, and decides whether the guest stays off.

pub(super) mod stop;

use super::ClusterState;
use super::events::EventKind;
use super::machine_options::PowerOffAction;
use super::records::{Denied, Phase, Reason, Wanted};
use crate::ids::{GuestId, Index};
use crate::limits::SHUTDOWN_TIMEOUT_MAX_S;
use crate::wire::codec::{choice, record};

choice! {
    /// How far a shutdown goes.
    ShutdownMode {
        /// A guest that does not power off in time keeps running.
        Request = 0,
        /// A guest that does not power off in time has its plug pulled.
        Force = 1,
        /// The button is no longer pressed. The guest may have taken an earlier press, so the shutdown is remembered.
        Withdrawn = 2,
        /// Like `Force`, but a guest that is dead or has not enabled its button has its plug pulled at once.
        Stop = 3,
    }
}

record! {
    /// A shutdown in flight.
    #[derive(Copy)]
    Shutdown {
        /// The log index at which it began.
        id: Index,
        /// What happens when the guest is off.
        then: PowerOffAction,
        /// What happens if it does not power off.
        mode: ShutdownMode,
        /// How long the guest may take, in seconds.
        timeout_s: u16,
        /// Why it began.
        reason: Reason,
    }
}

impl Shutdown {
    /// True if it is certain to end the guest's copy.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        matches!(self.mode, ShutdownMode::Force | ShutdownMode::Stop)
    }

    /// Takes back all but an operator's request to stop.
    pub(super) fn relent(&mut self) {
        self.mode = match self.then {
            PowerOffAction::Stop => ShutdownMode::Request,
            PowerOffAction::Restart => ShutdownMode::Withdrawn,
        };
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's shutdown, if one is in flight.
    #[must_use]
    pub fn shutdown(&self, id: GuestId) -> Option<Shutdown> {
        self.guest(id)?.shutdown
    }

    pub(super) fn shutdown_mut(&mut self, id: GuestId) -> Option<&mut Shutdown> {
        self.guest_mut(id)?.shutdown.as_mut()
    }

    /// A shutdown that is certain to end the guest's copy.
    #[must_use]
    pub fn forced_shutdown(&self, id: GuestId) -> Option<Shutdown> {
        self.shutdown(id).filter(Shutdown::is_forced)
    }

    fn has_live_copy(&self, id: GuestId) -> bool {
        self.guest(id)
            .is_some_and(|it| matches!(it.phase, Phase::Starting | Phase::Running))
    }

    /// Applies [`Operation::Shutdown`](super::types::Operation::Shutdown), which replaces any earlier shutdown.
    #[inline(never)]
    pub(super) fn request_shutdown(
        &mut self,
        id: GuestId,
        then: PowerOffAction,
        timeout_s: u16,
        force: bool,
    ) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if timeout_s > SHUTDOWN_TIMEOUT_MAX_S {
            return Err(Denied::Invalid);
        }
        if !self.has_live_copy(id) || guest.wanted == Wanted::Stopped {
            return match then {
                PowerOffAction::Stop => self.set_wanted(id, Wanted::Stopped, EventKind::Stopped),
                PowerOffAction::Restart => Err(Denied::NotRunning),
            };
        }
        let hurries = force && self.shutdown(id).is_some_and(|it| timeout_s < it.timeout_s);
        if !hurries && self.amend_cluster_shutdown(id, then) {
            return Ok(id.0);
        }
        let shutdown = Shutdown {
            id: self.index,
            then,
            mode: if force {
                ShutdownMode::Force
            } else {
                ShutdownMode::Request
            },
            timeout_s,
            reason: Reason::Operator,
        };
        self.begin_shutdown(id, shutdown);
        Ok(id.0)
    }

    fn begin_shutdown(&mut self, id: GuestId, shutdown: Shutdown) {
        self.update(id, |it| it.shutdown = Some(shutdown));
        let what = match shutdown.then {
            PowerOffAction::Stop => EventKind::ShuttingDown,
            PowerOffAction::Restart => EventKind::Rebooting,
        };
        self.record_on_owner(what, shutdown.reason, id);
    }

    pub(super) fn record_on_owner(&mut self, what: EventKind, reason: Reason, id: GuestId) {
        if let Some(owner) = self.guest(id).map(|it| it.owner) {
            self.record_event(what, reason, owner, Some(id));
        }
    }

    /// Keeps a guest running, or brings it back if it is already on its way down.
    pub(super) fn withdraw_shutdown(&mut self, id: GuestId) {
        if !self.amend_cluster_shutdown(id, PowerOffAction::Restart)
            && let Some(shutdown) = self.shutdown_mut(id)
        {
            (shutdown.mode, shutdown.then) = (ShutdownMode::Withdrawn, PowerOffAction::Restart);
        }
    }

    /// Takes back a drain's share in a guest's shutdown. An operator's request to stop stays.
    pub(super) fn withdraw_drain_shutdown(&mut self, id: GuestId) {
        let shutdown = self.shutdown_mut(id);
        if let Some(shutdown) = shutdown.filter(|it| it.reason == Reason::Drained) {
            shutdown.relent();
        }
    }

    /// Applies an owner's report that a guest has not powered off in time, or has no button.
    #[inline(never)]
    pub(super) fn fail_shutdown(&mut self, id: GuestId, failed: Index, has_button: bool) {
        let Some(shutdown) = self.shutdown(id).filter(|it| it.id == failed) else {
            return;
        };
        if shutdown.mode != ShutdownMode::Withdrawn {
            let what = if has_button {
                EventKind::ButtonIgnored
            } else {
                EventKind::ButtonMissing
            };
            // Stored logs have to replay without a reason.
            let reason = match shutdown.mode {
                ShutdownMode::Stop => shutdown.reason,
                _ => Reason::None,
            };
            self.record_on_owner(what, reason, id);
        }
        match shutdown.mode {
            ShutdownMode::Force | ShutdownMode::Stop => {
                self.retire(id, self.epoch(id), shutdown.reason)
            }
            ShutdownMode::Request | ShutdownMode::Withdrawn => {
                self.update(id, |it| it.shutdown = None);
            }
        }
    }

    /// Applies an owner's report that a guest has powered off. Returns false, and changes nothing, unless a shutdown or
    /// the guest's `on_poweroff` makes that a clean end.
    #[inline(never)]
    pub(super) fn accept_power_off(&mut self, id: GuestId) -> bool {
        let reason = match (self.shutdown(id), self.machine_options(id).on_poweroff) {
            _ if !self.has_live_copy(id) => return false,
            (Some(_), _) => Reason::ShutDown,
            (None, PowerOffAction::Stop) => Reason::PoweredOff,
            (None, PowerOffAction::Restart) => return false,
        };
        let is_displaced = self
            .forced_shutdown(id)
            .is_some_and(|it| it.reason == Reason::Displaced);
        if let Some(guest) = self.guest_mut(id) {
            (guest.phase, guest.moving) = (Phase::Unowned, None);
            // A displaced guest may wait for long, and its reason explains that.
            guest.reason = if is_displaced {
                Reason::Displaced
            } else {
                reason
            };
            guest.failures = 0;
            if reason == Reason::PoweredOff {
                guest.wanted = Wanted::Stopped;
            }
        }
        self.record_on_owner(EventKind::Left, reason, id);
        true
    }

    /// Ends the shutdowns of guests whose copies have ended, for whatever reason. This runs after each log entry.
    pub(super) fn finish_shutdowns(&mut self) {
        for guest in self.guests_mut() {
            let has_ended = !matches!(guest.phase, Phase::Starting | Phase::Running);
            if let Some(shutdown) = guest.shutdown.take_if(|_| has_ended) {
                guest.failures = 0;
                if shutdown.then == PowerOffAction::Stop {
                    guest.wanted = Wanted::Stopped;
                }
            }
        }
    }
}
