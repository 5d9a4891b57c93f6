//! Who may change and remove a guest, service or group.

use super::ClusterState;
use super::records::Denied;
use crate::ids::GuestId;
use crate::wire::codec::choice;

choice! {
    /// Who manages a guest, service or group. A manager removes only its own.
    Manager {
        /// The configuration file.
        File = 0,
        /// A group, of which the guest is a member or the template.
        Group = 1,
        /// An operator's command.
        Command = 2,
        /// A client of the API.
        Api = 3,
        /// A Kubernetes controller.
        Kubernetes = 4,
        /// A trial restore, which removes the guest again.
        Trial = 5,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Who manages a guest.
    #[must_use]
    pub fn manager(&self, id: GuestId) -> Manager {
        self.guest(id).map_or(Manager::File, |it| it.manager)
    }

    pub(super) fn set_manager(&mut self, id: GuestId, manager: Manager) -> Result<u16, Denied> {
        if manager == Manager::Group || self.belongs_to_group(id) {
            return Err(Denied::Invalid);
        }
        self.guest_mut(id).ok_or(Denied::Unknown)?.manager = manager;
        Ok(id.0)
    }

    /// True for a group's members and its template.
    pub(super) fn belongs_to_group(&self, id: GuestId) -> bool {
        self.manager(id) == Manager::Group
    }
}
