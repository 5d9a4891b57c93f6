//! The one way to stop a guest: ask it, wait for its timeout, and then pull its plug (docs/internals/shutdown.md).
//!
//! A stop is a [`Shutdown`] in the mode [`ShutdownMode::Stop`], so the boards finish it without any tool.

use super::{Shutdown, ShutdownMode};
use crate::ids::{Epoch, GuestId};
use crate::limits::{DISPLACEMENT_GRACE_S, SHUTDOWN_GRACE_S, SHUTDOWN_TIMEOUT_MAX_S};
use crate::state::ClusterState;
use crate::state::events::EventKind;
use crate::state::machine_options::PowerOffAction;
use crate::state::records::{Denied, Origin, Phase, Reason, Wanted};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// How long a guest may take to shut down when the cluster stops it by itself, in seconds.
    #[must_use]
    pub fn stop_timeout_s(&self, id: GuestId) -> u16 {
        self.definition(id).stop_timeout_s.max(SHUTDOWN_GRACE_S)
    }

    /// Applies [`Operation::SetStopTimeout`](crate::state::types::Operation::SetStopTimeout).
    pub(in crate::state) fn set_stop_timeout(
        &mut self,
        id: GuestId,
        timeout_s: u16,
    ) -> Result<u16, Denied> {
        let definition = self.definition_mut(id).ok_or(Denied::Unknown)?;
        if timeout_s > SHUTDOWN_TIMEOUT_MAX_S {
            return Err(Denied::Invalid);
        }
        definition.stop_timeout_s = timeout_s;
        // A pending definition that was converted from an earlier release has none of its own.
        if let Some(pending) = self.pending_mut(id).filter(|it| it.stop_timeout_s == 0) {
            pending.stop_timeout_s = timeout_s;
        }
        Ok(id.0)
    }

    /// True if a guest frees its capacity as soon as a displacement would make it.
    pub(crate) fn is_about_to_stop(&self, id: GuestId) -> bool {
        self.forced_shutdown(id)
            .is_some_and(|it| it.timeout_s <= DISPLACEMENT_GRACE_S)
    }

    /// Applies [`Operation::Stop`](crate::state::types::Operation::Stop).
    #[inline(never)]
    pub(in crate::state) fn request_stop(
        &mut self,
        id: GuestId,
        then: PowerOffAction,
        timeout_s: u16,
    ) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if timeout_s > SHUTDOWN_TIMEOUT_MAX_S {
            return Err(Denied::Invalid);
        }
        // A guest that has an owner without being wanted is being restored from a file, and has not run yet.
        if !self.has_live_copy(id) || guest.wanted == Wanted::Stopped {
            return match then {
                PowerOffAction::Stop => self.set_wanted(id, Wanted::Stopped, EventKind::Stopped),
                PowerOffAction::Restart => self.restart(id),
            };
        }
        self.stop(id, then, Reason::Operator, timeout_s);
        Ok(id.0)
    }

    /// Applies [`Command::Stop`](crate::state::types::Command::Stop).
    #[inline(never)]
    pub(in crate::state) fn evict(&mut self, id: GuestId, epoch: Epoch, reason: Reason) {
        if self.epoch(id) != epoch {
            return;
        }
        match reason {
            Reason::Displaced => self.stop(id, self.action_after(id), reason, DISPLACEMENT_GRACE_S),
            _ => self.stop_to_restart(id, reason, self.stop_timeout_s(id)),
        }
    }

    /// Stops a guest so that it boots again, unless it is being stopped already.
    pub(in crate::state) fn stop_to_restart(
        &mut self,
        id: GuestId,
        reason: Reason,
        timeout_s: u16,
    ) {
        if self.forced_shutdown(id).is_none() {
            self.stop(id, self.action_after(id), reason, timeout_s);
        }
    }

    /// A guest that an operator is shutting down must not come back.
    fn action_after(&self, id: GuestId) -> PowerOffAction {
        self.shutdown(id)
            .map_or(PowerOffAction::Restart, |it| it.then)
    }

    /// Makes sure that a guest's copy ends within `timeout_s`.
    #[inline(never)]
    pub(in crate::state) fn stop(
        &mut self,
        id: GuestId,
        then: PowerOffAction,
        reason: Reason,
        timeout_s: u16,
    ) {
        let Some(guest) = self.guest(id).filter(|_| self.has_live_copy(id)) else {
            return;
        };
        let is_booting = guest.phase == Phase::Starting && matches!(guest.origin, Origin::Fresh {});
        let has_not_run = is_booting || guest.wanted == Wanted::Stopped;
        // Repeating a stop must not start the guest's time again.
        let earlier = self
            .forced_shutdown(id)
            .filter(|it| it.timeout_s <= timeout_s);
        let shutdown = Shutdown {
            id: earlier.map_or(self.index, |it| it.id),
            then,
            mode: ShutdownMode::Stop,
            timeout_s: earlier.map_or(timeout_s, |it| it.timeout_s),
            reason,
        };
        self.begin_shutdown(id, shutdown);
        if has_not_run {
            self.retire(id, self.epoch(id), reason);
        } else if self.awaits_board(id) {
            self.fail_shutdown(id, shutdown.id, false);
        }
        self.finish_shutdowns();
    }
}
