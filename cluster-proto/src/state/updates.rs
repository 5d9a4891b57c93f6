//! A guest that is described anew while it exists: at once where that makes no difference to what runs, else by a
//! successor, which takes its place when it has ended next.

use super::ClusterState;
use super::checks::CheckStatus;
use super::events::EventKind;
use super::lives::GuestAdditions;
use super::options::GuestOptions;
use super::policy::GuestPolicy;
use super::records::{Denied, Guest, Name, Phase, Reason, Volume, VolumeKind, Wanted};
use super::settings::{DeviceSpec, GuestExtensions};
use crate::ids::{BoardSet, GuestId};

/// What of a guest's description may change while it runs.
pub(super) struct GuestUpdate<'a> {
    pub name: &'a Name,
    pub priority: u8,
    pub apart: u8,
    pub allowed: BoardSet,
    pub wanted: Wanted,
    pub stay: bool,
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Gives a guest another name, priority or choice of boards, or says whether it is to stay. One that runs where it
    /// may not any more is not driven away: it goes elsewhere when it next starts.
    pub(super) fn update_guest(
        &mut self,
        id: GuestId,
        revision: &GuestUpdate<'_>,
    ) -> Result<u16, Denied> {
        let GuestUpdate {
            name,
            priority,
            apart,
            allowed,
            wanted,
            stay,
        } = *revision;
        if wanted == Wanted::Running && self.is_template(id) {
            return Err(Denied::Invalid);
        }
        if name.is_empty() || (!allowed.is_empty() && !self.boards().any(|it| allowed.has(it.0))) {
            return Err(Denied::Invalid);
        }
        if self
            .guests()
            .any(|it| it.0 != id && it.2.spec.name == *name)
        {
            return Err(Denied::Taken);
        }
        let guest = self
            .guests
            .get_mut(id.at())
            .and_then(|it| it.guest.as_mut());
        let spec = &mut guest.ok_or(Denied::Unknown)?.spec;
        (spec.priority, spec.apart, spec.allowed) = (priority, apart, allowed);
        let is_renamed = core::mem::replace(&mut spec.name, name.clone()) != *name;
        let before = core::mem::replace(&mut spec.wanted, wanted);
        self.extensions[id.at()].stay = stay;
        if is_renamed {
            self.record_life(id, |life, now| life.named_at = now);
        }
        self.record_operator_event(EventKind::Revised, None, Some(id));
        if before != wanted {
            return self.set_wanted(id, wanted, EventKind::want(wanted));
        }
        Ok(id.0)
    }

    /// Says what a guest has beyond its description. One that has an owner was started without it.
    pub(super) fn set_device_spec(
        &mut self,
        id: GuestId,
        device_spec: &DeviceSpec,
    ) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if guest.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        self.extensions[id.at()].devices = Some(device_spec.clone());
        Ok(id.0)
    }

    /// Has the guest `by`, which does not run, take the place of `id` when that has ended next; with `now` that is
    /// ended for it.
    pub(super) fn replace(&mut self, id: GuestId, by: GuestId, now: bool) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        let heir = self.guest(by).ok_or(Denied::Unknown)?;
        if heir.phase != Phase::Unowned || heir.wanted != Wanted::Stopped {
            return Err(Denied::Running);
        }
        let is_anothers = self.is_successor(by) && self.successor(id) != Some(by);
        if id == by || is_anothers || self.is_successor(id) || self.successor(by).is_some() {
            return Err(Denied::Invalid);
        }
        if self.belongs_to_group(id) || self.belongs_to_group(by) {
            return Err(Denied::Invalid);
        }
        if !self.volumes_allow(by, self.protection_state(id).wanted) {
            return Err(Denied::LocalVolume);
        }
        if self.may_lose_data(id, by) {
            return Err(Denied::NoData);
        }
        if let Some(former) = self.successor(id).filter(|former| *former != by) {
            self.remove_guest(former);
        }
        self.extensions[id.at()].successor = Some(by);
        self.record_operator_event(EventKind::Revised, None, Some(id));
        if now {
            self.stop_to_restart(id, Reason::Operator, self.stop_timeout_s(id));
        }
        Ok(id.0)
    }

    /// Puts successors in the place of guests that have ended.
    pub(super) fn promote_successors(&mut self) {
        for at in 0..self.guest_slots() {
            // G is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            let ended = |guest: &Guest| guest.phase == Phase::Unowned;
            if let Some(by) = self.successor(id)
                && self.guest(id).is_some_and(ended)
                && !self.would_strand(id, by)
            {
                self.promote_successor(id, by);
            }
        }
    }

    /// Whether a guest could start as it is, but not with the new volumes of its successor `by`, because no board with
    /// its data has those. The change then waits for a later start.
    fn would_strand(&self, id: GuestId, by: GuestId) -> bool {
        let provided_on = self.provided_on(by);
        !provided_on.is_empty() && (self.with_data(id) & provided_on).is_empty()
    }

    fn promote_successor(&mut self, id: GuestId, by: GuestId) {
        let replicas = self.inherited_set(id, by);
        self.protect_released_volumes(id);
        let before = &self.extensions[id.at()].replicas;
        self.note_vacated(id, before.boards | before.former, replicas.boards);
        // What former boards have under the name of a volume that they never had may be another guest's.
        let is_replicated = |it: &Volume| it.kind == VolumeKind::Replicated;
        let had_replicas = self.volumes_of(id).any(is_replicated);
        let is_new = |it: &Volume| {
            let mut own = self.volumes_of(id).filter(|own| own.name == it.name);
            !own.any(|own| is_replicated(own) || !had_replicas || !is_replicated(it))
        };
        if self.volumes_of(by).any(is_new) {
            self.additions[id.at()].vacated = BoardSet(0);
        }
        let described_home = self.inherit_home(id, by);
        let heir = self.guests[by.at()].guest.take();
        let options = core::mem::replace(&mut self.options[by.at()], GuestOptions::NONE);
        self.options[id.at()].addresses = options.addresses;
        self.options[id.at()].volumes = options.volumes;
        self.options[id.at()].machine = options.machine;
        self.policies[by.at()] = GuestPolicy::NONE;
        self.checks[by.at()] = CheckStatus::NONE;
        self.additions[id.at()].stop_timeout = self.additions[by.at()].stop_timeout;
        self.additions[by.at()] = GuestAdditions::NONE;
        self.interrupt_keeping(id);
        if self.guest_check(id).is_some() {
            self.checks[id.at()].revise();
        }
        self.revoke_access(by);
        self.leave_services(by);
        self.leave_start_order(by);
        let extensions = core::mem::replace(&mut self.extensions[by.at()], GuestExtensions::NONE);
        self.extensions[id.at()] = GuestExtensions {
            successor: None,
            limits: self.extensions[id.at()].limits,
            stay: self.extensions[id.at()].stay,
            moves: self.extensions[id.at()].moves.clone(),
            protection: self.extensions[id.at()].protection.clone(),
            replicas,
            described_home,
            ..extensions
        };
        let (Some(former), Some(mut heir)) = (self.guests[id.at()].guest.take(), heir) else {
            debug_assert!(
                false,
                "whoever is removed is nobody's successor, and has none"
            );
            return;
        };
        (heir.spec.name, heir.spec.wanted) = (former.spec.name, former.spec.wanted);
        (heir.wanted, heir.share, heir.reason) = (former.wanted, former.share, former.reason);
        self.guests[id.at()].guest = Some(heir);
        for volume in &mut self.volumes {
            match volume {
                Some(its) if its.guest == id => *volume = None,
                Some(its) if its.guest == by => its.guest = id,
                _ => {}
            }
        }
        self.record_operator_event(EventKind::Replaced, None, Some(id));
    }

    /// Removes a guest with all that is its own: its volumes, its successor, and that it is to be one.
    pub(super) fn remove_guest(&mut self, id: GuestId) {
        self.protect_released_volumes(id);
        let mut next = Some(id);
        while let Some(id) = next {
            next =
                core::mem::replace(&mut self.extensions[id.at()], GuestExtensions::NONE).successor;
            self.guests[id.at()].guest = None;
            self.options[id.at()] = GuestOptions::NONE;
            self.policies[id.at()] = GuestPolicy::NONE;
            self.checks[id.at()] = CheckStatus::NONE;
            self.additions[id.at()] = GuestAdditions::NONE;
            self.revoke_access(id);
            self.leave_services(id);
            self.leave_group(id);
            self.leave_start_order(id);
            for extensions in &mut self.extensions {
                extensions.successor = extensions.successor.filter(|it| *it != id);
            }
            for volume in &mut self.volumes {
                *volume = volume.take().filter(|volume| volume.guest != id);
            }
        }
        self.volumes.reindex();
    }
}
