//! A stopped guest that goes on from a file.

use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};

use super::ClusterState;
use super::class::Class;
use super::events::EventKind;
use super::records::{Denied, Origin, Phase, Reason, Wanted};
use crate::journal::frozen::frame::VERSION_6;
use crate::journal::frozen::placement::{choose_in_class, has_disk_volumes};

impl ClusterState {
    /// Names the owner that is to take a guest in under the name `id`.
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
        if !id.is_of_file() || self.is_successor(guest) || self.is_template(guest) {
            return Err(Denied::Invalid);
        }
        if known.phase != Phase::Unowned || known.wanted != Wanted::Stopped {
            return Err(Denied::Running);
        }
        // Boards of version 5 refuse it.
        if has_disk_volumes(self, guest) && self.terms.version < VERSION_6 {
            return Err(Denied::LocalVolume);
        }
        let owner = choose_in_class(self, guest, class, to).ok_or(Denied::NoBoard)?;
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
