//! How the cluster state shows a guest that reboots itself (docs/internals/health.md, "Reboots").
//!
//! Such a guest is retired with a reason that every release knows. All apply that alike and count no failure, so a
//! reboot needs no new protocol version. [`Reason::Reset`] itself is never in the log.

use super::ClusterState;
use super::events::{Event, EventKind};
use super::guest::Guest;
use super::records::{Phase, Reason};
use crate::ids::{BoardId, GuestId};

impl Reason {
    /// Stands for [`Self::Reset`] in the log. No release ends a guest for this reason, or has a rule that reads it.
    pub(crate) const RESET_IN_LOG: Self = Self::Placed;
}

impl Guest {
    /// Its `reason`, or [`Reason::Reset`] while it reboots itself.
    #[must_use]
    pub fn cause(&self) -> Reason {
        match (self.phase, self.reason) {
            (Phase::Leaving | Phase::Unowned, Reason::RESET_IN_LOG) if self.tenure.0 != 0 => {
                Reason::Reset
            }
            (_, reason) => reason,
        }
    }
}

impl Event {
    /// Its `reason`, or [`Reason::Reset`] if it is part of a guest's own reboot.
    #[must_use]
    pub fn cause(&self) -> Reason {
        match (self.what, self.reason) {
            (EventKind::Leaving | EventKind::Left, Reason::RESET_IN_LOG) => Reason::Reset,
            (_, reason) => reason,
        }
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The board on which a guest that reboots itself was running.
    pub(crate) fn reboots_on(&self, id: GuestId) -> Option<BoardId> {
        let guest = self.guest(id)?;
        (guest.cause() == Reason::Reset).then_some(guest.owner)
    }
}
