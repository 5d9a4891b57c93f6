//! How the cluster state shows a guest that reboots itself (docs/internals/health.md, "Reboots").
//!
//! Such a guest is retired without a reason. Every release applies that alike and counts no failure, so a reboot needs
//! no new protocol version. [`Reason::Reset`] itself is never in the log.

use super::ClusterState;
use super::events::{Event, EventKind};
use super::records::{Guest, Phase, Reason};
use crate::ids::{BoardId, GuestId};

impl Guest {
    /// Its `reason`, or [`Reason::Reset`] while it reboots itself.
    #[must_use]
    pub fn cause(&self) -> Reason {
        match (self.phase, self.reason) {
            // A guest that has never had an owner has no reason either.
            (Phase::Leaving | Phase::Unowned, Reason::None) if self.tenure.0 != 0 => Reason::Reset,
            (_, reason) => reason,
        }
    }
}

impl Event {
    /// Its `reason`, or [`Reason::Reset`] if it is part of a guest's own reboot.
    #[must_use]
    pub fn cause(&self) -> Reason {
        match (self.what, self.reason) {
            (EventKind::Leaving | EventKind::Left, Reason::None) => Reason::Reset,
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
