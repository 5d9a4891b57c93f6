//! Changes a guest that exists. Its name and settings change at once. A new definition is pending until the guest has
//! no owner.

use super::ClusterState;
use super::definition::Definition;
use super::detached::VolumeFate;
use super::events::EventKind;
use super::gained_volumes::Blanks;
use super::guest::{Guest, GuestSettings, PendingChange, Revision};
use super::records::{Denied, Name, Origin, Phase, Wanted};
use super::replicas::ReplicaRequest;
use super::volumes::VolumeKind;
use crate::ids::{BoardSet, GuestId};
use crate::wire::codec::record;

record! {
    /// A new definition for a guest. It replaces any that is pending.
    GuestChange {
        /// The guest.
        guest: GuestId,
        /// The revision on which the change is based.
        expected: Revision,
        /// How its replicated volumes are kept, unless the guest has one of them already.
        replicas: ReplicaRequest,
        /// The new definition.
        definition: Definition,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Renames a guest, or changes its settings. One that runs where it may no longer is not driven away: it goes
    /// elsewhere when it next starts.
    pub(super) fn revise_guest(
        &mut self,
        id: GuestId,
        name: &Name,
        settings: GuestSettings,
    ) -> Result<u16, Denied> {
        if settings.wanted == Wanted::Running && self.is_template(id) {
            return Err(Denied::Invalid);
        }
        let has_board =
            settings.allowed.is_empty() || self.boards().any(|it| settings.allows(it.0));
        if name.is_empty() || !has_board {
            return Err(Denied::Invalid);
        }
        if self.guests().any(|it| it.0 != id && it.2.name == *name) {
            return Err(Denied::Taken);
        }
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        guest.name.clone_from(name);
        let before = core::mem::replace(&mut guest.settings, settings);
        self.record_operator_event(EventKind::Revised, None, Some(id));
        if before.wanted != settings.wanted {
            return self.set_wanted(id, settings.wanted, EventKind::want(settings.wanted));
        }
        Ok(id.0)
    }

    /// The guest in slot `id`, unless it is another one or has been changed since it had that revision.
    pub(super) fn guest_at(&self, id: GuestId, expected: Revision) -> Result<&Guest, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        let is_unchanged = guest.revision == expected;
        is_unchanged.then_some(guest).ok_or(Denied::Changed)
    }

    /// Gives a guest a new definition: at once if it has no owner, and otherwise at its next start.
    ///
    /// # Errors
    /// `Changed` for another revision, `Invalid` for a guest of a group, `NoData` if the guest could be left with a
    /// copy that lacks something, and those of [`Self::create_guest`].
    #[inline(never)]
    pub(super) fn change_guest(&mut self, change: &GuestChange) -> Result<u16, Denied> {
        let id = change.guest;
        let guest = self.guest_at(id, change.expected)?;
        if self.belongs_to_group(id) {
            return Err(Denied::Invalid);
        }
        let mut next = change.definition.clone();
        self.follow_local_volumes(id, &mut next);
        self.check_definition(Some(id), &next, guest.protection.wanted)?;
        if self.may_lose_data(id, &next) {
            return Err(Denied::NoData);
        }
        let keeps_set = next.shares_volume(self.definition(id), VolumeKind::Replicated);
        let replicas = match keeps_set {
            true => None,
            false => self.plan_replicas(Some(id), &next, &change.replicas)?,
        };
        let boards = replicas.map_or(guest.replicas.boards, |it| it.boards);
        self.identify_volumes((Some(id), &guest.name), &mut next, boards);
        let provided = self.boards_with_gained(id, &next, Blanks::Everywhere);
        // Like a new guest, one with unused replicas can wait for the volumes that they lack.
        let is_unused =
            replicas.is_some() || guest.replicas.generation == 0 && !guest.replicas.forced;
        let can_wait = is_unused && !self.gains_known_data(id, &next);
        // A change that takes effect at once needs no slot of its own, so it is possible in a full cluster.
        let is_at_once = self.is_unowned(id)
            && self.former_user(id, &next).is_none()
            && (can_wait || self.has_complete_copy(id, &next, replicas, provided));
        let present = is_at_once.then(|| self.definition(id));
        let replaced = present.into_iter().chain(self.pending(id));
        let freed: usize = replaced.map(|it| it.volumes.len()).sum();
        if next.volumes.len() > self.free_volume_slots() + freed {
            return Err(Denied::Capacity);
        }
        let definition = match guest.pending {
            Some(former) => former.definition,
            None if is_at_once => guest.definition,
            None => self.free_definition_slot()?,
        };
        let pending = PendingChange {
            definition,
            replicas,
        };
        self.note_new_volumes(&next);
        self.record_operator_event(EventKind::Revised, None, Some(id));
        self.update(id, Guest::advance_revision);
        if is_at_once {
            self.promote(id, &mut next, pending, provided);
        } else {
            self.detach_volumes(id, VolumeFate::Kept);
            self.store_definition(definition, id, &next);
            self.update(id, |guest| guest.pending = Some(pending));
            self.tidy_detached();
        }
        Ok(id.0)
    }

