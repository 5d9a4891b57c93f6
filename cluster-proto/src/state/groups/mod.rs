//! Groups: copies of one guest, which the cluster creates and removes by itself.
//!
//! The template is a guest that never runs, so its images are kept like any other guest's. Operations only say what a
//! group should be. `plan` derives the next step from the cluster state, and `members` carries it out.

mod members;
mod plan;
mod volumes;

pub use plan::GroupObstacle;

use super::ClusterState;
use super::addresses::{AddressRange, AddressUser};
use super::creation::NewGuest;
use super::detached::VolumeFate;
use super::events::EventKind;
use super::manager::Manager;
use super::records::{Denied, Name, Reason, Wanted};
use super::services::Backends;
use crate::ids::{GroupId, GuestId, GuestSet, Uid};
use crate::limits::{GROUP_NAME_BYTES, GROUP_SIZE_MAX};
use crate::wire::codec::record;
use members::member_name;

/// The number in a template's name. Members count from 1.
const TEMPLATE_NUMBER: u8 = 0;

record! {
    /// A group as an operator defines it.
    GroupSpec {
        /// Unique among groups, and at most [`GROUP_NAME_BYTES`] long.
        name: Name,
        /// The smallest size.
        min: u8,
        /// The largest size, at most [`GROUP_SIZE_MAX`]. A roll may add one member to it.
        max: u8,
        /// The target load, as a percentage of the members' vCPUs: 1 to 100.
        busy_percent: u8,
        /// At least `max` addresses for the members' first NICs.
        addresses: Option<AddressRange>,
        /// Who manages it.
        manager: Manager,
    }
}

impl GroupSpec {
    /// True if every value is in its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (1..=GROUP_NAME_BYTES).contains(&self.name.len())
            && (self.min..=GROUP_SIZE_MAX).contains(&self.max)
            && (1..=100).contains(&self.busy_percent)
            && (self.addresses.as_ref()).is_none_or(|it| it.is_valid() && it.count >= self.max)
    }
}

/// Where a group's template comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Template {
    /// A guest that was made for this becomes the template.
    Adopt(GuestId),
    /// The template is a copy of a guest, which is left as it is.
    Copy(GuestId),
}

impl Template {
    fn guest(self) -> GuestId {
        let (Self::Adopt(guest) | Self::Copy(guest)) = self;
        guest
    }
}

record! {
    /// A group and its members.
    Group {
        /// Its definition.
        spec: GroupSpec,
        /// Its ID.
        uid: Uid,
        /// The guest of which new members are copies.
        template: GuestId,
        /// How many members it should have now.
        size: u8,
        /// All members. The following sets are subsets of this one.
        members: GuestSet,
        /// Those made from an earlier template or address range.
        outdated: GuestSet,
        /// Those that the current roll has yet to remove.
        replacing: GuestSet,
        /// Those that drain, and are then stopped and removed.
        retiring: GuestSet,
        /// Those on which a roll can rely: they passed their last health check, or have run long enough without one.
        warm: GuestSet,
        /// Whether the group is removed when its last member is gone.
        deleting: bool,
    }
}

impl Group {
    /// The members that count towards its size.
    #[must_use]
    pub fn active(&self) -> GuestSet {
        self.members - self.retiring
    }

    /// True while a roll has members left to remove.
    #[must_use]
    pub fn is_rolling(&self) -> bool {
        !self.replacing.is_empty()
    }

    /// True if its fields agree with each other, and name only the first `slots` guest slots.
    pub(super) fn is_valid(&self, slots: usize) -> bool {
        let sizes = if self.deleting {
            0..=0
        } else {
            self.spec.min..=self.spec.max
        };
        self.spec.is_valid()
            && sizes.contains(&self.size)
            && self.template.at() < slots
            && self
                .members
                .iter()
                .all(|it| it.at() < slots && it != self.template)
            && ((self.outdated | self.replacing | self.retiring | self.warm) - self.members)
                .is_empty()
    }
}

