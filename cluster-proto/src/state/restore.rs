//! A stopped guest that goes on from a file.
//!
//! Its owner is named first, as for any guest that starts, and what it goes on from comes then: so there is one owner
//! in one epoch, which a fence or an operator ends like any other's. Until the owner says that it runs the guest is
//! wanted stopped, and whatever goes wrong leaves it so.

use super::ClusterState;
use super::class::Class;
use super::events::EventKind;
use super::records::{Denied, Origin, Phase, Reason, Wanted};
use crate::ids::{BoardId, Epoch, GuestId, MigrationId};
use crate::placement::choose_in_class;

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Names the owner that is to take a guest in under the name `id`.
    ///
    /// # Errors
    /// `Running` for a guest that has an owner or is to get one, `NoBoard` if none of that class (or that one) can take
    /// it, `Invalid` for a name that is none of a file's, and for a group's template. `NoData` while that board has
    /// yet to create one of its volumes.
    pub(super) fn restore(
        &mut self,
        guest: GuestId,
        id: MigrationId,
        class: &Class,
        to: Option<BoardId>,
    ) -> Result<u16, Denied> {
        let known = self.guest(guest).ok_or(Denied::Unknown)?;
        if to.is_some_and(|to| self.board(to).is_none()) {
            return Err(Denied::Unknown);
        }
        if !id.is_of_file() || self.is_template(guest) {
            return Err(Denied::Invalid);
        }
        if known.phase != Phase::Unowned || known.wanted != Wanted::Stopped {
            return Err(Denied::Running);
        }

        let owner = choose_in_class(self, guest, class, to).ok_or(Denied::NoBoard)?;
        if !self.has_created_volumes(guest, owner) {
            return Err(Denied::NoData);
        }
        let tenure = self.tenure(owner);
        let place = self.guests.get_mut(guest.at()).ok_or(Denied::Unknown)?;
        let known = place.guest.as_mut().ok_or(Denied::Unknown)?;
        place.epoch = Epoch(place.epoch.0 + 1);
        (known.phase, known.owner, known.tenure) = (Phase::Starting, owner, tenure);
        (known.reason, known.origin) = (Reason::Restored, Origin::Restored { id });
        (known.failures, known.stays, known.stay) = (0, 0, Reason::None);
        self.record_event(EventKind::Owned, Reason::Restored, owner, Some(guest));
        Ok(guest.0)
    }
}
