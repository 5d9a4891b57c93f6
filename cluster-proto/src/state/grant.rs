//! The one guest that may talk to the boards as a tool does (docs/internals/server-guest.md).
//!
//! The grant names a slot. A guest keeps its slot for life, and the grant ends when the guest is removed.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, NO_NUMBER};
use crate::ids::GuestId;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Gives the grant to a guest, or to none.
    ///
    /// # Errors
    /// `Unknown` if there is no such guest, `Invalid` for a group's guest.
    pub(super) fn grant_access(&mut self, guest: Option<GuestId>) -> Result<u16, Denied> {
        if let Some(id) = guest {
            self.guest(id).ok_or(Denied::Unknown)?;
            if self.belongs_to_group(id) {
                return Err(Denied::Invalid);
            }
        }
        let former = core::mem::replace(&mut self.granted_guest, guest);
        if former != guest {
            for id in former.into_iter().chain(guest) {
                self.record_operator_event(EventKind::Revised, None, Some(id));
            }
        }
        Ok(NO_NUMBER)
    }

    /// Ends the grant if this guest has it.
    pub(super) fn revoke_access(&mut self, id: GuestId) {
        self.granted_guest.take_if(|it| *it == id);
    }
}
