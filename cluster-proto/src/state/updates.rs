//! Changes a guest that exists. Its name and settings change at once. A new definition is pending until the guest has
//! no owner.

use super::ClusterState;
use super::definition::Definition;
use super::detached::VolumeFate;
use super::events::EventKind;
use super::guest::{Guest, GuestSettings, PendingChange, Revision};
use super::records::{Denied, Name, Origin, Phase, Wanted};
use super::replicas::ReplicaRequest;
use super::volumes::{Volume, VolumeKind};
use crate::ids::{BoardId, BoardSet, GuestId};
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
        /// See [`PendingChange::provided_on`].
        provided_on: Option<BoardSet>,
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
        let provided_on = match self.gains_only_blanks(id, &next) {
            true => Some(self.board_set()),
            false => change.provided_on,
        };
        let provided_on = provided_on.filter(|_| keeps_set);
        // A change that takes effect at once needs no slot of its own, so it is possible in a full cluster.
        let is_at_once = self.is_unowned(id) && self.is_provided(id, provided_on);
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
            provided_on,
        };
        self.note_new_volumes(&next);
        self.record_operator_event(EventKind::Revised, None, Some(id));
        self.update(id, Guest::advance_revision);
        self.update(id, |guest| guest.created_on = BoardSet(0));
        if is_at_once {
            self.promote(id, &next, pending);
        } else {
            self.detach_volumes(id, VolumeFate::Kept);
            self.store_definition(definition, id, &next);
            self.update(id, |guest| guest.pending = Some(pending));
            self.tidy_detached();
        }
        Ok(id.0)
    }

    /// True if `next` adds replicated volumes to a guest, and every board can create all of them.
    fn gains_only_blanks(&self, id: GuestId, next: &Definition) -> bool {
        let mut gained = self.gained_by(id, next).peekable();
        gained.peek().is_some() && gained.all(|it| it.is_blank)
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

    /// Records which boards have the replicated volumes that a guest's pending change adds to its set.
    ///
    /// # Errors
    /// `Changed` for another revision, or if the change is no longer pending; `Invalid` if it starts a new set.
    pub(super) fn record_provided(
        &mut self,
        id: GuestId,
        expected: Revision,
        boards: BoardSet,
    ) -> Result<u16, Denied> {
        let mut pending = self
            .guest_at(id, expected)?
            .pending
            .ok_or(Denied::Changed)?;
        if pending.replicas.is_some() {
            return Err(Denied::Invalid);
        }
        pending.provided_on = Some(boards);
        self.update(id, |guest| guest.pending = Some(pending));
        Ok(id.0)
    }

    /// Takes `board` off that record, because its disk lacks one of the volumes.
    pub(super) fn record_missing(&mut self, id: GuestId, board: BoardId) -> Result<u16, Denied> {
        self.board(board).ok_or(Denied::Unknown)?;
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        let boards = guest
            .pending
            .as_mut()
            .and_then(|it| it.provided_on.as_mut());
        boards.ok_or(Denied::Unknown)?.set(board, false);
        guest.created_on.set(board, false);
        Ok(id.0)
    }

    /// The boards that have the replicated volumes which a guest's pending change adds, if that is recorded.
    #[must_use]
    pub fn provided_on(&self, id: GuestId) -> Option<BoardSet> {
        self.pending_change(id)?.provided_on
    }

    /// The replicated volumes that a guest's pending change adds.
    pub fn gained_volumes(&self, id: GuestId) -> impl Iterator<Item = &Volume> {
        let pending = self.pending(id).into_iter();
        pending.flat_map(move |it| self.gained_by(id, it))
    }

    fn gained_by<'a>(
        &'a self,
        id: GuestId,
        next: &'a Definition,
    ) -> impl Iterator<Item = &'a Volume> {
        let volumes = next.replicated();
        volumes.filter(move |new| self.replicated(id).all(|it| it.id != new.id))
    }

    fn is_unowned(&self, id: GuestId) -> bool {
        self.guest(id).is_some_and(|it| it.phase == Phase::Unowned)
    }

    /// False if no board with a guest's data has the volumes that a change adds.
    fn is_provided(&self, id: GuestId, provided_on: Option<BoardSet>) -> bool {
        provided_on.is_none_or(|it| !(self.with_data(id) & it).is_empty())
    }

    /// A guest's pending change, if it could start with that. Otherwise it starts with its former disks, and the change
    /// waits for a later start.
    pub(super) fn ready_change(&self, id: GuestId) -> Option<PendingChange> {
        let change = self.pending_change(id);
        change.filter(|it| self.is_provided(id, it.provided_on) && !self.awaits_blank_volume(id))
    }

    /// Gives guests that have ended their pending definitions. This runs after each log entry.
    pub(super) fn promote_pending_changes(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.is_unowned(id)
                && let Some(pending) = self.ready_change(id)
            {
                self.promote_stored(id, pending);
            }
        }
    }

    // Not inlined, so that the definition is not on the stack for every log entry.
    #[inline(never)]
    fn promote_stored(&mut self, id: GuestId, pending: PendingChange) {
        if let Some(next) = &self.take_definition(pending.definition) {
            // A change that was checked against the former definition may be wrong for this one.
            self.update(id, Guest::advance_revision);
            self.promote(id, next, pending);
        }
    }

    /// Makes `next` a guest's definition, and frees the slot of `pending`.
    fn promote(&mut self, id: GuestId, next: &Definition, pending: PendingChange) {
        let Some(guest) = self.guest(id) else {
            return;
        };
        let (slot, before) = (
            guest.definition,
            guest.replicas.boards | guest.replicas.former,
        );
        let replicas = self.inherited_set(id, next, pending);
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