    /// Drops a guest's pending change, if it has one.
    pub(super) fn discard_change(
        &mut self,
        id: GuestId,
        expected: Revision,
    ) -> Result<u16, Denied> {
        if let Some(pending) = self.guest_at(id, expected)?.pending {
            self.detach_volumes(id, VolumeFate::Kept);
            self.take_definition(pending.definition);
            self.update(id, |guest| guest.pending = None);
            self.tidy_detached();
            self.update(id, Guest::advance_revision);
            self.record_operator_event(EventKind::Revised, None, Some(id));
        }
        Ok(id.0)
    }

    fn is_unowned(&self, id: GuestId) -> bool {
        self.guest(id).is_some_and(|it| it.phase == Phase::Unowned)
    }

    /// A guest's pending change if it could start with that, and the boards that have all volumes which it adds.
    /// Otherwise it starts with its former disks, and the change waits for a later start.
    pub(super) fn ready_change(&self, id: GuestId) -> Option<(PendingChange, BoardSet)> {
        let (change, next) = (self.guest(id)?.pending?, self.pending(id)?);
        let provided = self.boards_with_gained(id, next, Blanks::Confirmed);
        let is_ready = self.has_complete_copy(id, next, change.replicas, provided)
            && !self.awaits_blank_volume(next)
            && self.former_user(id, next).is_none();
        is_ready.then_some((change, provided))
    }

    /// True if a guest has a pending change that would not take effect if it ended now.
    #[must_use]
    pub fn is_change_blocked(&self, id: GuestId) -> bool {
        self.pending(id).is_some() && self.ready_change(id).is_none()
    }

    /// Gives guests that have ended their pending definitions. This runs after each log entry.
    pub(super) fn promote_pending_changes(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.is_unowned(id)
                && let Some((pending, provided)) = self.ready_change(id)
            {
                self.promote_stored(id, pending, provided);
            }
        }
    }

    // Not inlined, so that the definition is not on the stack for every log entry.
    #[inline(never)]
    fn promote_stored(&mut self, id: GuestId, pending: PendingChange, provided: BoardSet) {
        if let Some(next) = &mut self.take_definition(pending.definition) {
            // A change that was checked against the former definition may be wrong for this one.
            self.update(id, Guest::advance_revision);
            self.promote(id, next, pending, provided);
        }
    }

    /// Makes `next` a guest's definition, and frees the slot of `pending`. The `provided` boards have all volumes that
    /// it adds.
    fn promote(
        &mut self,
        id: GuestId,
        next: &mut Definition,
        pending: PendingChange,
        provided: BoardSet,
    ) {
        let Some(guest) = self.guest(id) else {
            return;
        };
        let (slot, before) = (
            guest.definition,
            guest.replicas.boards | guest.replicas.former,
        );
        let replicas = self.inherited_set(id, next, pending.replicas, provided);
        self.mark_joining(id, next);
        for volume in next.volumes.iter_mut().filter(|it| it.is_upload) {
            volume.is_upload = false;
            self.update_volume(volume.id, |it| it.is_upload = false);
        }
        self.hand_over_volumes(id, Some(next));
        self.detach_volumes(id, VolumeFate::Kept);
        self.note_vacated(id, before, replicas.boards);
        self.take_definition(pending.definition);
        self.store_definition(slot, id, next);
        self.interrupt_keeping(id);
        self.update(id, |guest| {
            (guest.pending, guest.replicas, guest.strain) = (None, replicas, None);
            (guest.failures, guest.stays, guest.origin) = (0, 0, Origin::Fresh {});
            if guest.policy.check.is_some() {
                guest.check.revise();
            }
        });
        self.tidy_detached();
        self.record_operator_event(EventKind::Replaced, None, Some(id));
    }
}