impl GroupId {
    /// Every slot, used or not.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..crate::limits::GROUPS as u8).map(Self)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// All groups, by slot.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, &Group)> {
        GroupId::all().filter_map(|id| Some((id, self.group(id)?)))
    }

    /// The group in slot `id`.
    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(id.at())?.as_ref()
    }

    pub(super) fn group_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        self.groups.get_mut(id.at())?.as_mut()
    }

    /// The group called `name`.
    #[must_use]
    pub fn group_named(&self, name: &str) -> Option<GroupId> {
        self.groups()
            .find(|it| it.1.spec.name == name)
            .map(|it| it.0)
    }

    /// The group of which a guest is a member.
    #[must_use]
    pub fn group_of(&self, guest: GuestId) -> Option<GroupId> {
        self.groups()
            .find(|it| it.1.members.has(guest))
            .map(|it| it.0)
    }

    /// True if a guest is only a group's template, which never runs. Tools do not list it.
    #[must_use]
    pub fn is_template(&self, guest: GuestId) -> bool {
        self.groups().any(|it| it.1.template == guest)
    }

    /// Adds a group with as many members as its smallest size, and returns its slot.
    ///
    /// # Errors
    /// `Invalid`, `Taken` for its name or its template's, `AddressTaken`, `Capacity`; for the template `Unknown`,
    /// and `LocalVolume` if it has a local or replicated volume without a template.
    pub(crate) fn create_group(
        &mut self,
        spec: &GroupSpec,
        template: Template,
    ) -> Result<u16, Denied> {
        if self.group_named(&spec.name).is_some() {
            return Err(Denied::Taken);
        }
        let free = GroupId::all().find(|id| self.group(*id).is_none());
        let id = free.ok_or(Denied::Capacity)?;
        self.check_group(id, spec, template)?;
        let copies = usize::from(spec.min) + usize::from(matches!(template, Template::Copy(_)));
        if !self.has_slots_for(copies, template.guest(), None) {
            return Err(Denied::Capacity);
        }
        let template = self.install_template(&spec.name, template, None)?;
        self.groups[id.at()] = Some(Group {
            spec: spec.clone(),
            uid: self.new_uid(&spec.name),
            template,
            size: spec.min,
            members: GuestSet::EMPTY,
            outdated: GuestSet::EMPTY,
            replacing: GuestSet::EMPTY,
            retiring: GuestSet::EMPTY,
            warm: GuestSet::EMPTY,
            deleting: false,
        });
        self.record_group_event(EventKind::GroupCreated, Reason::Operator, id);
        // A first cluster state has no log entry after which this would happen.
        self.reconcile_group(id);
        Ok(id.0.into())
    }

    /// Creates or updates a group with a new template, and returns its slot. An error changes nothing.
    #[inline(never)]
    pub(super) fn set_group_with_template(
        &mut self,
        id: Option<GroupId>,
        spec: &GroupSpec,
        template: &NewGuest,
    ) -> Result<u16, Denied> {
        let used_slots = self.extra_guest_slots;
        let guest = self.add_guest(template)?;
        let outcome = match id {
            Some(id) => self.update_group(id, spec, Some(Template::Adopt(guest))),
            None => self.create_group(spec, Template::Adopt(guest)),
        };
        outcome.inspect_err(|_| {
            self.forget_guest(guest);
            self.extra_guest_slots = used_slots;
        })
    }

    pub(super) fn update_group(
        &mut self,
        id: GroupId,
        spec: &GroupSpec,
        template: Option<Template>,
    ) -> Result<u16, Denied> {
        // The slot may have been reused since the operator looked.
        let group = self
            .group(id)
            .filter(|it| it.spec.name == spec.name && !it.deleting);
        let former = group.ok_or(Denied::Unknown)?.template;
        self.check_group(id, spec, template.unwrap_or(Template::Copy(former)))?;
        let current = match template {
            Some(template) => self.install_template(&spec.name, template, Some(former))?,
            None => former,
        };
        // A range that only grows leaves the members as they should be.
        let is_outdated = |member| match (&spec.addresses, self.nic_address(member, 0)) {
            _ if template.is_some() => true,
            (Some(range), Some(own)) => !range.iter().any(|it| it == *own),
            (range, own) => range.is_some() != own.is_some(),
        };
        let outdated = self
            .group(id)
            .map_or(GuestSet::EMPTY, |it| it.members.filter(is_outdated));
        if let Some(group) = self
            .group_mut(id)
            .filter(|it| template.is_some() || it.spec != *spec)
        {
            (group.spec, group.template) = (spec.clone(), current);
            group.size = group.size.clamp(spec.min, spec.max);
            group.outdated = group.outdated | outdated;
            self.record_group_event(EventKind::GroupChanged, Reason::Operator, id);
        }
        Ok(id.0.into())
    }

    pub(super) fn resize_group(&mut self, id: GroupId, size: u8) {
        if let Some(group) = self.group_mut(id) {
            group.size = size;
            self.record_group_event(EventKind::GroupResized, Reason::None, id);
        }
    }

    pub(super) fn roll_group(&mut self, id: GroupId, all: bool) -> Result<u16, Denied> {
        let group = self.group_mut(id).ok_or(Denied::Unknown)?;
        let chosen = if all { group.members } else { group.outdated };
        let added = chosen - group.retiring - group.replacing;
        if !added.is_empty() {
            group.replacing = group.replacing | added;
            self.record_group_event(EventKind::RollStarted, Reason::Operator, id);
        }
        Ok(id.0.into())
    }

    pub(super) fn delete_group(&mut self, id: GroupId) -> Result<u16, Denied> {
        if self
            .services()
            .any(|it| it.1.spec.backends == Backends::Group { group: id })
        {
            return Err(Denied::InUse);
        }
        let group = self.group_mut(id).ok_or(Denied::Unknown)?;
        (group.deleting, group.size, group.replacing) = (true, 0, GuestSet::EMPTY);
        Ok(id.0.into())
    }

    fn check_group(&self, id: GroupId, spec: &GroupSpec, template: Template) -> Result<(), Denied> {
        let source = template.guest();
        self.guest(source).ok_or(Denied::Unknown)?;
        if !spec.is_valid() || (spec.addresses.is_some() && self.definition(source).nics.is_empty())
        {
            return Err(Denied::Invalid);
        }
        if self.uncopyable_volume(source).is_some() {
            return Err(Denied::LocalVolume);
        }
        let is_own = |user| match user {
            AddressUser::Group(group) => group == id,
            AddressUser::Guest(guest) => {
                self.group_of(guest) == Some(id) || template == Template::Adopt(guest)
            }
            AddressUser::Service(_) => false,
        };
        let vlan = self.vlan_of(source, 0);
        let mut range = spec.addresses.iter().flat_map(AddressRange::iter);
        if range.any(|it| !self.address_users(it.address, vlan).all(is_own)) {
            return Err(Denied::AddressTaken);
        }
        Ok(())
    }

    /// Makes the template of the group called `group`, and removes the `former` one. An error changes nothing.
    fn install_template(
        &mut self,
        group: &str,
        template: Template,
        former: Option<GuestId>,
    ) -> Result<GuestId, Denied> {
        let name = member_name(group, TEMPLATE_NUMBER);
        let is_other = |guest| Some(guest) != former && template != Template::Adopt(guest);
        if self.guests().any(|it| it.2.name == name && is_other(it.0)) {
            return Err(Denied::Taken);
        }
        let rules = self.member_rules(template.guest());
        let id = match template {
            Template::Adopt(guest) => self.adopt(guest, name)?,
            Template::Copy(guest) => self
                .copy_guest(guest, name, Wanted::Stopped)
                .ok_or(Denied::Capacity)?,
        };
        if let Some(rules) = rules {
            self.make_placeholders(id, rules);
        }
        if let Some(former) = former {
            self.remove_guest(former, VolumeFate::Kept);
        }
        Ok(id)
    }

    fn adopt(&mut self, id: GuestId, name: Name) -> Result<GuestId, Denied> {
        let guest = self.guest_mut(id).ok_or(Denied::Unknown)?;
        (guest.name, guest.manager) = (name, Manager::Group);
        (guest.wanted, guest.settings.wanted) = (Wanted::Stopped, Wanted::Stopped);
        let nics = self
            .definition_mut(id)
            .into_iter()
            .flat_map(|it| &mut it.nics);
        nics.for_each(|it| it.address = None);
        Ok(id)
    }
}
