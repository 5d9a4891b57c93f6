//! Adds guests to the cluster state, and removes them.

use super::ClusterState;
use super::definition::Definition;
use super::detached::VolumeFate;
use super::events::EventKind;
use super::guest::{Guest, GuestSettings};
use super::manager::Manager;
use super::policy::GuestPolicy;
use super::protection::Protection;
use super::records::{Denied, Name, Phase, Wanted};
use super::replicas::{ReplicaRequest, Replicas};
use super::start_order::dependency_list;
use super::volumes::VolumeKind;
use crate::ids::{BoardId, GuestId, GuestSet};
use crate::wire::codec::record;

record! {
    /// All that an operator says about a guest that does not exist yet.
    NewGuest {
        /// Its name.
        name: Name,
        /// Where and when it runs.
        settings: GuestSettings,
        /// Who manages it.
        manager: Manager,
        /// Its failover delay and check.
        policy: GuestPolicy,
        /// The guests that it starts after.
        after: GuestSet,
        /// How much of its memory survives the loss of its board.
        protection: Protection,
        /// How its replicated volumes are kept, if it has any.
        replicas: ReplicaRequest,
        /// A board that is known to have all their data. The guest starts from that copy as from a forced one.
        first_copy: Option<BoardId>,
        /// Its memory, images and devices.
        definition: Definition,
    }
}

impl NewGuest {
    /// A guest with the default settings, a single vCPU, and no images or devices.
    #[must_use]
    pub const fn new(name: Name, memory_mib: u32) -> Self {
        Self {
            name,
            settings: GuestSettings::DEFAULT,
            manager: Manager::File,
            policy: GuestPolicy::NONE,
            after: GuestSet::EMPTY,
            protection: Protection::None,
            replicas: ReplicaRequest::DEFAULT,
            first_copy: None,
            definition: Definition::new(memory_mib),
        }
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Adds a guest, and returns its slot. The initial state is built with this too. An error changes nothing.
    ///
    /// # Errors
    /// `Taken` if the name is in use, `Held` if the guest may be running at another site, `Unknown` for a dependency or
    /// a board, `Invalid`, `AddressTaken`, `LocalVolume` for a volume that its protection rules out, `NoBoard` for too
    /// few boards, and `Capacity`.
    pub fn create_guest(&mut self, new: &NewGuest) -> Result<u16, Denied> {
        if self.guests().any(|it| it.2.name == new.name) {
            return Err(Denied::Taken);
        }
        if new.settings.wanted == Wanted::Running && self.is_held_name(&new.name, new.manager) {
            return Err(Denied::Held);
        }
        let id = self.add_guest(new)?;
        self.note_new_volumes(&new.definition);
        self.tidy_detached();
        Ok(id.0)
    }

    /// The same for a guest that may be a template, whether or not its name is free.
    #[inline(never)]
    pub(super) fn add_guest(&mut self, new: &NewGuest) -> Result<GuestId, Denied> {
        if new.name.is_empty() || new.manager == Manager::Group || !new.policy.is_valid() {
            return Err(Denied::Invalid);
        }
        if new.after.iter().any(|it| self.guest(it).is_none()) {
            return Err(Denied::Unknown);
        }
        let after = dependency_list(new.after).ok_or(Denied::Capacity)?;
        self.check_definition(None, &new.definition, new.protection)?;
        if new.definition.volumes.len() > self.free_volume_slots() {
            return Err(Denied::Capacity);
        }
        let plan = self.plan_replicas(None, &new.definition, &new.replicas)?;
        let mut definition = new.definition.clone();
        let boards = plan.map(|it| it.boards).unwrap_or_default();
        if new.first_copy.is_some_and(|it| !boards.has(it)) {
            return Err(Denied::NoBoard);
        }
        self.identify_volumes((None, &new.name), &mut definition, boards);
        let id = self.insert_guest(&new.name, new.settings, &definition)?;
        self.update(id, |guest| {
            (guest.manager, guest.after) = (new.manager, after);
            (guest.policy, guest.protection.wanted) = (new.policy.clone(), new.protection);
            guest.replicas = plan.map_or(Replicas::NONE, Replicas::planned);
            if let Some(board) = new.first_copy {
                (guest.replicas.first, guest.replicas.forced) = (board, true);
            }
        });
        Ok(id)
    }

    /// Puts a guest into the first free slot, without any check. Outside this crate, that is only for a private copy of
    /// the state.
    ///
    /// # Errors
    /// `Capacity` if no slot is free.
    #[inline(never)]
    pub fn insert_guest(
        &mut self,
        name: &Name,
        settings: GuestSettings,
        definition: &Definition,
    ) -> Result<GuestId, Denied> {
        let slot = self.free_definition_slot()?;
        let at = self.guests.iter().position(|it| it.guest.is_none());
        let at = at.ok_or(Denied::Capacity)?;
        let guest = Guest::new(self.new_uid(name), name.clone(), settings, slot);
        self.guests[at].guest.insert(guest).created_at = self.index;
        // G is a small capacity, far below 65,536.
        let id = GuestId(at as u16);
        self.use_guest_slot(id);
        self.store_definition(slot, id, definition);
        Ok(id)
    }

    /// Checks a definition for the guest `id`, or for a new one.
    pub(super) fn check_definition(
        &self,
        id: Option<GuestId>,
        definition: &Definition,
        protection: Protection,
    ) -> Result<(), Denied> {
        let mut local = definition.volumes_of_kind(VolumeKind::Local);
        if !definition.is_valid() || local.any(|it| Some(it.board) != definition.local_board()) {
            return Err(Denied::Invalid);
        }
        if definition.stored().any(|it| self.board(it.board).is_none()) {
            return Err(Denied::Unknown);
        }
        if !protection.suits(definition) {
            return Err(Denied::LocalVolume);
        }
        for (at, volume) in definition.volumes.iter().enumerate() {
            let mut earlier = definition.volumes[..at].iter();
            if earlier.any(|it| it.name == volume.name && !it.can_share_with(volume)) {
                return Err(Denied::Taken);
            }
        }
        self.check_addresses(id, definition)
    }

    pub(super) fn delete_guest(&mut self, id: GuestId) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if guest.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        if self.is_template(id) {
            return Err(Denied::Invalid);
        }
        self.record_operator_event(EventKind::Deleted, None, Some(id));
        self.remove_guest(id, VolumeFate::Kept);
        Ok(id.0)
    }

    /// Removes a guest with its definitions, and all that refers to it. Its volumes get this `fate`.
    #[inline(never)]
    pub(super) fn remove_guest(&mut self, id: GuestId, fate: VolumeFate) {
        self.hand_over_volumes(id, None);
        self.detach_volumes(id, fate);
        self.forget_guest(id);
        self.tidy_detached();
        self.revoke_access(id);
        self.leave_services(id);
        self.leave_group(id);
        self.leave_start_order(id);
    }

    /// Frees the slots of a guest to which nothing refers.
    #[inline(never)]
    pub fn forget_guest(&mut self, id: GuestId) {
        if let Some(guest) = self.guests.get_mut(id.at()).and_then(|it| it.guest.take()) {
            let pending = guest.pending.map(|it| it.definition);
            for slot in pending.into_iter().chain([guest.definition]) {
                self.take_definition(slot);
            }
        }
    }
}
