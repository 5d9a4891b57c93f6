//! Clean shutdowns, and guests that power themselves off.

use cluster_proto::ids::{Epoch, GuestId, Index};

use super::ClusterState;
use super::events::EventKind;
use super::machine_options::PowerOffAction;
use super::records::{Denied, Phase, Reason, Wanted};
use crate::journal::frozen::codec::{choice, record};
use crate::journal::frozen::limits::{SHUTDOWN_GRACE_S, SHUTDOWN_TIMEOUT_MAX_S};

choice! {
    /// How far a shutdown goes.
    ShutdownMode {
        Request = 0,
        Force = 1,
        Withdrawn = 2,
    }
}

record! {
    /// A shutdown in flight.
    #[derive(Copy)]
    Shutdown {
        id: Index,
        then: PowerOffAction,
        mode: ShutdownMode,
        timeout_s: u16,
        reason: Reason,
    }
}

impl Shutdown {
    /// Takes back all but an operator's request to stop.
    pub(super) fn relent(&mut self) {
        self.mode = match self.then {
            PowerOffAction::Stop => ShutdownMode::Request,
            PowerOffAction::Restart => ShutdownMode::Withdrawn,
        };
    }
}

impl ClusterState {
    /// A guest's shutdown, if one is in flight.
    pub fn shutdown(&self, id: GuestId) -> Option<Shutdown> {
        self.options.get(id.at())?.shutdown
    }

    /// A shutdown that is certain to end the guest's copy.
    pub fn forced_shutdown(&self, id: GuestId) -> Option<Shutdown> {
        self.shutdown(id)
            .filter(|it| it.mode == ShutdownMode::Force)
    }

    /// True if a guest can be expected to obey its power button, and so gets it before its plug is pulled.
    pub fn shuts_down_cleanly(&self, id: GuestId) -> bool {
        // Boards of version 7 know no containers, and have to reach the same state while they may apply the log.
        self.machine_options(id).has_firmware() || (self.is_version_8() && self.is_container(id))
    }

    fn has_live_copy(&self, id: GuestId) -> bool {
        self.guest(id)
            .is_some_and(|it| matches!(it.phase, Phase::Starting | Phase::Running))
    }

    /// Applies `Operation::Shutdown`, which replaces any earlier shutdown.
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

    /// Like `retire`, but a guest that can shut down first gets `SHUTDOWN_GRACE_S` for that.
    pub(super) fn retire_cleanly(&mut self, id: GuestId, epoch: Epoch, reason: Reason) {
        self.retire_within(id, epoch, reason, SHUTDOWN_GRACE_S);
    }

    /// The same with another timeout.
    pub(super) fn retire_within(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        reason: Reason,
        timeout_s: u16,
    ) {
        if !self.shuts_down_cleanly(id) {
            self.retire(id, epoch, reason);
        } else if self.epoch(id) == epoch
            && self.has_live_copy(id)
            && self.forced_shutdown(id).is_none()
        {
            let shutdown = Shutdown {
                id: self.index,
                // A guest that an operator is shutting down must not come back.
                then: self
                    .shutdown(id)
                    .map_or(PowerOffAction::Restart, |it| it.then),
                mode: ShutdownMode::Force,
                timeout_s,
                reason,
            };
            self.begin_shutdown(id, shutdown);
        }
    }

    fn begin_shutdown(&mut self, id: GuestId, shutdown: Shutdown) {
        self.options[id.at()].shutdown = Some(shutdown);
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
            && let Some(shutdown) = &mut self.options[id.at()].shutdown
        {
            (shutdown.mode, shutdown.then) = (ShutdownMode::Withdrawn, PowerOffAction::Restart);
        }
    }

    /// Takes back a drain's share in a guest's shutdown. An operator's request to stop stays.
    pub(super) fn withdraw_drain_shutdown(&mut self, id: GuestId) {
        let shutdown = self.options[id.at()].shutdown.as_mut();
        if let Some(shutdown) = shutdown.filter(|it| it.reason == Reason::Drained) {
            shutdown.relent();
        }
    }

    /// Applies an owner's report that a guest has not powered off in time, or has no button.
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
            self.record_on_owner(what, Reason::None, id);
        }
        match shutdown.mode {
            ShutdownMode::Force => self.retire(id, self.epoch(id), shutdown.reason),
            ShutdownMode::Request | ShutdownMode::Withdrawn => {
                self.options[id.at()].shutdown = None
            }
        }
    }

    /// Applies an owner's report that a guest has powered off. Returns false, and changes nothing, unless a shutdown or
    /// the guest's `on_poweroff` makes that a clean end.
    pub(super) fn accept_power_off(&mut self, id: GuestId) -> bool {
        let reason = match (self.shutdown(id), self.machine_options(id).on_poweroff) {
            _ if !self.has_live_copy(id) => return false,
            (Some(_), _) => Reason::ShutDown,
            (None, PowerOffAction::Stop) => Reason::PoweredOff,
            (None, PowerOffAction::Restart) => return false,
        };
        if let Some(guest) = self.guest_mut(id) {
            (guest.phase, guest.moving) = (Phase::Unowned, None);
            (guest.reason, guest.failures) = (reason, 0);
            if reason == Reason::PoweredOff {
                guest.wanted = Wanted::Stopped;
            }
        }
        self.record_on_owner(EventKind::Left, reason, id);
        true
    }

    /// Ends the shutdowns of guests whose copies have ended, for whatever reason. This runs after each log entry.
    pub(super) fn finish_shutdowns(&mut self) {
        for at in 0..self.guest_slots() {
            // GUESTS is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            if let Some(shutdown) = self.shutdown(id)
                && !self.has_live_copy(id)
            {
                self.options[at].shutdown = None;
                if let Some(guest) = self.guest_mut(id) {
                    guest.failures = 0;
                    if shutdown.then == PowerOffAction::Stop {
                        guest.wanted = Wanted::Stopped;
                    }
                }
            }
        }
    }
}
